/** The readers of a follower, the checks of what they see, and the follower's part in the end of a run. */
import type { FollowerSettings } from '../../src/cluster/core/types.ts';
import type { Scenario } from './health.ts';
import type { SimNode } from './node.ts';
import type { Backend } from './postgres.ts';
import { Violation } from './trace.ts';
import type { World } from './world.ts';

export const FOLLOWER_SETTINGS: FollowerSettings = { maxLag: 500, maxReplayDelay: 100 };

/** The core measures the delay of a replay only to this many milliseconds. */
const RESOLUTION = 10;

/** Returns for how long, by the node's clock, the entry has been decided. */
const ageOf = ({ world, drift }: SimNode, index: number): number =>
  (world.loop.now - (world.decidedAt.at(index - 1) ?? Infinity)) * drift;

/** Runs reports on a follower. Each locks a row that is often written, and ends only if it is canceled. */
export class Reports {
  readonly #node: SimNode;
  #backend: Backend | undefined;

  constructor(node: SimNode) {
    this.#node = node;
  }

  start(): void {
    const { world, process, postgres } = this.#node;
    world.loop.in(process, world.rng.wait(400), () => {
      const key = postgres.history.at(-1)?.writes.at(0)?.key;
      if (key !== undefined && this.#backend?.closed !== false && postgres.process.alive) {
        this.#backend = postgres.connect(this.#node.run, true);
        const ignore = (): undefined => undefined;
        postgres.locks.acquire(postgres.begin(this.#backend, 'client', undefined), key, ignore, ignore);
      }
      this.start();
    });
  }

  cancel(pid: number): void {
    const { id, core, postgres, world } = this.#node;
    if (ageOf(this.#node, core.committed + 1) < FOLLOWER_SETTINGS.maxReplayDelay - RESOLUTION)
      throw new Violation('replay delay', `node ${id} cancels a report for an entry that has just been decided`);
    const backend = postgres.backend(pid);
    if (backend === undefined) return;
    world.count('reports canceled');
    world.loop.in(postgres.process, world.rng.between(0.1, 1), () => postgres.terminate(backend));
  }
}

/** Checks that a follower is no member, and that it answers reads only from a recent prefix of the log. */
export function checkFollower(node: SimNode): void {
  const { id, core, process, postgres, world, now } = node;
  if (!process.alive || core.following === undefined) return;
  if (core.epoch !== 0 || core.refusal === undefined) throw new Violation('follower', `node ${id} was admitted`);
  if (now >= core.following.currentUntil || !postgres.process.alive) return;
  world.count('steps with a readable follower');
  const missing = world.oracle.firstMissing(postgres);
  if (missing === undefined) return;
  if (postgres.history.some(({ index }) => index > missing))
    throw new Violation('prefix', `node ${id} shows later commits, and lacks ${missing}`);
  if (ageOf(node, missing) > FOLLOWER_SETTINGS.maxLag)
    throw new Violation('lag', `node ${id} answers reads, and has long lacked ${missing}`);
}

/** Waits until a follower serves reads, and has all commits and nothing else. */
export function* hasFollowed(world: World, node: SimNode): Scenario {
  const isEqual = (): boolean =>
    node.process.alive &&
    node.core.following?.problemAt(node.now) === undefined &&
    node.postgres.history.length === world.oracle.commitCount &&
    node.postgres.prepared.size === 0;
  yield [`follower ${node.id} has all commits`, isEqual];
  world.count('followers caught up');
}
