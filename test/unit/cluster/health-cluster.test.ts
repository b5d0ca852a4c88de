/** The health cores of several nodes, which exchange heartbeats. Node 1 is the leader. */
import { expect, it } from 'vitest';
import type { CheckedResource } from '../../../src/cluster/core/health/checks.ts';
import { Health } from '../../../src/cluster/core/health/health.ts';
import { NodeContext } from '../../../src/cluster/core/node-context.ts';
import type { NodeEffect } from '../../../src/cluster/core/types.ts';
import { epoch, nodeId } from '../../../src/runtime/ids.ts';

interface Conditions {
  readonly count?: number;
  readonly isIdle?: boolean;
  readonly latency?: (node: number, resource: CheckedResource, now: number) => number;
  readonly allowance?: number;
  readonly cuts?: readonly string[];
  readonly excludeEarly?: boolean;
  readonly isLost?: (from: number, to: number, now: number) => boolean;
}

function run({
  count = 3,
  isIdle = false,
  latency = () => 1,
  allowance = 0,
  cuts = [],
  isLost,
  excludeEarly = true,
}: Conditions) {
  const ids = Array.from({ length: count }, (_, index) => nodeId(index + 1));
  const excluded = new Set<number>();
  const effects: NodeEffect[] = [];
  const nodes = ids.map((self) => {
    const settings = { self, nodes: ids, voters: ids, heartbeatTimeout: 2000, minimumMembers: (count + 1) / 2 };
    const context = new NodeContext(
      { ...settings, health: { slowThreshold: 50, excludeImpaired: true, excludeEarly } } as never,
      { state: { members: new Map(ids.map((id) => [id, 1])) } } as never,
    );
    const health = new Health(context, {
      proposals: { leader: { node: ids[0] } } as never,
      exclusions: { attempt: ({ node }: { node: number }) => excluded.add(node) } as never,
      membership: { activeEpoch: epoch(1), isAvailable: true, isKeptOut: false },
      oldestCommit: () => (isIdle ? undefined : 0),
    });
    return { self, context, health };
  });
  for (let now = 0; now < 20_000; now += 100) {
    const emitted = nodes.map(({ context }) => context.beginStep(now, now));
    for (const { self, context, health } of nodes) {
      context.onTick(now, now);
      health.tick();
      for (const effect of emitted[self - 1])
        if (effect.type === 'check')
          health.onChecked({ ...effect, type: 'checked', latency: latency(self, effect.resource, now), allowance });
      for (const peer of nodes)
        if (
          peer.self !== self &&
          isLost?.(self, peer.self, now) !== true &&
          !cuts.includes([self, peer.self].sort().join('-'))
        )
          peer.health.onBeat(self, { epoch: 1, votes: true, health: health.report(now) } as never);
    }
    effects.push(...emitted.flat());
  }
  return { excluded: [...excluded], effects, responsive: ids.filter((id) => nodes[0].health.isResponsive(id)) };
}

const slowWal = (node: number, resource: CheckedResource) => (node === 3 && resource === 'wal' ? 200 : 1);

it('an idle cluster runs no check that writes', () => {
  expect(new Set(run({ isIdle: true }).effects.map((one) => one.type === 'check' && one.resource))).toEqual(
    new Set(['postgres']),
  );
});

it('a slow node is excluded, and is no preferred donor', () => {
  expect(run({ latency: slowWal })).toMatchObject({ excluded: [3], responsive: [1, 2] });
});

it('a node remains a member if its work explains its latency', () => {
  expect(run({ latency: slowWal, allowance: 750 }).excluded).toEqual([]);
});

it.each([
  [[1, 2], []],
  [[2], [3]],
])('short delays of the processes on nodes %j lead to the exclusion of %j', (delayed, expected: number[]) => {
  const latency: Conditions['latency'] = (node, resource, now) =>
    resource === 'processor' && delayed.includes(node) && now % 2000 < 500 ? 80 : slowWal(node, resource);
  expect(run({ latency }).excluded).toEqual(expected);
});

const isPause = (now: number, start = 15_000, length = 900) => now > start && now < start + length;
const silent: Conditions = { isLost: (from, _to, now) => from === 3 && isPause(now) };

it.each<[string, number[], Conditions]>([
  ['while commits wait', [3], silent],
  ['without member.exclude_early', [], { ...silent, excludeEarly: false }],
  ['in an idle cluster', [], { ...silent, isIdle: true }],
  ['during a batch', [], { ...silent, allowance: 750 }],
  ['toward the leader alone', [], { isLost: (from, to, now) => from === 3 && to === 1 && isPause(now) }],
  [
    'soon after a pause of another node',
    [],
    { isLost: (from, _to, now) => (from === 3 ? isPause(now) : isPause(now, 10_000, 600)) },
  ],
  ['long after it', [3], { isLost: (from, _to, now) => (from === 3 ? isPause(now) : isPause(now, 1000, 600)) }],
  ['with two nodes', [], { count: 2, isLost: (from, _to, now) => from === 2 && isPause(now) }],
])('a silence of 0.9 s %s excludes %j', (_when, expected, conditions) => {
  expect(run(conditions).excluded).toEqual(expected);
});

it('a leader outside the connected majority hands over to a node inside it', () => {
  const { effects, excluded } = run({ count: 5, cuts: ['1-4', '1-5', '2-3', '2-4', '2-5'] });
  expect(new Set(effects.flatMap((one) => (one.type === 'hand-over' ? [one.to] : [])))).toEqual(new Set([3]));
  expect(excluded).toEqual([]);
});
