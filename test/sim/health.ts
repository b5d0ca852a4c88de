import type { CheckedResource } from '../../src/cluster/core/health/checks.ts';
import { lowerMedian } from '../../src/cluster/core/health/samples.ts';
import type { NodeId } from '../../src/runtime/ids.ts';
import type { SimNode } from './node.ts';
import { Violation } from './trace.ts';
import type { World } from './world.ts';

/** The mean milliseconds of a healthy WAL flush, and the latency of a slow resource. */
const WAL_FLUSH = 0.7;
const SLOW = 110;

export type Scenario = Generator<[what: string, isSo: () => boolean]>;

/** Models a latency check. A suspended server answers when it is resumed. */
export function runCheck(node: SimNode, resource: CheckedResource): void {
  const { world, postgres, now: begun } = node;
  const usesServer = resource === 'postgres' || resource === 'wal';
  const end = (): void => {
    if (usesServer && postgres.process.stopped) return world.loop.in(node.process, 10, end);
    const latency = usesServer && !postgres.process.alive ? undefined : node.now - begun;
    node.feed({ type: 'checked', resource, latency, allowance: 0 });
  };
  const disks = { wal: postgres.slowness * WAL_FLUSH, data_dir: node.diskSlowness * world.settings.fsync };
  world.loop.in(node.process, { processor: 0.1, postgres: 0.2, ...disks }[resource], end);
}

const SLOWDOWNS: Readonly<Record<string, (node: SimNode, isSlow: boolean) => unknown>> = {
  wal: ({ postgres }, isSlow) => (postgres.slowness = isSlow ? SLOW / WAL_FLUSH : 1),
  data_dir: (node, isSlow) => (node.diskSlowness = isSlow ? SLOW / node.world.settings.fsync : 1),
  network: ({ world, id }, isSlow) => world.network.delays.set(id, isSlow ? SLOW / 1.5 : 0),
};

/** Commits on `writer` for `timeouts` times `heartbeat.timeout`. Returns the median duration of a commit. */
export function* write(world: World, writer: SimNode, timeouts: number): Generator<[string, () => boolean], number> {
  const { loop, counts, settings } = world;
  const durations: number[] = [];
  for (const end = loop.now + timeouts * settings.heartbeatTimeout; loop.now < end;) {
    const [begun, before] = [loop.now, counts.get('committed')];
    writer.clients.probe();
    yield ['a write is answered', () => !writer.clients.busy];
    durations.push(counts.get('committed') === before ? Infinity : loop.now - begun);
    yield ['time passes', () => loop.now >= begun + settings.heartbeatTimeout / 3];
  }
  return lowerMedian(durations)!;
}

/** Checks that commits become quick again, and that the membership then stays as it is. */
function* expectSteady(world: World, writer: () => SimNode, isSettled: () => boolean): Scenario {
  const admissions = (): number | undefined => world.counts.get('log: admit');
  for (let attempt = 0; attempt < 5; attempt++) {
    const [before, wasSettled] = [admissions(), isSettled()];
    const median = yield* write(world, writer(), 5);
    if (wasSettled && isSettled() && admissions() === before && median < SLOW) return;
  }
  throw new Violation('health', 'commits are still slow, or the membership keeps changing');
}

export function* allReturn({ nodes }: World): Scenario {
  yield [
    'all nodes are healthy members',
    () => nodes.every(({ core }) => core.refusal === undefined && core.health.impairments.length === 0),
  ];
}

function* slowNode(world: World): Scenario {
  const { rng, nodes, oracle, loop, settings } = world;
  const victim = (rng.chance(0.5) ? nodes.find(({ raft }) => raft.role === 'leader') : undefined) ?? rng.pick(nodes);
  const writer = rng.pick(nodes.filter((node) => node !== victim));
  const [resource, slowDown] = rng.pick(Object.entries(SLOWDOWNS));
  world.record('====', `the ${resource} of node ${victim.id} is slow`);
  slowDown(victim, true);
  const isOut = (): boolean => !oracle.members.has(victim.id);
  yield* expectSteady(world, () => writer, isOut);
  slowDown(victim, false);
  const healedAt = loop.now;
  yield ['the slow node returns', () => !isOut()];
  if (loop.now - healedAt < settings.heartbeatTimeout) throw new Violation('health', 'a node had no probation');
  world.count('slow nodes left and returned');
}

/** The oracle checks that a majority remains. */
function* slowMajority(world: World): Scenario {
  const victims = world.rng.shuffle([...world.nodes]).slice(Math.floor(world.nodes.length / 2));
  world.record('====', `nodes ${victims.map(({ id }) => id).join()} are slow`);
  for (const node of victims) SLOWDOWNS['wal'](node, true);
  yield* write(world, victims[0], 4);
  for (const node of victims) SLOWDOWNS['wal'](node, false);
}

/** Cuts random links, in one direction or both, but none within one majority. */
function* cutLinks(world: World): Scenario {
  const { rng, nodes, nodeIds } = world;
  const spared = rng.shuffle([...nodeIds]).slice(0, Math.floor(nodes.length / 2) + 1);
  // The leader notices its own cut links without any report, so half of the runs spare them.
  const hub = rng.chance(0.5) ? nodes[0].raft.leader : null;
  const links = nodeIds.flatMap((from) => nodeIds.filter((to) => from < to).map((to) => rng.shuffle([from, to])));
  const cut = links
    .filter((ends) => ends.some((node) => !spared.includes(node)) && ends.every((node) => node !== hub))
    .filter((_, index) => index === 0 || rng.chance(0.5))
    .flatMap((ends) => (rng.chance(0.3) ? [ends] : [ends, ends.toReversed()]));
  yield* expectWritesWithout(world, cut);
}

/** Of five nodes, the leader reaches a majority, but only three other nodes all reach each other. */
function* sidelineLeader(world: World): Scenario {
  const leader = world.nodes[0].raft.leader;
  if (leader === null) return;
  const [outside, bridge, ...inside] = world.nodeIds.filter((node) => node !== leader);
  const links = [...inside.map((node) => [leader, node]), ...[bridge, ...inside].map((node) => [outside, node])];
  yield* expectWritesWithout(world, [...links, ...links.map((ends) => ends.toReversed())]);
}

function* expectWritesWithout(world: World, cut: readonly (readonly NodeId[])[]): Scenario {
  const { nodes, oracle } = world;
  world.record('====', `links are cut: ${cut.map((ends) => ends.join('>')).join(' ')}`);
  const partition = world.newPartition(new Set(cut.map(([from, to]) => from * 64 + to)));
  yield* expectSteady(
    world,
    () => nodes.find(({ id }) => oracle.members.has(id))!,
    () => cut.every((ends) => ends.some((node) => !oracle.members.has(node))),
  );
  world.healPartition(partition);
  world.count('partial partitions');
}

/** Lasting faults that leave every node running. Each yielded condition must become true before the next step. */
export function* healthScenario(world: World): Scenario {
  const faults = world.nodes.length > 2 ? [slowNode, cutLinks, slowMajority] : [slowMajority];
  if (world.nodes.length === 5) faults.push(sidelineLeader);
  for (const fault of faults) {
    yield* allReturn(world);
    yield* fault(world);
  }
  yield* allReturn(world);
}
