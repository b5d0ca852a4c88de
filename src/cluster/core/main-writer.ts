import type { LogCommand } from '../../commit/core/types.ts';
import { parseGid } from '../../commit/gid.ts';
import type { NodeId } from '../../runtime/ids.ts';
import type { Health } from './health/health.ts';
import type { NodeContext } from './node-context.ts';

/** A sample ends when it has this many commits, and has lasted for this fraction of `election.follow_writer`. */
const [SAMPLE_COMMITS, SAMPLE_TIME] = [20, 0.2];
/** The share of a sample's commits with which a node becomes the main writer, and with which it remains that. */
const [BECOMES, REMAINS] = [0.9, 0.75];
/** The longest wait before a move, as a multiple of `election.follow_writer`. */
const MAX_BACKOFF = 128;
/** The backoff ends if no move was needed for this many times its wait. */
const STABLE_WAITS = 4;

/** The leadership or the write lease. */
export interface Role {
  isHeld(): boolean;
  /** Starts a move, which may fail. */
  offerTo(node: NodeId): void;
}

/**
 * Finds the node on which nearly all commits originate, and offers it this node's roles. Each role saves that node a
 * round trip. A move that fails, or is soon undone, doubles the wait before the next.
 */
export class MainWriter {
  readonly #node: Pick<NodeContext, 'settings' | 'now'>;
  readonly #health: Pick<Health, 'isSuccessor'>;
  readonly #roles: { readonly role: Role; since: number | undefined; offeredAt: number; backoff: number }[];
  readonly #commits = new Map<NodeId, number>();
  #total = 0;
  #sampledAt = 0;
  #writer: NodeId | undefined;

  constructor(
    node: Pick<NodeContext, 'settings' | 'now'>,
    health: Pick<Health, 'isSuccessor'>,
    roles: readonly Role[],
  ) {
    this.#node = node;
    this.#health = health;
    this.#roles = roles.map((role) => ({ role, since: undefined, offeredAt: -Infinity, backoff: 1 }));
  }

  /** The main writer, unless it has paused. */
  get current(): NodeId | undefined {
    return this.#node.now - this.#sampledAt < this.#wait ? this.#writer : undefined;
  }

  get #wait(): number {
    return this.#node.settings.followWriter ?? 0;
  }

  onCommit({ gid, members }: Extract<LogCommand, { type: 'commit' }>): void {
    const [origin, count] = [parseGid(gid)?.node, members?.length ?? 1];
    if (origin === undefined || this.#wait === 0) return;
    this.#commits.set(origin, (this.#commits.get(origin) ?? 0) + count);
    this.#total += count;
  }

  tick(): void {
    const { now, settings } = this.#node;
    if (this.#wait === 0 || this.#total < SAMPLE_COMMITS || now - this.#sampledAt < SAMPLE_TIME * this.#wait) return;
    const [previous, writer] = [this.#writer, this.#endSample()];
    for (const state of this.#roles) {
      if (
        writer === undefined ||
        writer === settings.self ||
        !state.role.isHeld() ||
        !this.#health.isSuccessor(writer)
      ) {
        state.since = undefined;
        continue;
      }
      if (writer !== previous || state.since === undefined) state.since = now;
      if (now - state.offeredAt > STABLE_WAITS * state.backoff * this.#wait) state.backoff = 1;
      if (now - state.since < state.backoff * this.#wait) continue;
      state.since = state.offeredAt = now;
      state.backoff = Math.min(2 * state.backoff, MAX_BACKOFF);
      state.role.offerTo(writer);
    }
  }

  #endSample(): NodeId | undefined {
    const needed = (node: NodeId): number => this.#total * (node === this.#writer ? REMAINS : BECOMES);
    this.#writer = [...this.#commits].find(([node, count]) => count >= needed(node))?.[0];
    this.#commits.clear();
    this.#total = 0;
    this.#sampledAt = this.#node.now;
    return this.#writer;
  }
}
