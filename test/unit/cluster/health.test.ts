import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { Assessment, type NodeFacts } from '../../../src/cluster/core/health/assessment.ts';
import { bestConnectedSet } from '../../../src/cluster/core/health/connected-set.ts';
import { LinkStates } from '../../../src/cluster/core/health/link-states.ts';
import type { Latencies } from '../../../src/cluster/core/health/report.ts';
import { SpeedRecord } from '../../../src/cluster/core/health/speed-record.ts';
import type { Heartbeat } from '../../../src/cluster/messages.ts';
import { withoutSegmentSwitches, Workload } from '../../../src/proxy/workload.ts';
import { nodeId } from '../../../src/runtime/ids.ts';

const TIMEOUT = 2000;
const QUICK = { processor: 1, postgres: 1, wal: 2, data_dir: 2, network: 1 };

describe('the speed record of a node', () => {
  function pass(record: SpeedRecord, time: number, own: Latencies, others: Latencies = {}, allowance = 0) {
    for (let passed = 0; passed < time; passed += 100)
      record.update(
        {
          latencies: { ...QUICK, ...own },
          allowance,
          others: [{ ...QUICK, ...others }],
          threshold: 50,
          isAwaited: true,
        },
        100,
      );
    return record.slowness?.resource;
  }

  it.each<[string, string | undefined, number, Latencies, Latencies?, number?]>([
    ['a lasting slow flush', 'wal', 2500, { wal: 200 }],
    ['a short one', undefined, 2400, { wal: 2400 }],
    ['a frozen server', 'postgres', 100, { postgres: 2000 }],
    ['a stall of the server below heartbeat.timeout', undefined, 100, { postgres: 1900 }],
    ['a processor that delays everything', 'processor', 2500, { processor: 45, postgres: 100, wal: 200 }],
    ['a latency below the threshold', undefined, 60_000, { network: 21 }],
    ['equally slow disks', undefined, 60_000, { wal: 900 }, { wal: 200 }],
    ['peers without measurements', undefined, 60_000, { wal: 900 }, { wal: undefined }],
    ['a latency that work explains', undefined, 60_000, { wal: 700 }, {}, 750],
  ])('with %s names %s', (_, expected, time, own, others, allowance) => {
    expect(pass(new SpeedRecord(TIMEOUT), time, own, others, allowance)).toBe(expected);
  });

  it('doubles the probation with each relapse, and forgets relapses', () => {
    const record = new SpeedRecord(TIMEOUT);
    const relapse = (): number => {
      pass(record, 3000, { wal: 200 });
      let time = 100;
      while (pass(record, 100, {}) !== undefined) time += 100;
      return time;
    };
    expect(Array.from({ length: 8 }, () => relapse() / 1000)).toEqual([5, 10, 20, 40, 80, 160, 320, 320]);
    pass(record, 1_800_000, {});
    expect(relapse()).toBe(5000);
  });

  it('ignores a node that is starting, and one that is slower only half of the time', () => {
    const record = new SpeedRecord(TIMEOUT);
    record.update({ latencies: { wal: 900 }, allowance: 0, others: [QUICK], threshold: 50, isAwaited: false }, 60_000);
    for (let round = 0; round < 20; round++) {
      expect(pass(record, 1100, { wal: 200 })).toBeUndefined();
      pass(record, 900, {});
    }
  });

  it('does not excuse a slow node for the work of catching up', () => {
    const record = new SpeedRecord(TIMEOUT);
    pass(record, 3000, { wal: 200 });
    expect(pass(record, 60_000, { wal: 200 }, {}, 750)).toBe('wal');
  });
});

it('the best connected set is as good as the best of all subsets', async () => {
  const nodes = [1, 2, 3, 4, 5, 6].map(nodeId);
  const node = fc.constantFrom(...nodes);
  const subsets = Array.from({ length: 64 }, (_, bits) => nodes.filter((one) => (bits >> (one - 1)) % 2 === 1));
  await fc.assert(
    fc.property(fc.array(fc.tuple(node, node)), (cuts) => {
      const areLinked = (a: number, b: number) =>
        a === b || !cuts.some((cut) => cut.some((one) => one === a) && cut.some((one) => one === b));
      const weightOf = (one: number) => one ** 3;
      const score = (set: readonly number[]) =>
        set.every((a) => set.every((b) => areLinked(a, b)))
          ? set.reduce((sum, one) => sum + weightOf(one), set.length >= 4 ? 1000 : 0)
          : -1;
      expect(score(bestConnectedSet(nodes, { areLinked, weightOf, minimum: 4 }))).toBe(Math.max(...subsets.map(score)));
    }),
  );
});

