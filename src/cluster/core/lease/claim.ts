import type { Contention } from '../../../ports/lease.ts';
import type { Gid, LogIndex } from '../../../runtime/ids.ts';
import { withScopes, type Scope } from '../../../sql/core/scopes.ts';
import { invariant } from './invariant.ts';

/**
 * The states of a transaction's stand-ins. `current` means that they exist on every peer, and hold all the locks that
 * the transaction had when it last reported its running statements.
 */
export const STAND_IN_STATES = ['none', 'current', 'failed'] as const;

/**
 * The scopes of one transaction, as its node reports them to the arbiter. The fields are part of a peer message. A
 * transaction can hold some scopes and wait for more, whether or not it has been recalled or has stand-ins.
 */
export interface Claim {
  readonly gid: Gid;
  readonly database: string;
  readonly backend: number;
  held: readonly Scope[];
  /** The value of `UnlistedLocks.removedFrom` when the transaction last got stand-ins. */
  removedFrom?: readonly string[] | undefined;
  /** The sequence number of the transaction's latest request for scopes. */
  request: number;
  /** The scopes of the latest request. Undefined once the request is answered or withdrawn. */
  wanted: readonly Scope[] | undefined;
  /** The scopes of the statements in progress. The session reports them after a recall; the next grant clears them. */
  running: readonly Scope[] | undefined;
  standIns: (typeof STAND_IN_STATES)[number];
  /** Whether the transaction is unlikely to end soon. */
  isLong: boolean;
  /** Whether the waiting statement has a short timeout. */
  isUrgent: boolean;
  /** The scopes that the transaction has given up because stand-ins hold its locks in them. */
  released?: readonly Scope[] | undefined;
  /** The scopes of the running statement, if a slow transaction blocks it and it can step back. */
  blockedIn?: readonly Scope[] | undefined;
  /** Set if the waiting statement has stepped back: its blockers, one of which must end before it runs again. */
  awaited?: readonly Gid[] | undefined;
  /** Whether the waiting statement is known to be able to step back. */
  canStepBack?: boolean | undefined;
}

/**
 * The steps by which an open transaction's scopes become available to other nodes.
 *
 *     exclusive ──recall──▶ reported ──share──▶ shared or unshared
 *
 * A claim returns to `exclusive` with each grant, and to `reported` when its stand-ins are outdated or retried.
 */
type ClaimStage =
  /** The transaction may lock anything in its scopes at any time. */
  | 'exclusive'
  /** The transaction has answered a recall, and takes new locks only in the scopes of its running statements. */
  | 'reported'
  /** Every peer holds, in a stand-in or a replay, the locks that the transaction had when it answered the recall. */
  | 'shared'
  /** Some member has failed to take the transaction's locks. */
  | 'unshared';

export function stageOf({ running, standIns }: Claim): ClaimStage {
  if (standIns === 'none') return running === undefined ? 'exclusive' : 'reported';
  return standIns === 'current' ? 'shared' : 'unshared';
}

/** The timestamps of a claim, on the local clock. Peer messages carry them as ages in milliseconds. */
export interface ClaimTimes {
  began: number;
  asked: number;
  /**
   * The time from which the transaction counts as idle. It is reset by each grant, and when a commit or migration
   * starts. A statement that needs no new scopes does not reset it, so a busy transaction can seem idle.
   */
  active: number;
}

/** Subtracts each time from `now`. This turns clock readings into ages, and ages back into clock readings. */
export const subtractTimes = (now: number, { began, asked, active }: ClaimTimes): ClaimTimes => ({
  began: now - began,
  asked: now - asked,
  active: now - active,
});

/** Adds the wanted scopes to the held scopes. The arbiter and the transaction's node each update their own copy. */
export function grant(claim: Claim): void {
  invariant(claim.wanted !== undefined, 'only a waiting claim is granted');
  claim.held = withScopes(claim.held, claim.wanted);
  claim.wanted = claim.running = claim.awaited = claim.canStepBack = undefined;
  claim.standIns = 'none';
}

/** Another node's transaction that blocks a request for scopes. */
export interface Blocker {
  readonly gid: Gid;
  readonly backend: number;
  /** The table of the contended scope, or an empty string for the whole database. */
  readonly table: string;
  /** Whether the wait is part of a cycle, and would also occur on a single server. */
  readonly mayDeadlock: boolean;
}

/**
 * The arbiter's messages about a claim:
 *
 * - `grant`: the transaction has the requested scopes.
 * - `refuse`: a statement with NOWAIT would have to wait, or the answer to `Scope.removalCheck`.
 * - `wait`: the request is still blocked by the listed transactions.
 * - `recall`: the transaction must report its running statements, and ask again before later statements.
 * - `share`: the transaction must get stand-ins.
 * - `step-back`: the transaction must undo its blocked statement, and wait in the proxy.
 */
export const RULING_TYPES = ['grant', 'refuse', 'wait', 'recall', 'share', 'step-back'] as const;

export interface Ruling {
  readonly type: (typeof RULING_TYPES)[number];
  readonly gid: Gid;
  readonly request: number;
  /** The transactions that block the request. Set for `wait` and `refuse`. */
  readonly blockers?: readonly Blocker[] | undefined;
  /** Set for a `grant` whose statement should run under a savepoint. */
  readonly contention?: Contention | undefined;
}

/** A node's report to the arbiter of lease term `term`. It lists the changed claims, or all claims if `isComplete`. */
export interface ClaimsMessage {
  readonly t: 'claims';
  readonly term: LogIndex;
  /** The sender's sequence number, which lets the arbiter detect a lost message. */
  readonly serial: number;
  readonly isComplete: boolean;
  readonly claims: readonly (readonly [Claim, ClaimTimes])[];
  readonly ended: readonly Gid[];
}

export interface RulingsMessage {
  readonly t: 'rulings';
  readonly term: LogIndex;
  readonly rulings: readonly Ruling[];
  /** True if the recipient must list all of its claims in its next report, not only the changed ones. */
  readonly wantsAll: boolean;
}
