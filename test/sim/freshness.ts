import type { LogIndex } from '../../src/runtime/ids.ts';
import type { SimNode } from './node.ts';
import { Violation } from './trace.ts';

/**
 * Checks that a node which would answer a read has every commit that a client has been told of, and would wait for each
 * that a client can have seen.
 */
export class Freshness {
  /** The last commit at the default level that was acknowledged, or whose notifications were delivered. */
  #announced = 0;
  /** The epochs that a firewall has ended by refusing connections. The guarantee does not cover them. */
  readonly #refused = new Set<number>();

  /** The commits that some client can have seen. */
  readonly #seen = new Set<number>();
  #lastSeen = 0;
  /** The nodes on which a statement may be running. It can take a new snapshot at any time. */
  readonly #running = new Set<number>();

  announced(index: number): void {
    this.#announced = Math.max(this.#announced, index);
  }

  refused(epoch: number): void {
    this.#refused.add(epoch);
  }

  /** A paused proxy counts too, because it can resume with a read, and its workers may still run. */
  check(node: SimNode): void {
    const { id, core, process, postgres, now, world } = node;
    if (!process.alive) return;
    const mayRead = core.refusal === undefined && now < core.proof.validUntil && !this.#refused.has(core.epoch);
    if (!mayRead || !node.hasClients) this.#running.delete(id);
    else if (!core.reads.originFirst.isAhead) this.#running.add(id);
    if (this.#running.has(id)) this.#recordSeen(node);
    if (mayRead) this.#checkOrder(node);
    // Any commit could have notifications.
    const last = world.oracle.lastCommitUpTo(core.committed) as LogIndex;
    if (last > this.#announced && core.isOnAllMembers(last)) this.announced(last);
    if (now >= core.proof.validUntil || world.oracle.hasAll(postgres, this.#announced)) return;
    if (core.refusal === undefined && !this.#refused.has(core.epoch))
      throw new Violation('freshness', `node ${id} answers reads without a warning, and lacks ${this.#announced}`);
  }

  #recordSeen({ postgres }: SimNode): void {
    for (let at = postgres.history.length - 1; at >= 0; at--) {
      const { index } = postgres.history[at];
      if (this.#seen.has(index)) break;
      this.#seen.add(index);
      this.#lastSeen = Math.max(this.#lastSeen, index);
    }
  }

  #checkOrder({ id, core, postgres, world }: SimNode): void {
    for (let index = core.committed + 1; index <= this.#lastSeen; index++) {
      const { command } = world.oracle.log[index - 1];
      if (command?.type !== 'commit' || !this.#seen.has(index) || postgres.has(index as LogIndex)) continue;
      if (!core.reads.inFlight.has(command.gid))
        throw new Violation('read order', `node ${id} would not wait for ${index}, which a client can have seen`);
    }
  }
}
