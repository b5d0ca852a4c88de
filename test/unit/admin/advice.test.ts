import { describe, expect, it } from 'vitest';
import { diagnose } from '../../../src/admin/diagnosis/diagnose.ts';
import { asParagraph } from '../../../src/admin/diagnosis/text.ts';
import type { ClusterStatus } from '../../../src/admin/status.ts';
import { nodeId, type Gid } from '../../../src/runtime/ids.ts';
import { away, HEALTHY, node, REFUSES } from './statuses.ts';

const advise = (status: ClusterStatus): string[] => diagnose(status).map(asParagraph);

describe('advice', () => {
  it('is empty when all is well', () => expect(advise(HEALTHY)).toEqual([]));

  it('names the nodes to start when there is no leader', () => {
    const advice = advise({ ...HEALTHY, ...REFUSES, leader: null, nodes: [node(1), node(2, away), node(3, away)] });
    expect(advice).toHaveLength(1);
    expect(advice[0]).toContain('Start pgmm on nodes 2, 3');
  });

  it('names the nodes whose older proxies have security gaps', () => {
    expect(advise({ ...HEALTHY, insecurePeers: [2, 3] })).toEqual([
      expect.stringContaining('Upgrade pgmm on nodes 2, 3.'),
    ]);
  });

  it('asks for all nodes when a decision log is new', () => {
    const advice = advise({ ...HEALTHY, ...REFUSES, leader: null, voicelessPeers: [2] });
    expect(advice).toHaveLength(1);
    expect(advice[0]).toContain('Start all nodes');
  });

  it('sends clients elsewhere while PostgreSQL is down', () => {
    const advice = advise({
      ...HEALTHY,
      ...REFUSES,
      postgres: { ...HEALTHY.postgres, state: 'down' },
      observed: { ...HEALTHY.observed, failure: { code: 'ECONNREFUSED', message: 'connection refused' } },
      nodes: [node(1, { state: 'excluded' }), node(2), node(3)],
    });
    expect(advice[0]).toContain('PostgreSQL at /run/postgresql:5432 does not answer');
    expect(advice[1]).toContain('node 2 (10.0.0.2:6432) or node 3 (10.0.0.3:6432)');
  });

  it('warns when the cluster can tolerate no further failure', () => {
    const [first, second] = advise({ ...HEALTHY, nodes: [node(1), node(2), node(3, away)] });
    expect(first).toContain('Start pgmm on node 3');
    expect(second).toContain('if one more fails, all writes stop');
    const five = [node(1), node(2), node(3), node(4), node(5, away)];
    expect(advise({ ...HEALTHY, nodes: five })).toHaveLength(1);
  });

  it('explains how to replace data that are too old', () => {
    const reclone = { state: 'held', method: null, donor: null, bytes: 0, total: 0, problem: 'reclone.mode is manual' };
    expect(advise({ ...HEALTHY, ...REFUSES, reclone } as ClusterStatus)[0]).toContain(
      'On node 1, run "sudo pgmm reclone --wait"',
    );
  });

  it('says what old transactions in doubt wait for', () => {
    const one = {
      gid: 'a' as Gid,
      origin: nodeId(2),
      database: 'app',
      state: 'voting',
      waitsFor: ['the vote of node 3'],
    };
    const inDoubt = [5, 40_000, 31_000].map((ageMs) => ({ ...one, ageMs })) as ClusterStatus['inDoubt'];
    expect(advise({ ...HEALTHY, inDoubt: inDoubt.slice(0, 1) })).toEqual([]);
    // Decided transactions need no advice: a node that is catching up has many, and only has to commit them.
    const decided = inDoubt.map((late) => ({ ...late, state: 'decided' as const }));
    expect(advise({ ...HEALTHY, inDoubt: decided })).toEqual([]);
    expect(advise({ ...HEALTHY, inDoubt })[0]).toMatch(/: 2\. .*the vote of node 3/);
  });
});
