import type { Gid, LogIndex } from '../../../runtime/ids.ts';
import { withScopes, type Scope } from '../../../sql/core/scopes.ts';
import { invariant } from './invariant.ts';

/** `current`: every member has the locks that the transaction had when its running statements were reported. */
export const STAND_IN_STATES = ['none', 'current', 'failed'] as const;

/**
 * The scopes of one transaction, as its node reports them to the arbiter. Peers exchange these fields, which encode its
 * `ClaimStage`. In any stage it may also wait for more scopes.
 */
export interface Claim {
  readonly gid: Gid;
  readonly database: string;
  readonly backend: number;
  held: readonly Scope[];
  /** The number of its last request. */
  request: number;
  /** The scopes of that request, until it is answered. */
  wanted: readonly Scope[] | undefined;
  /** The scopes of its statements in progress. They are known from a recall until the next grant. */
  running: readonly Scope[] | undefined;
  standIns: (typeof STAND_IN_STATES)[number];
  /** True if it is unlikely to end soon. */
  isLong: boolean;
  /** True if its waiting statement has a short timeout. */
  isUrgent: boolean;
}

/**
 * How far other nodes have come in passing a claim.
 *
 *     exclusive ──recall──▶ reported ──share──▶ shared or unshared
 *
 * A grant returns it to `exclusive`. It returns to `reported` when its stand-ins are outdated, or are retried.
 */
type ClaimStage =
  /** The transaction may lock anything in its scopes at any time. */
  | 'exclusive'
  /** It takes new locks only in the scopes of `running`. */
  | 'reported'
  /** Every member has its other locks, in a stand-in or a replay. */
  | 'shared'
  /** Some member has failed to take them. */
  | 'unshared';

export function stageOf({ running, standIns }: Claim): ClaimStage {
  if (standIns === 'none') return running === undefined ? 'exclusive' : 'reported';
  return standIns === 'current' ? 'shared' : 'unshared';
}

/** Readings of the local clock. A message has the milliseconds since then. */
export interface ClaimTimes {
  began: number;
  asked: number;
  /** The last sign that the transaction makes progress. */
  active: number;
}

/** Converts readings into ages, and back. */
export const before = (now: number, { began, asked, active }: ClaimTimes): ClaimTimes => ({
  began: now - began,
  asked: now - asked,
  active: now - active,
});

/** The arbiter and the transaction's node each do this to their own copy. */
export function grant(claim: Claim): void {
  invariant(claim.wanted !== undefined, 'only a waiting claim is granted');
  claim.held = withScopes(claim.held, claim.wanted);
  claim.wanted = claim.running = undefined;
  claim.standIns = 'none';
}

/** A transaction of another node for which a request waits. */
export interface Blocker {
  readonly gid: Gid;
  readonly backend: number;
  /** Empty for the whole database. */
  readonly table: string;
  /** True if the wait is part of a cycle, and one server would have it too. */
  readonly mayDeadlock: boolean;
}

/**
 * `refuse`: a statement with NOWAIT would have to wait. `recall`: the transaction must report its running statements,
 * and ask again for later ones. `share`: it must get stand-ins.
 */
export const RULING_TYPES = ['grant', 'refuse', 'wait', 'recall', 'share'] as const;

export interface Ruling {
  readonly type: (typeof RULING_TYPES)[number];
  readonly gid: Gid;
  readonly request: number;
  /** With `wait` and `refuse`. */
  readonly blockers?: readonly Blocker[] | undefined;
}

/** To the arbiter of `term`: the claims that have changed, or all of them. */
export interface ClaimsMessage {
  readonly t: 'claims';
  readonly term: LogIndex;
  /** Counts the sender's messages, so that the arbiter notices a lost one. */
  readonly serial: number;
  readonly isComplete: boolean;
  readonly claims: readonly (readonly [Claim, ClaimTimes])[];
  readonly ended: readonly Gid[];
}

export interface RulingsMessage {
  readonly t: 'rulings';
  readonly term: LogIndex;
  readonly rulings: readonly Ruling[];
  /** True if the arbiter needs all of the recipient's claims. */
  readonly wantsAll: boolean;
}
