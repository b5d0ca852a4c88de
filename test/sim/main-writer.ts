import type { SimNode } from './node.ts';
import { Violation } from './trace.ts';
import type { World } from './world.ts';

type Scenario = Generator<[what: string, isSo: () => boolean]>;

/** Enough for a move after the backoff of earlier moves. */
const MOST_WRITES = 400;

function* write(world: World, node: SimNode): Scenario {
  const before = world.counts.get('committed');
  node.clients.probe(true);
  yield ['a write is answered', () => !node.clients.busy];
  if (world.counts.get('committed') === before) throw new Violation('main writer', `a write on node ${node.id} failed`);
}

/** The leadership and the lease move to a node with nearly all writes, and stay there when another has only most. */
export function* mainWriterScenario(world: World): Scenario {
  const { nodes, rng } = world;
  const writer = rng.pick(nodes.filter(({ raft }) => raft.role !== 'leader'));
  const other = rng.pick(nodes.filter((node) => node !== writer));
  const hasBoth = (): boolean => writer.raft.role === 'leader' && writer.core.logState.leaseHolder?.node === writer.id;
  world.record('====', `node ${writer.id} has nearly all writes`);
  for (let count = 1; !hasBoth(); count++) {
    if (count > MOST_WRITES) throw new Violation('main writer', `node ${writer.id} lacks the leadership or the lease`);
    yield* write(world, count % 20 === 0 ? other : writer);
  }
  for (let count = 0; count < 90; count++) {
    yield* write(world, count % 3 === 0 ? writer : other);
    if (!hasBoth()) throw new Violation('main writer', `node ${other.id} got a role for two thirds of the writes`);
  }
  world.count('moves to the main writer');
}
