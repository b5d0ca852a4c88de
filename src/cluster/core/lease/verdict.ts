import { LEASE_TIMES, type LeaseSettings } from '../../../commit/core/lease-times.ts';
import { covers, Overlap, overlap, overlapOfAll, type Scope } from '../../../sql/core/scopes.ts';
import { stageOf, type Claim, type ClaimTimes } from './claim.ts';

/** How a request for scopes overlaps the scopes of a _holder_: a transaction of another node. */
export interface Conflict {
  /** The overlap with the holder's row and table locks, which a stand-in can take. */
  readonly locks: Overlap;
  /** The overlap with unique keys that the holder may have inserted, which a stand-in cannot lock. */
  readonly keys: Overlap;
  /** The overlapping scopes of the request (`wanted`) and of the holder (`held`). */
  readonly wanted: readonly Scope[];
  readonly held: readonly Scope[];
  readonly since: number;
}

export function conflictOf(all: readonly Scope[], holder: Claim, since: number): Conflict | undefined {
  const held = holder.held.filter((other) => all.some((scope) => overlap(scope, other) !== Overlap.none));
  if (held.length === 0) return undefined;
  const wanted = all.filter((scope) => overlapOfAll([scope], held) !== Overlap.none);
  const isKey = ({ mode }: Scope): boolean => mode === 'key';
  const locked = wanted.some(({ mode }) => mode === 'any') ? held : held.filter((scope) => !isKey(scope));
  const keys = overlapOfAll(wanted.filter(isKey), held.filter(isKey));
  return { locks: overlapOfAll(wanted, locked), keys, wanted, held, since };
}

/** A transaction that holds scopes. Not to be confused with the lease holder, which is a node. */
export interface ScopeHolder {
  readonly claim: Claim;
  readonly times: ClaimTimes;
  /** The time at which the transaction's node last reported the claim. */
  readonly changedAt: number;
}

export interface Circumstances extends LeaseSettings {
  readonly now: number;
  /** How many transactions the request conflicts with. */
  readonly holders: number;
  readonly isUrgent: boolean;
  /** Whether the transaction that holds the scopes waits for the requester, directly or through other transactions. */
  readonly isCycle: boolean;
  /** Whether the holder waits for a lock on its own server. */
  readonly isBlocked: boolean;
  /** The claim of the transaction that makes the request. */
  readonly requester?: Pick<Claim, 'canStepBack' | 'awaited'>;
}

/**
 * The next step for a request that overlaps the scopes of a _holder_: a transaction of another node.
 *
 * If the holder is idle, the request usually gets only these verdicts, in order: `early`, `recall`, `wait` (briefly)
 * and `share`. `share` creates stand-ins for the holder. `OwnClaim.onShared` then removes from the holder's claim the
 * scopes that the stand-ins protect, so the request can be granted. Its statement waits in PostgreSQL if it needs a
 * lock that a stand-in holds.
 */
export type ClaimVerdict =
  /** It is too early for a recall. The request waits, because the holder may still end soon. */
  | 'early'
  /** The holder must report its running statements. */
  | 'recall'
  /** The holder's statement is blocked, and must give up its scopes until its blocker ends. */
  | 'step-back'
  /** The request waits until the holder's running statement ends, or until the holder's client is briefly idle. */
  | 'wait'
  /** The transaction that holds the scopes must get stand-ins, which normally removes the conflict. */
  | 'share'
  /**
   * Stand-ins have not removed the conflict. Either they could not be created, or they cannot lock what is contended:
   * newly inserted keys, or too many rows of one table. The request keeps waiting in the proxy, because the statement
   * would probably wait on a single server too.
   */
  | 'locked'
  /** The request may be granted despite the overlap, and PostgreSQL decides whether the statement waits. */
  | 'pass';

/** Whether the scope's statement uses NOWAIT or SKIP LOCKED. */
export const neverWaits = ({ policy }: Scope): boolean => policy !== undefined;

export const skipsLocked = ({ policy }: Scope): boolean => policy === 'skip locked';

/**
 * Decides whether a request may be granted although the transaction `holder` has an overlapping scope. If not, returns
 * the step that must come first. `share` is normally the last verdict: `OwnClaim.onShared` then removes the overlap,
 * and this function is called only for scopes that overlap.
 */
export function verdictOn(conflict: Conflict, holder: ScopeHolder, circumstances: Circumstances): ClaimVerdict {
  const { locks, keys, wanted, held } = conflict;
  const { running } = holder.claim;
  const stage = stageOf(holder.claim);
  const { now, isCycle } = circumstances;
  const awaitsKey =
    keys === Overlap.certain
      ? !isCycle || !held.some(({ isOptional }) => isOptional === true)
      : keys !== Overlap.none && !isCycle && now - holder.times.began < LEASE_TIMES.longPatience(circumstances);
  if (locks === Overlap.none && !awaitsKey) return 'pass';
  if (mustStepBack(holder.claim, conflict, circumstances)) return 'step-back';

  const idle = now - holder.times.active;
  if ((stage === 'exclusive' || stage === 'reported') && !isCycle && !isRecallDue(conflict, holder, circumstances))
    return 'early';
  if (running === undefined) return 'recall';
  // Overlapping statements must not run on two nodes at once. Both might wait for a row that a third transaction has
  // locked on every node. When that transaction ends, each statement would lock the row on its own server, and the two
  // transactions would conflict at commit.
  const race = overlapOfAll(wanted, running);
  if (!isCycle && idle < patienceWithStatement(race, conflict, circumstances)) return 'wait';
  // Stand-ins would keep a blocked statement from stepping back, which it may have to do after a lookup of other keys.
  if (mustStepBack(holder.claim, conflict, { ...circumstances, requester: { canStepBack: true } })) return 'wait';
  if (stage === 'reported')
    return isCycle || now - holder.changedAt >= LEASE_TIMES.clientPause(circumstances) ? 'share' : 'wait';

  // Stand-ins exist or have failed, yet the scopes still overlap. Most conflicts end before this point.
  if (awaitsKey) return 'locked';
  // A claim that is shared but not long is committing without stand-ins, so its job is free on peers until its replay.
  const commitsJob = stage === 'shared' && !holder.claim.isLong && wanted.some(skipsLocked) && held.some(skipsLocked);
  if (commitsJob && locks !== Overlap.weak && !isCycle && idle < LEASE_TIMES.jobCommitPatience(circumstances))
    return 'wait';
  const areLocksCopied = stage === 'shared' && race !== Overlap.none;
  return isCycle || locks === Overlap.weak || areLocksCopied ? 'pass' : 'locked';
}

