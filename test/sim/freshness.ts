import type { LogIndex } from '../../src/runtime/ids.ts';
import type { SimNode } from './node.ts';
import { Violation } from './trace.ts';

/** Checks that a node which would answer a read without a warning has every commit that a client has been told of. */
export class Freshness {
  /** The last commit at the default level that was acknowledged, or whose notifications were delivered. */
  #announced = 0;
  /** The epochs that a firewall has ended by refusing connections. The guarantee does not cover them. */
  readonly #refused = new Set<number>();

  announced(index: number): void {
    this.#announced = Math.max(this.#announced, index);
  }

  refused(epoch: number): void {
    this.#refused.add(epoch);
  }

  /** A paused proxy counts too, because it can resume with a read, and its workers may still run. */
  check({ id, core, process, postgres, now, world }: SimNode): void {
    if (!process.alive) return;
    // Any commit could have notifications.
    const last = world.oracle.lastCommitUpTo(core.committed) as LogIndex;
    if (last > this.#announced && core.isOnAllMembers(last)) this.announced(last);
    if (now >= core.proof.validUntil || world.oracle.hasAll(postgres, this.#announced)) return;
    if (core.refusal === undefined && !this.#refused.has(core.epoch))
      throw new Violation('freshness', `node ${id} answers reads without a warning, and lacks ${this.#announced}`);
  }
}
