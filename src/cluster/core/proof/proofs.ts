import type { Epoch, NodeId } from '../../../runtime/ids.ts';
import type { Heartbeat } from '../../messages.ts';
import type { NodeContext } from '../node-context.ts';
import type { Proposals } from '../proposals.ts';
import { GrantedProofs } from './granted-proofs.ts';
import { proofDuration, type LeadershipConfirmed, type ProofMessage } from './messages.ts';
import { OwnProof } from './own-proof.ts';

/** Connects this node's membership proof to the leader, and grants the proofs of all nodes while it is the leader. */
export class Proofs {
  readonly own: OwnProof;
  readonly #node: NodeContext;
  readonly #proposals: Pick<Proposals, 'leader' | 'duties'>;
  readonly #activeEpoch: () => Epoch;
  readonly #beats = new Map<NodeId, Pick<Heartbeat, 'epoch' | 'proof'>>();
  #granted: GrantedProofs | undefined;

  constructor(node: NodeContext, proposals: Pick<Proposals, 'leader' | 'duties'>, activeEpoch: () => Epoch) {
    this.#node = node;
    this.#proposals = proposals;
    this.#activeEpoch = activeEpoch;
    this.own = new OwnProof(node, {
      activeEpoch,
      hasLeader: () => proposals.leader !== undefined,
    });
  }

  /** Defined while this node is the leader. */
  get granted(): Pick<GrantedProofs, 'hasEnded' | 'revoke'> | undefined {
    return this.#granted;
  }

  onLeaderChanged(): void {
    const { leader } = this.#proposals;
    if (leader?.node !== this.#node.settings.self) this.#granted = undefined;
    else if (this.#granted?.term !== leader.term)
      this.#granted = new GrantedProofs(this.#node, leader.term, {
        epochOf: (node) => this.#proposals.duties?.epochOf(node),
        durationOf: (node) => this.#durationOf(node),
        send: (to, message) => this.#send(to, message),
      });
  }

  onBeat(from: NodeId, beat: Pick<Heartbeat, 'epoch' | 'proof'>): void {
    this.#beats.set(from, beat);
    this.#granted?.onRequest(from, beat.epoch, beat.proof);
  }

  onConfirmed({ term, requests }: LeadershipConfirmed): void {
    if (this.#granted?.term === term) this.#granted.grant(requests);
  }

  onMessage(from: NodeId, message: ProofMessage): void {
    if (message.t === 'proof') this.own.onGranted(message.epoch, message.askedAt);
    else if (message.t === 'revoke-proof') {
      this.own.revoke();
      this.#send(from, { t: 'proof-revoked', term: message.term, id: message.id });
    } else if (this.#granted?.term === message.term) this.#granted.onRevoked(from, message.id);
  }

  tick(): void {
    const { settings, instant } = this.#node;
    this.own.tick();
    this.onBeat(settings.self, { epoch: this.#activeEpoch(), proof: this.own.request(instant) });
    this.#granted?.tick();
  }

  /** A heartbeat of another epoch may come from a process with other settings. */
  #durationOf(node: NodeId): number {
    const beat = this.#beats.get(node);
    const reported = beat?.proof.duration ?? 0;
    const { heartbeatTimeout, health } = this.#node.settings;
    const isCurrent = beat !== undefined && beat.epoch === this.#proposals.duties?.epochOf(node);
    // The node may have lengthened its proofs since, up to the cluster's timeout.
    return Math.max(reported, proofDuration(heartbeatTimeout, isCurrent ? health : undefined));
  }

  #send(to: NodeId, message: ProofMessage): void {
    if (to === this.#node.settings.self) this.onMessage(to, message);
    else this.#node.send(to, message);
  }
}
