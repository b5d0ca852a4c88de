import { readFileSync } from 'node:fs';
import { describe, expect, it } from 'vitest';
import { diagnose } from '../../../src/admin/diagnosis/diagnose.ts';
import { SEVERITIES, type FindingCode } from '../../../src/admin/diagnosis/finding.ts';
import type { Dated, Observations, PeerObservations } from '../../../src/admin/diagnosis/observations.ts';
import type { ClusterStatus } from '../../../src/admin/status.ts';
import { headcount } from '../../../src/admin/votes.ts';
import { away, HEALTHY, node, REFUSES } from './statuses.ts';

const facts = (status: Partial<ClusterStatus>, observed: Partial<Observations> = {}): ClusterStatus => ({
  ...HEALTHY,
  ...status,
  observed: { uptimeMs: 60_000, heartbeatTimeoutMs: 2000, peers: [], ...observed },
});
const dated = <const Value>(value: Value, ageMs = 0): Dated<Value> => ({ value, ageMs });
const peers = (ids: number[], seen: Omit<PeerObservations, 'id'>): Partial<Observations> => ({
  peers: ids.map((id) => ({ id, ...seen })),
});
const failure = (code: string): Partial<Observations> => ({ failure: { code, message: 'failed' } });
const replay = (code: string): Partial<Observations> => ({ replayFailure: { index: 7, code, message: 'failed' } });
const commandsFor = (status: ClusterStatus): string =>
  diagnose(status)
    .flatMap(({ commands }) => commands.map(({ line }) => line))
    .join('\n');

const ALONE = { ...REFUSES, leader: null, nodes: [node(1), node(2, away), node(3, away)] };
const ONE_AWAY = { nodes: [node(1), node(2), node(3, away)] };
const NO_SERVER = { ...REFUSES, postgres: { ...HEALTHY.postgres, state: 'down' } } as const;
const FULL = { path: '/disk', free: 0, size: 1e10 };
const STALL = { catchUpStall: { index: 7, ageMs: 30_000, cause: { type: 'donor', problem: undefined } } } as const;
const SECRET = { handshake: dated('wrong-secret') };
const PROBLEM = { problems: [{ code: 'bypassed', headline: 'A write bypassed the proxy of node 3' }] };