const coversByAnyKey = (wider: Scope, scope: Scope): boolean =>
  covers(wider, scope) || wider.otherKeys?.some((key) => covers({ ...wider, equalities: [key] }, scope)) === true;

/** Whether the holder has a blocked statement that can step back, and that may delay the request needlessly. */
function mustStepBack({ blockedIn }: Claim, { wanted, since }: Conflict, circumstances: Circumstances): boolean {
  if (blockedIn === undefined) return false;
  const { now, isCycle, requester } = circumstances;
  // A request for the same rows would queue behind the statement on a single server too.
  const isWanted = (scope: Scope): boolean =>
    wanted.some((one) => !neverWaits(one) && overlap(one, scope) === Overlap.certain && coversByAnyKey(one, scope));
  if (!isCycle && blockedIn.some(isWanted)) return false;
  // The alternative is to create stand-ins while the statement runs, after which it could no longer step back.
  if (blockedIn.some(({ isExact }) => !isExact)) return true;
  // A lookup of other keys may still settle the overlap. The session reports `canStepBack` after that lookup.
  if (requester?.canStepBack !== true && now - since < LEASE_TIMES.blockedPatience(circumstances)) return false;
  return !isCycle && !wanted.every(neverWaits) && overlapOfAll(wanted, blockedIn) !== Overlap.none;
}

/**
 * Whether either transaction uses NOWAIT or SKIP LOCKED, as the consumers of a job queue do. The transaction that holds
 * the scopes then gets stand-ins much sooner than in other conflicts.
 */
export const isNonBlocking = ({ locks, wanted, held }: Conflict): boolean =>
  locks !== Overlap.weak && (wanted.some(neverWaits) || held.some(neverWaits));

/** Whether the request has waited so long for the blocking transaction that a recall and stand-ins are justified. */
function isRecallDue(conflict: Conflict, { claim, times }: ScopeHolder, circumstances: Circumstances): boolean {
  const { now, patience, isUrgent } = circumstances;
  const { locks, keys, since } = conflict;
  const idle = now - times.active;
  if (claim.awaited !== undefined) return true;
  if (passesBlocked(circumstances) && locks === Overlap.weak && idle >= LEASE_TIMES.blockedPatience(circumstances))
    return true;
  if (isNonBlocking(conflict)) {
    // Wait longer if more transactions block the request: they take longer to finish, and longer to get stand-ins.
    const workers = isUrgent ? 1 : circumstances.holders;
    return (
      idle >= LEASE_TIMES.queueIdle(circumstances, workers) ||
      now - since >= LEASE_TIMES.queuePatience(circumstances, workers)
    );
  }
  // Both transactions want the same rows, so wait longer before a recall. Stand-ins would rarely help, because the
  // statement would just wait for their locks in PostgreSQL. They would also slow a busy cluster.
  if (locks === Overlap.certain && !isUrgent)
    return (claim.wanted === undefined && idle >= patience) || now - since >= LEASE_TIMES.longPatience(circumstances);
  const usesShortPatience = (locks === Overlap.possible && keys === Overlap.none) || claim.isLong || isUrgent;
  return idle >= (usesShortPatience ? LEASE_TIMES.shortPatience(circumstances) : patience) || now - since >= patience;
}

/**
 * Returns how long a request waits for a running statement of the blocking transaction. That statement may take locks
 * that the stand-ins lack. `race` is the overlap between the statement's scopes and the request.
 */
function patienceWithStatement(race: Overlap, { wanted }: Conflict, circumstances: Circumstances): number {
  const { patience, isUrgent, isBlocked } = circumstances;
  const queues = !wanted.every(neverWaits);
  if (race === Overlap.none || (isBlocked && !queues)) return -Infinity;
  if (race !== Overlap.certain && !isUrgent) {
    // A statement that has stepped back probably wants the same row as the statement that was granted before it.
    if (circumstances.requester?.awaited !== undefined) return LEASE_TIMES.longPatience(circumstances);
    if (passesBlocked(circumstances)) return LEASE_TIMES.blockedPatience(circumstances);
  }
  if (race === Overlap.weak) return isUrgent ? LEASE_TIMES.shortPatience(circumstances) : patience;
  return race === Overlap.certain && queues ? Infinity : LEASE_TIMES.longPatience(circumstances);
}

/** Whether the holder's statement is blocked, and the request's statement would step back from the same lock. */
const passesBlocked = ({ isBlocked, requester }: Circumstances): boolean =>
  isBlocked && requester?.canStepBack === true;
