/** The messages and times of membership proofs; see docs/internals/membership-proofs.md. Times are in milliseconds. */
import type { Epoch, NodeId } from '../../../runtime/ids.ts';
import type { HealthSettings } from '../health/report.ts';

/** A part of each heartbeat. */
export interface ProofRequest {
  /** The time for which the leader must not exclude the sender after it has received a request that it grants. */
  readonly duration: number;
  /** The sender's clock. Undefined if the sender wants no proof, because it is not a member or has no leader. */
  readonly askedAt?: number | undefined;
  /** Whether the sender's proof ends so soon that the request cannot wait for those of other nodes. */
  readonly isUrgent: boolean;
}

export type ProofMessage =
  | { readonly t: 'proof'; readonly epoch: Epoch; readonly askedAt: number }
  /** The leader asks a node to give up its proof. The answer repeats both fields. */
  | { readonly t: 'revoke-proof'; readonly term: number; readonly id: number }
  | { readonly t: 'proof-revoked'; readonly term: number; readonly id: number };

/** A request that the leader has received. `endsAt` is a time on the leader's clock. */
export interface ReceivedRequest {
  readonly node: NodeId;
  readonly epoch: Epoch;
  readonly askedAt: number;
  readonly endsAt: number;
}

/**
 * Asks the local Raft for a read index. If it gives one, a majority has confirmed this leader after the requests
 * arrived, and the event `leadership-confirmed` must follow with the same fields.
 */
export interface ConfirmLeadership {
  readonly type: 'confirm-leadership';
  readonly term: number;
  readonly requests: readonly ReceivedRequest[];
}

export interface LeadershipConfirmed extends Omit<ConfirmLeadership, 'type'> {
  readonly type: 'leadership-confirmed';
}

/**
 * The durations of a proof, as multiples of `heartbeat.timeout`. The default adds the interval between the heartbeats
 * of an idle node, so that a stall below the timeout excludes no node. The other is for `member.exclude_early`.
 */
const [DEFAULT_DURATION, SHORT_DURATION] = [1.125, 0.375];

export const proofDuration = (heartbeatTimeout: number, health: HealthSettings | undefined): number =>
  heartbeatTimeout * (health?.excludeEarly === true ? SHORT_DURATION : DEFAULT_DURATION);
