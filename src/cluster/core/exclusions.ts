import type { Epoch, NodeId } from '../../runtime/ids.ts';
import { causeOf, PROXY_STOPPED } from './exclusion-causes.ts';
import type { NodeContext } from './node-context.ts';
import type { Proofs } from './proof/proofs.ts';
import type { Proposals } from './proposals.ts';

interface Parts {
  readonly proposals: Pick<Proposals, 'leader' | 'duties' | 'proposeToLeader'>;
  readonly proofs: Pick<Proofs, 'granted'>;
}

export interface Exclusion {
  readonly node: NodeId;
  readonly epoch: Epoch;
  readonly reason: string;
  /** Whether the node's votes have timed out. */
  readonly slow?: boolean;
}

/**
 * Gets EXCLUDE entries into the log. From such an entry on, commits are acknowledged without the node, so the leader
 * appends it only after the node's membership proof has ended (docs/internals/membership-proofs.md).
 */
export class Exclusions {
  readonly #node: NodeContext;
  readonly #parts: Parts;
  /** The requests that wait for the end of a proof. Their senders need not repeat them. */
  readonly #requested = new Map<NodeId, Exclusion>();

  constructor(node: NodeContext, parts: Parts) {
    this.#node = node;
    this.#parts = parts;
  }

  /** Asks the leader, which may be this node, to exclude a member. */
  request(exclusion: Exclusion): void {
    const { leader } = this.#parts.proposals;
    if (leader?.node === this.#node.settings.self) this.onRequest(exclusion);
    else if (leader !== undefined) this.#node.send(leader.node, { t: 'suspect', slow: false, ...exclusion });
  }

  onRequest(exclusion: Exclusion): void {
    if (this.attempt(exclusion) === 'waits') this.#requested.set(exclusion.node, exclusion);
  }

  /** Excludes a member if this node leads. If the exclusion waits, repeat the call at each tick while it is wanted. */
  attempt(exclusion: Exclusion): 'waits' | 'ended' {
    const { proposals, proofs } = this.#parts;
    const { node, epoch, reason } = exclusion;
    if (proofs.granted === undefined || proposals.duties?.canExclude(node, epoch) !== true) return 'ended';
    // The proof of a silent node expires by itself. If the node returns before that, it remains a member.
    if (!proofs.granted.hasEnded(node) && causeOf(reason) !== 'silent') proofs.granted.revoke(node);
    if (!proofs.granted.hasEnded(node)) return 'waits';
    this.#append(exclusion);
    return 'ended';
  }

  /**
   * Excludes a member whose proxy this node has found stopped, but only if this node is the leader. A follower does not
   * forward its finding, which could date from before the member restarted and was admitted again. A proxy that has
   * stopped answers no reads, so its proof does not matter.
   */
  onStopped(node: NodeId): void {
    const epoch = this.#parts.proposals.duties?.epochOf(node);
    if (epoch !== undefined) this.#append({ node, epoch, reason: PROXY_STOPPED });
  }

  onRevoked(node: NodeId): void {
    if (this.#parts.proofs.granted?.hasEnded(node) === true) this.#resume(node);
  }

  tick(): void {
    for (const node of this.#requested.keys()) this.#resume(node);
    for (const exclusion of this.#parts.proposals.duties?.overdue(this.#node.now) ?? []) this.attempt(exclusion);
  }

  #resume(node: NodeId): void {
    const exclusion = this.#requested.get(node);
    if (exclusion !== undefined && this.attempt(exclusion) === 'ended') this.#requested.delete(node);
  }

  #append({ node, epoch, reason, slow = false }: Exclusion): void {
    this.#parts.proposals.proposeToLeader({ type: 'exclude', node, epoch, reason, time: this.#node.wall, slow });
  }
}