describe('the diagnosis', () => {
  it.each<[string, ClusterStatus, FindingCode, number[]]>([
    ['its wrong secret', facts(ALONE, peers([2, 3], SECRET)), 'wrong-secret', [1]],
    ["a peer's wrong secret", facts(ONE_AWAY, peers([3], SECRET)), 'wrong-secret', [3]],
    ['a lost log', facts({ ...ALONE, ...NO_SERVER }, failure('log-lost')), 'log-lost', [1]],
    ['a rolled-back peer', facts(ONE_AWAY, peers([3], { regression: dated('old') })), 'peer-rolled-back', [3]],
    ['a rolled-back server', facts(NO_SERVER, failure('went-back')), 'wrong-server', [1]],
    ['a wrong password', facts(NO_SERVER, failure('28P01')), 'postgres-login', [1]],
    ['a refused new login', facts({}, { login: dated({ code: '28P01', message: '' }) }), 'postgres-login', [1]],
    ['no connection for the proxy', facts(NO_SERVER, failure('53300')), 'postgres-connections', [1]],
    ['a full disk', facts(NO_SERVER, { ...failure('ENOENT'), postgresDisk: dated(FULL) }), 'postgres-disk-full', [1]],
    ['a replay without space', facts(REFUSES, replay('53100')), 'postgres-disk-full', [1]],
    ['a failing replay', facts(REFUSES, replay('XX001')), 'replay-failing', [1]],
    ['a stalled catch-up', facts(REFUSES, STALL), 'catch-up-stalled', [1]],
    ['a stalled catch-up of a member', facts({}, STALL), 'catch-up-stalled', [1]],
    ['a full data_dir', facts({}, { dataDir: dated(FULL) }), 'data-dir-full', [1]],
    ['a stale measurement', facts({}, { dataDir: dated(FULL, 20_000) }), 'unknown', [1]],
    ['a stale handshake', facts(ONE_AWAY, peers([3], { handshake: dated('refused', 9000) })), 'node-silent', [3]],
    ['a stale report', facts(ONE_AWAY, peers([3], PROBLEM)), 'node-silent', [3]],
    ["a peer's report", facts({}, peers([3], PROBLEM)), 'peer-problem', [3]],
    ['its lost history', facts(REFUSES, { isHistoryLost: true }), 'retention-exceeded', [1]],
    ['no donor', facts(ONE_AWAY, { historyFrom: 20, ...peers([2], { historyFrom: 20 }) }), 'retention-exceeded', [3]],
    ['one donor', facts(ONE_AWAY, { historyFrom: 20, ...peers([2], { historyFrom: 9 }) }), 'node-silent', [3]],
    ['its clock', facts({}, peers([2, 3], { clockSkewMs: 9000 })), 'clock-skew', [1]],
    ["a peer's clock", facts({}, peers([2], { clockSkewMs: 9000 })), 'clock-skew', [2]],
  ])('names only the cause for %s', (_name, status, code, nodes) => {
    expect(diagnose(status).filter(({ severity }) => severity !== 'notice')).toMatchObject([{ code, nodes }]);
  });

  it('suggests force-quorum last, and with a condition', () => {
    expect(diagnose(facts({ ...ALONE, configFile: '/a b.yaml' }))[0].commands.at(-1)).toEqual({
      node: 1,
      line: "sudo pgmm force-quorum --dry-run --config '/a b.yaml'",
      condition: 'only if nodes 2, 3 will never run again',
    });
  });

  it.each<[string, ClusterStatus]>([
    ['a peer has another secret', facts(ALONE, peers([2], SECRET))],
    ['a peer has recently refused', facts(ALONE, peers([2], { handshake: dated('refused', 9000) }))],
    ['a peer sends heartbeats', facts(ALONE, peers([2], { silentMs: 100 }))],
    ['the silence is short', facts(ALONE, peers([2, 3], { silentMs: 5000 }))],
    ['the proxy has just started', facts(ALONE, { uptimeMs: 1000 })],
    ['the cluster is new', facts({ ...ALONE, log: { last: 0, committed: 0 } })],
    ['the first node joins', facts({ ...ALONE, nodes: [node(1), node(2, { ...away, epoch: 0 })] })],
    ['two of five run', facts({ ...ALONE, nodes: [...ALONE.nodes, node(4, away), node(5)] })],
    ['the only node was rolled back', facts({ ...NO_SERVER, nodes: [node(1)] }, failure('went-back'))],
    ['a replay waits for a lock', facts(REFUSES, replay('55P03'))],
  ])('suggests nothing destructive if %s', (_name, status) => {
    expect(commandsFor(status)).not.toMatch(/force-quorum|reclone|adopt/);
  });

  it.each<[string, ClusterStatus]>([
    ['intended server', facts(NO_SERVER, failure('other-server'))],
    ['cannot be put back', facts(NO_SERVER, failure('log-lost'))],
    ['majority without it', facts({}, { dataDir: dated({ code: 'ENOENT', message: '' }) })],
  ])('states the condition "%s" with an irreversible command', (condition, status) => {
    expect(diagnose(status)[0].commands[0].condition).toContain(condition);
  });

  it('names the node that differs from all others', () => {
    const odd = (ids: number[]): readonly number[] => {
      const differences = ids.map((id) => ({ node: id, database: 'app', object: 'table t', keys: null, at: '' }));
      return diagnose(facts({ comparison: { differences, skipped: [], completedAt: null } }))[0].nodes;
    };
    expect([odd([3]), odd([2, 3])]).toEqual([[3], [1]]);
  });

  it('counts no members before it has had a leader', () => {
    expect(headcount({ leader: null, nodes: [node(1, { state: 'unknown' })] })).toBe('members unknown');
  });

  it('has every code in the manual', () => {
    const page = readFileSync(new URL('../../../docs/how-to/troubleshooting.md', import.meta.url), 'utf8');
    expect(Object.keys(SEVERITIES).filter((code) => !page.includes(`\`${code}\``))).toEqual([]);
  });
});
