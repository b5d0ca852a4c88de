import * as fc from 'fast-check';
import { describe, expect, it, vi } from 'vitest';
import { ClaimTable } from '../../../src/cluster/core/lease/claim-table.ts';
import type { Claim, Ruling } from '../../../src/cluster/core/lease/claim.ts';
import { WaitGraph } from '../../../src/cluster/core/lease/wait-graph.ts';
import type { Gid, NodeId } from '../../../src/runtime/ids.ts';
import type { Scope } from '../../../src/sql/core/scopes.ts';

const SETTINGS = { self: 1 as NodeId, resendAfter: 500, heartbeatTimeout: 2000, lease: { slice: 40, patience: 1000 } };
const IDLE = { database: '', backend: 1, request: 1, running: undefined, isLong: false, isUrgent: false };
const queue = (table: string): Scope => ({
  table,
  mode: 'update',
  equalities: [],
  isExact: false,
  policy: 'skip locked',
});

/**
 * Simulates a SKIP LOCKED work queue: `workers` transactions on node 1 have locked a row, and as many on node 2 are
 * asking for a row.
 */
function queueOf(workers: number) {
  const rulings: Ruling[] = [];
  const table = new ClaimTable(SETTINGS, (_node, ruling) => rulings.push(ruling));
  const report = (
    node: number,
    gid: string,
    held: Scope[],
    wanted?: Scope[],
    times = { began: 0, asked: 0, active: 0 },
  ): void => {
    const claim: Claim = { ...IDLE, gid: gid as Gid, held, wanted, standIns: 'none' };
    table.update(node as NodeId, claim, times, 0);
  };
  for (let at = 0; at < workers; at++) report(1, `holder ${at}`, [queue('job')]);
  for (let at = 0; at < workers; at++) report(2, `waiter ${at}`, [], [queue('job')]);
  let rounds = 0;
  const waits = () => {
    rounds++;
    return [];
  };
  /** Decides once in each millisecond, and returns the number of rounds so far. */
  const run = (from: number, until: number): number => {
    for (let now = from; now < until; now++) table.decide(waits, now);
    return rounds;
  };
  const gidsWithRuling = (type: Ruling['type']) =>
    rulings.filter((ruling) => ruling.type === type).map(({ gid }) => gid);
  return { table, report, run, told: gidsWithRuling };
}

describe('the table of claims', () => {
  it('makes fewer rounds the more transactions wait for each other', () => {
    expect([10, 100, 300].map((workers) => queueOf(workers).run(0, 500))).toEqual([500, 13, 2]);
  });

  it('grants between two rounds only what other nodes neither hold nor want', () => {
    const { report, run, told: gidsWithRuling } = queueOf(100);
    run(0, 1);
    report(1, 'wanted', [], [queue('job')]);
    report(2, 'unrelated', [], [queue('other')]);
    report(1, 'sender', [queue('mail')]);
    report(2, 'held', [], [queue('mail')]);
    expect([run(1, 2), gidsWithRuling('grant')]).toEqual([1, ['unrelated']]);
  });

  it('makes up for a delayed round without another message', () => {
    const { table, run, told: gidsWithRuling } = queueOf(100);
    run(0, 1);
    for (const gid of table.gidsOf(1 as NodeId)) table.end(gid, 1);
    expect([run(1, 2), table.needsTimer]).toEqual([1, true]);
    run(2, 50);
    expect(gidsWithRuling('grant')).toHaveLength(100);
  });

  it.each([1, 8])('gives %i workers a quarter of a slice each before it recalls them', (workers) => {
    const { run, told: gidsWithRuling } = queueOf(workers);
    run(0, 10 * workers);
    expect(gidsWithRuling('recall')).toEqual([]);
    run(10 * workers, 10 * workers + 1);
    expect(gidsWithRuling('recall')).toHaveLength(workers);
  });

  it.each([
    [20, 560],
    [34, SETTINGS.lease.patience],
  ])('gives %i workers %i ms to finish without stand-ins', (workers, time) => {
    const { run, told: gidsWithRuling } = queueOf(workers);
    run(0, time);
    expect(gidsWithRuling('recall')).toEqual([]);
    run(time, time + 10);
    expect(gidsWithRuling('recall')).toHaveLength(workers);
  });

  it('examines all workers before their recall only to report them as blockers', () => {
    const { report, run, told: gidsWithRuling } = queueOf(34);
    const times = { began: 0, asked: 0, active: 0 };
    report(1, 'last holder', [queue('job')], undefined, times);
    const reads = vi.spyOn(times, 'active', 'get').mockReturnValue(0);
    run(0, 250);
    expect(reads.mock.calls.length).toBe(0);
    run(250, 260);
    expect(reads).toHaveBeenCalled();
    expect(gidsWithRuling('wait')).toHaveLength(34);
  });

  it('keeps a worker waiting during the slow commit of a job without stand-ins', () => {
    const { table, run, told: gidsWithRuling } = queueOf(1);
    const held = [queue('job')];
    const claim: Claim = {
      ...IDLE,
      gid: 'holder 0' as Gid,
      held,
      wanted: undefined,
      running: held,
      standIns: 'current',
    };
    table.update(1 as NodeId, claim, { began: 0, asked: 0, active: 0 }, 0);
    run(29_999, 30_000);
    expect(gidsWithRuling('grant')).toEqual([]);
    run(30_000, 30_001);
    expect(gidsWithRuling('grant')).toEqual(['waiter 0']);
  });

  it('recalls a slow worker soon after the other workers have finished', () => {
    const { table, run, told: gidsWithRuling } = queueOf(34);
    run(0, 200);
    for (const gid of table.gidsOf(1 as NodeId).slice(1)) table.end(gid, 200);
    run(200, 220);
    expect(gidsWithRuling('recall')).toEqual(['holder 0']);
  });
});

describe('a graph of waits', () => {
  it('leads to exactly the transactions that a chain of waits reaches', async () => {
    const names = Array.from({ length: 80 }, (_, at) => String(at));
    const name = fc.constantFrom(...names);
    await fc.assert(
      fc.property(fc.array(fc.tuple(name, name), { maxLength: 200, size: 'max' }), name, (waits, start) => {
        const reached = new Set([start]);
        for (const one of reached) for (const [waiter, holder] of waits) if (waiter === one) reached.add(holder);
        const graph = new WaitGraph(waits);
        expect(new Set(names.filter((other) => graph.hasPath(start, other)))).toEqual(reached);
      }),
    );
  });
});