describe('node 1 as the leader', () => {
  /** `silence(listener, sender, now)` is the time since the listener has heard the sender. */
  function assess(
    count: number,
    silence: (listener: number, sender: number, now: number) => number,
    facts: Record<number, Partial<NodeFacts>> = {},
  ) {
    const ids = Array.from({ length: count }, (_, index) => nodeId(index + 1));
    let now = 0;
    const links = new LinkStates(ids[0], TIMEOUT, () => now);
    while (now < 10_000) {
      now += 100;
      for (const from of ids.slice(1).filter((one) => silence(1, one, now) <= 0)) {
        const reports = ids
          .filter((peer) => peer !== from)
          .map((peer) => ({ peer, silence: silence(from, peer, now) }));
        links.onBeat(from, { health: { links: reports } } as unknown as Heartbeat);
      }
    }
    const member = { isMember: true, isActive: true, isAvailable: true, canLead: true, latencies: QUICK };
    const nodes = new Map(
      ids.map((id) => [id, { ...member, slowness: undefined, probation: undefined, ...facts[id] }]),
    );
    const assessment = new Assessment(ids[0], links, nodes, Math.floor(count / 2) + 1);
    const excluded = ids.filter((id) => assessment.exclusionOf(id) !== undefined);
    return { assessment, excluded, barred: ids.filter((id) => assessment.bars(id)) };
  }
  const cut =
    (...pairs: string[]) =>
    (a: number, b: number, now: number) =>
      pairs.includes([a, b].sort().join('-')) ? now : 0;
  const OUT = { isMember: false, isActive: false };
  const SLOW = { slowness: { resource: 'wal', latency: 200, usual: 2 } } as const;

  it('excludes the node that most cut links have in common', () => {
    expect(assess(5, cut('2-3', '2-4')).excluded).toEqual([2]);
  });

  it('does not blame the node that is first to notice a silent peer', () => {
    expect(
      assess(3, (listener, sender, now) => (sender === 2 ? now - (listener === 3 ? 8000 : 8200) : 0)).excluded,
    ).toEqual([2]);
  });

  it('does not blame the node that is last to notice the end of a silence', () => {
    expect(
      assess(3, (listener, sender, now) => (sender === 2 && (listener === 3 || now < 9900) ? now : 0)).excluded,
    ).toEqual([]);
  });

  it('admits an impaired node when another member has failed', () => {
    expect(assess(3, cut(), { 3: { ...OUT, ...SLOW } }).barred).toEqual([3]);
    expect(assess(3, cut('1-2', '2-3'), { 3: { ...OUT, ...SLOW } }).barred).toEqual([2]);
  });

  it('admits the quick end of a cut link in place of the slow one', () => {
    expect(assess(3, cut('2-3'), { 2: SLOW, 3: OUT })).toMatchObject({ barred: [2], excluded: [] });
  });

  it('has a successor if it is not part of the connected majority', () => {
    const { assessment } = assess(5, cut('1-4', '1-5', '2-3'), { 2: { canLead: false } });
    expect([assessment.canLead, assessment.successors]).toEqual([false, [3]]);
  });
});

it.each([
  ['a starved proxy', 0.03, 0, 0],
  ['a busy proxy', 0.5, 0, 400],
  ['a batch', 0.03, 20_000, 750],
])('the allowance for %s', (_, share, walRate, expected) => {
  const workload = new Workload();
  for (let now = 0; now <= 2000; now += 200) {
    workload.onProxy(now, now * share, 0, 100);
    workload.onServer(now, now * walRate, false);
  }
  expect([workload.allowance(2000), workload.allowance(60_000)]).toEqual([expected, 0]);
});

it.each([
  [0, 300],
  [1, 1050],
  [2, 1800],
])('flushes of 150 ms give the same latency beside %i new WAL segments', (segments, measured) => {
  expect(withoutSegmentSwitches(measured, segments)).toBe(300);
});
