import type { Epoch, NodeId } from '../../../runtime/ids.ts';
import type { NodeContext } from '../node-context.ts';
import type { ProofMessage, ProofRequest, ReceivedRequest } from './messages.ts';

/** The times per `heartbeat.timeout` at which the leader grants the requests that are not urgent. */
const ROUNDS = 5;

interface View {
  /** The node's epoch according to the leader's whole log. Undefined while that log accepts no entries. */
  readonly epochOf: (node: NodeId) => Epoch | undefined;
  /** The duration of the proofs that an earlier leader may have granted. */
  readonly durationOf: (node: NodeId) => number;
  readonly send: (to: NodeId, message: ProofMessage) => void;
}

/** While a node has a revocation, it gets no new proof. */
interface Revocation {
  readonly id: number;
  readonly epoch: Epoch | undefined;
  /** When the node's exclusion was last wanted. */
  wantedAt: number;
  isConfirmed: boolean;
}

/** Grants and revokes membership proofs during one term of this node as the leader. */
export class GrantedProofs {
  readonly term: number;
  readonly #node: NodeContext;
  readonly #view: View;
  /** Every request that an earlier leader has granted was sent before this time. */
  readonly #electedAt: number;
  readonly #endsAt = new Map<NodeId, number>();
  readonly #requests = new Map<NodeId, ReceivedRequest>();
  readonly #revocations = new Map<NodeId, Revocation>();
  #lastRevocation = 0;
  #roundAt = -Infinity;

  constructor(node: NodeContext, term: number, view: View) {
    this.#node = node;
    this.term = term;
    this.#view = view;
    this.#electedAt = node.instant;
  }

  onRequest(node: NodeId, epoch: Epoch, { askedAt, duration, isUrgent }: ProofRequest): void {
    if (askedAt === undefined || !this.#mayGrant(node, epoch)) return;
    this.#requests.set(node, { node, epoch, askedAt, endsAt: this.#node.instant + duration });
    if (isUrgent) this.#beginRound();
  }

  tick(): void {
    if (this.#node.instant - this.#roundAt >= this.#node.settings.heartbeatTimeout / ROUNDS) this.#beginRound();
  }

  #beginRound(): void {
    if (this.#requests.size === 0) return;
    const requests = [...this.#requests.values()];
    this.#requests.clear();
    this.#roundAt = this.#node.instant;
    this.#node.emit({ type: 'confirm-leadership', term: this.term, requests });
  }

  grant(requests: readonly ReceivedRequest[]): void {
    for (const { node, epoch, askedAt, endsAt } of requests) {
      if (!this.#mayGrant(node, epoch)) continue;
      this.#revocations.delete(node);
      this.#endsAt.set(node, Math.max(endsAt, this.#endsAt.get(node) ?? endsAt));
      this.#view.send(node, { t: 'proof', epoch, askedAt });
    }
  }

  #mayGrant(node: NodeId, epoch: Epoch): boolean {
    if (this.#view.epochOf(node) !== epoch) return false;
    const revocation = this.#revocations.get(node);
    const { instant, settings } = this.#node;
    return revocation?.epoch !== epoch || instant - revocation.wantedAt > settings.heartbeatTimeout / 2;
  }

  /** Whether the node certainly has no valid proof. */
  hasEnded(node: NodeId): boolean {
    if (this.#revocations.get(node)?.isConfirmed === true) return true;
    const inherited = this.#electedAt + this.#view.durationOf(node);
    return this.#node.instant >= Math.max(inherited, this.#endsAt.get(node) ?? inherited);
  }

  /** Asks the node to give up its proof. It gets new proofs again unless this call is repeated at each tick. */
  revoke(node: NodeId): void {
    const [known, epoch] = [this.#revocations.get(node), this.#view.epochOf(node)];
    const isKnown = known !== undefined && known.epoch === epoch;
    const revocation = isKnown ? known : { id: ++this.#lastRevocation, epoch, wantedAt: 0, isConfirmed: false };
    revocation.wantedAt = this.#node.instant;
    this.#revocations.set(node, revocation);
    this.#view.send(node, { t: 'revoke-proof', term: this.term, id: revocation.id });
  }

  onRevoked(node: NodeId, id: number): void {
    const revocation = this.#revocations.get(node);
    if (revocation?.id === id) revocation.isConfirmed = true;
  }
}
