import type { DecidedCommit } from '../../../commit/core/commit-queue.ts';
import { SINCE_0_11 } from '../../../commit/core/protocol-version.ts';
import { parseGid } from '../../../commit/gid.ts';
import type { Epoch, Gid, LogIndex, NodeId } from '../../../runtime/ids.ts';
import type { NodeContext } from '../node-context.ts';
import type { Visibility } from '../visibility.ts';

/** A commit that a node must have made, unless its epoch has ended. */
interface Awaited {
  readonly epoch: Epoch;
  readonly index: LogIndex;
}

/**
 * A node without clients promises in its vote that it will show the transaction to no client before the origin has
 * committed it. This class keeps those promises (docs/internals/reads.md).
 */
export class OriginFirst {
  readonly #node: NodeContext;
  readonly #visibility: Pick<Visibility, 'committedOn'>;
  #mayHaveClients = true;
  /** The transactions with a promise, until their COMMIT PREPARED is sent. */
  readonly #promised = new Set<Gid>();
  /** For each origin, the last commit that this node may have made before it. No client may read meanwhile. */
  readonly #ahead = new Map<NodeId, Awaited>();
  /** The last index that each origin was asked to report. */
  readonly #asked = new Map<NodeId, LogIndex>();

  constructor(node: NodeContext, visibility: Pick<Visibility, 'committedOn'>) {
    this.#node = node;
    this.#visibility = visibility;
  }

  /** Whether this node may have committed a transaction that it must not show yet. */
  get isAhead(): boolean {
    for (const [origin, awaited] of this.#ahead) if (this.#isReached(origin, awaited)) this.#ahead.delete(origin);
    return this.#ahead.size > 0;
  }

  setClients(mayHaveClients: boolean): void {
    this.#mayHaveClients = mayHaveClients;
    if (mayHaveClients && this.isAhead) for (const [origin, { index }] of this.#ahead) this.#ask(origin, index);
  }

  /** Returns whether the vote for a transaction has the promise. */
  promise(gid: Gid): boolean {
    if (this.#mayHaveClients || this.#node.log.state.version < SINCE_0_11) return false;
    this.#promised.add(gid);
    return true;
  }

  /** A new member has transactions for which it has not voted, or for which an earlier process made the promise. */
  onAdmitted(index: LogIndex): void {
    for (const [node, epoch] of this.#node.log.state.members)
      if (node !== this.#node.settings.self) this.#ahead.set(node, { epoch, index });
  }

  /** Returns whether COMMIT PREPARED may be sent now. If so, the caller must send it. */
  release({ gid, index }: DecidedCommit): boolean {
    if (!this.#promised.has(gid)) return true;
    const { node, epoch } = parseGid(gid)!;
    if (!this.#isReached(node, { epoch, index })) {
      if (this.#mayHaveClients) {
        this.#ask(node, index);
        return false;
      }
      if (index > (this.#ahead.get(node)?.index ?? 0)) this.#ahead.set(node, { epoch, index });
    }
    this.#promised.delete(gid);
    return true;
  }

  removeAborted(isInProgress: (gid: Gid) => boolean): void {
    for (const gid of this.#promised) if (!isInProgress(gid)) this.#promised.delete(gid);
  }

  #isReached(origin: NodeId, { epoch, index }: Awaited): boolean {
    return this.#visibility.committedOn(origin) >= index || this.#node.log.state.hasEnded(origin, epoch);
  }

  /** If the request or its answer is lost, the origin's next heartbeat replaces it. */
  #ask(origin: NodeId, index: LogIndex): void {
    if (this.#node.log.state.version < SINCE_0_11 || index <= (this.#asked.get(origin) ?? 0)) return;
    this.#asked.set(origin, index);
    this.#node.send(origin, { t: 'want-committed', index });
  }
}
