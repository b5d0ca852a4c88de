import type { Epoch } from '../../../runtime/ids.ts';
import type { NodeContext } from '../node-context.ts';
import { proofDuration, type ProofRequest } from './messages.ts';

/** The part of its duration for which a node relies on a proof. The rest allows for a clock that is 30% slower. */
const USABLE = 0.7;

interface View {
  readonly activeEpoch: () => Epoch;
  readonly hasLeader: () => boolean;
}

/** The time until which the log cannot have this node's exclusion, so that commits still wait for this node. */
export class OwnProof {
  readonly #node: NodeContext;
  readonly #view: View;
  #epoch = 0 as Epoch;
  #until = -Infinity;
  #revokedAt = -Infinity;
  #requested = Infinity;
  /** The first request for a longer duration. The grants of earlier requests do not last that long. */
  #lengthenedAt = -Infinity;
  /** For how long this member has been waiting for a proof, without the stalls of its process. */
  #waited = 0;
  #tickedAt = 0;

  constructor(node: NodeContext, view: View) {
    this.#node = node;
    this.#view = view;
  }

  get #duration(): number {
    return proofDuration(this.#node.shorterTimeout, this.#node.settings.health);
  }

  get validUntil(): number {
    return this.#epoch === this.#view.activeEpoch() ? this.#until : -Infinity;
  }

  /** Whether statements should no longer wait for a proof. */
  get isOverdue(): boolean {
    return this.#waited >= this.#node.settings.heartbeatTimeout;
  }

  request(now: number): ProofRequest {
    if (this.#duration > this.#requested) this.#lengthenedAt = now;
    this.#requested = this.#duration;
    const isWanted = this.#view.activeEpoch() !== 0 && this.#view.hasLeader();
    const isUrgent = isWanted && this.validUntil - now < this.#node.settings.heartbeatTimeout / 3;
    return { duration: this.#duration, askedAt: isWanted ? now : undefined, isUrgent };
  }

  onGranted(epoch: Epoch, askedAt: number): void {
    if (epoch !== this.#view.activeEpoch() || askedAt <= this.#revokedAt) return;
    if (askedAt < this.#lengthenedAt || this.#duration > this.#requested) return;
    this.#epoch = epoch;
    this.#until = Math.max(this.#until, askedAt + USABLE * this.#duration);
    this.#waited = 0;
  }

  /** Gives up the proof, and those that are still on their way. */
  revoke(): void {
    this.#until = -Infinity;
    this.#revokedAt = this.#node.instant;
  }

  tick(): void {
    const { now, settings } = this.#node;
    // Ticks are at most a third of the timeout apart, so any longer interval is a stall.
    const elapsed = Math.min(now - this.#tickedAt, settings.heartbeatTimeout / 3);
    this.#tickedAt = now;
    this.#waited = now < this.validUntil || this.#view.activeEpoch() === 0 ? 0 : this.#waited + elapsed;
  }
}
