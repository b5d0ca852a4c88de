import type { Need } from '../../src/cluster/core/health/shortages.ts';
import { allReturn, write, type Scenario } from './health.ts';
import type { SimNode } from './node.ts';
import { Violation } from './trace.ts';
import type { World } from './world.ts';

/** Models the test of a need. Only the disk can be lacking. */
export function runTest(node: SimNode, need: Need): void {
  node.world.loop.in(node.process, 1, () =>
    node.feed({ type: 'tested', need, evidence: need === 'disk' && node.postgres.isFull ? 'no space' : undefined }),
  );
}

/** Lets every node write in turn, and checks that nobody is excluded meanwhile. */
function* expectNoExclusion(world: World, why: string): Scenario {
  const before = world.counts.get('log: exclude');
  for (const node of world.nodes) yield* write(world, node, 2);
  if (world.counts.get('log: exclude') !== before) throw new Violation('shortage', `a node was excluded ${why}`);
}

/** Servers that run, but fail at every PREPARE. */
export function* shortageScenario(world: World): Scenario {
  const { nodes, rng, oracle, counts } = world;
  if (nodes.length < 2) return;
  const [victim, writer] = rng.shuffle([...nodes]);
  yield* allReturn(world);
  world.record('====', `transactions fail on node ${victim.id} by their own fault`);
  victim.postgres.refusesAll = true;
  yield* expectNoExclusion(world, 'for the fault of a transaction');
  victim.postgres.refusesAll = false;

  world.record('====', 'all disks are full');
  for (const { postgres } of nodes) postgres.isFull = true;
  yield* expectNoExclusion(world, 'for a shortage that all share');

  world.record('====', `only the disk of node ${victim.id} is full`);
  for (const { id, postgres } of nodes) postgres.isFull = id === victim.id;
  yield ['the node with the full disk leaves', () => !oracle.members.has(victim.id)];
  const admissions = counts.get('log: admit');
  // Without writes the node has nothing to catch up on, so only the shortage keeps it out.
  const end = world.loop.now + 4 * world.settings.heartbeatTimeout;
  yield ['time passes', () => world.loop.now >= end];
  const duration = yield* write(world, writer, 3);
  if (duration === Infinity || counts.get('log: admit') !== admissions)
    throw new Violation('shortage', 'the others cannot write, or the node returned with a full disk');
  victim.postgres.isFull = false;
  yield* allReturn(world);
  world.count('shortages ended');
}
