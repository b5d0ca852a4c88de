import type { LogCommand } from '../../commit/core/types.ts';
import { parseGid } from '../../commit/gid.ts';
import type { LogIndex, NodeId } from '../../runtime/ids.ts';

/**
 * Tracks which peers must be notified when this node commits a log entry. Under `remote_apply`, a client waits until
 * every member has committed its transaction. Heartbeats carry the committed index, but only every
 * `heartbeat.interval`. This node therefore sends the client's node an extra report at once. If that report is lost,
 * the next heartbeat replaces it.
 */
export class CommitReports {
  readonly #self: NodeId;
  /** For each node, the entries that its clients wait for, oldest first. */
  readonly #awaited = new Map<NodeId, LogIndex[]>();

  constructor(self: NodeId) {
    this.#self = self;
  }

  decided(index: LogIndex, { gid, notify, finishedBy }: Extract<LogCommand, { type: 'commit' }>): void {
    const node = notify ? (finishedBy ?? parseGid(gid)?.node) : undefined;
    if (node !== undefined && node !== this.#self) this.wanted(node, index);
  }

  wanted(node: NodeId, index: LogIndex): void {
    const awaited = this.#awaited.get(node);
    if (awaited === undefined) this.#awaited.set(node, [index]);
    else awaited.splice(awaited.findLastIndex((other) => other <= index) + 1, 0, index);
  }

  /** Returns the nodes that need a report once the local server has committed all entries up to `committed`. */
  due(committed: LogIndex): readonly NodeId[] {
    const nodes: NodeId[] = [];
    for (const [node, awaited] of this.#awaited) {
      if (awaited[0] > committed) continue;
      nodes.push(node);
      const next = awaited.findIndex((index) => index > committed);
      if (next === -1) this.#awaited.delete(node);
      else awaited.splice(0, next);
    }
    return nodes;
  }
}
