import type { LogIndex, NodeId } from '../../runtime/ids.ts';
import type { NodeContext } from './node-context.ts';

/** Tracks how far all members have committed, so that a notification does not arrive before its transaction's rows. */
export class Visibility {
  readonly #node: NodeContext;
  readonly #committed = new Map<NodeId, LogIndex>();

  constructor(node: NodeContext) {
    this.#node = node;
  }

  /** Whether the other members have committed an entry. A later member commits it before it answers reads. */
  isOnAllMembers(index: LogIndex): boolean {
    if (this.#node.log.state.index < index) return false;
    return this.#otherMembers.every((node) => this.committedOn(node) >= index);
  }

  /** The highest index that a node has reported as committed. */
  committedOn(node: NodeId): number {
    return this.#committed.get(node) ?? 0;
  }

  onCommitted(node: NodeId, index: LogIndex): void {
    if (index > this.committedOn(node)) this.#committed.set(node, index);
  }

  /** Reports a commit for which the other nodes wait. They would otherwise learn of it from the next heartbeat. */
  report(index: LogIndex): void {
    const { follower, followers = [] } = this.#node.settings;
    if (follower !== undefined) return;
    for (const node of [...this.#otherMembers, ...followers]) this.#node.send(node, { t: 'committed', index });
  }

  get #otherMembers(): NodeId[] {
    const { log, settings } = this.#node;
    return [...log.state.members.keys()].filter((node) => node !== settings.self);
  }
}
