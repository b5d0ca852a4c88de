import { LEASE_TIMES, type LeaseSettings } from '../../../commit/core/lease-times.ts';
import { Overlap, overlap, overlapOfAll, type Scope } from '../../../sql/core/scopes.ts';
import { stageOf, type Claim, type ClaimTimes } from './claim.ts';

/** How a request overlaps the scopes of another node's transaction. */
export interface Conflict {
  /** The overlap with the holder's row and table locks, which a stand-in can take. */
  readonly locks: Overlap;
  /** The overlap with the holder's new keys, which a stand-in cannot lock. */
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
  /** The time at which the holder's node last reported the claim. */
  readonly changedAt: number;
}

export interface Circumstances extends LeaseSettings {
  readonly now: number;
  /** How many transactions the request conflicts with. */
  readonly holders: number;
  readonly isUrgent: boolean;
  /** Whether the holder waits for the requester, directly or through other transactions. */
  readonly isCycle: boolean;
  /** Whether the holder waits for a lock on its own server. */
  readonly isBlocked: boolean;
}

/** The next step for a request that overlaps a holder's scopes. The steps usually occur in this order. */
export type Verdict =
  /** The request waits, because the holder may still end soon. */
  | 'early'
  /** The holder must report its running statements. */
  | 'recall'
  /** The request waits for a running statement of the holder, or for the holder's client to pause. */
  | 'wait'
  /** The holder must get stand-ins. */
  | 'share'
  /** The request waits until the holder ends, as it probably would on a single server. */
  | 'locked'
  /** The request may be granted despite the holder, and PostgreSQL decides whether the statement waits. */
  | 'pass';

/** Whether the scope's statement uses NOWAIT or SKIP LOCKED. */
export const neverWaits = ({ policy }: Scope): boolean => policy !== undefined;

/**
 * Decides whether a request may be granted although another transaction holds an overlapping scope. If not, returns the
 * step that must come first.
 */
export function verdictOn(conflict: Conflict, holder: ScopeHolder, circumstances: Circumstances): Verdict {
  const { locks, keys, wanted, held } = conflict;
  const { running } = holder.claim;
  const stage = stageOf(holder.claim);
  const { now, isCycle } = circumstances;
  const awaitsKey =
    keys === Overlap.certain
      ? !isCycle || !held.some(({ isOptional }) => isOptional === true)
      : keys !== Overlap.none && !isCycle && now - holder.times.began < LEASE_TIMES.longPatience(circumstances);
  if (locks === Overlap.none && !awaitsKey) return 'pass';

  const idle = now - holder.times.active;
  if ((stage === 'exclusive' || stage === 'reported') && !isCycle && !isRecallDue(conflict, holder, circumstances))
    return 'early';
  if (running === undefined) return 'recall';
  // Overlapping statements must not run on two nodes at once. If both waited for the stand-ins of a third transaction,
  // each would get the same row on its own server when that transaction ends.
  const race = overlapOfAll(wanted, running);
  if (!isCycle && idle < patienceWithStatement(race, conflict, circumstances)) return 'wait';
  if (stage === 'reported')
    return isCycle || now - holder.changedAt >= LEASE_TIMES.clientPause(circumstances) ? 'share' : 'wait';

  if (awaitsKey) return 'locked';
  const areLocksCopied = stage === 'shared' && race !== Overlap.none;
  return isCycle || locks === Overlap.weak || areLocksCopied ? 'pass' : 'locked';
}

/**
 * Whether either side uses NOWAIT or SKIP LOCKED, as the workers of a job queue do. In such a conflict, the holder gets
 * stand-ins much sooner.
 */
export const isNonBlocking = ({ locks, wanted, held }: Conflict): boolean =>
  locks !== Overlap.weak && (wanted.some(neverWaits) || held.some(neverWaits));

/** Whether the request has waited long enough for the holder to end, so that a recall and stand-ins are justified. */
function isRecallDue(conflict: Conflict, { claim, times }: ScopeHolder, circumstances: Circumstances): boolean {
  const { now, patience, isUrgent } = circumstances;
  const { locks, keys, since } = conflict;
  const idle = now - times.active;
  if (isNonBlocking(conflict)) {
    // The wait grows with the number of holders: more of them take longer to finish, and longer to get stand-ins.
    const workers = isUrgent ? 1 : circumstances.holders;
    return (
      idle >= workers * LEASE_TIMES.clientPause(circumstances) ||
      now - since >= LEASE_TIMES.queuePatience(circumstances, workers)
    );
  }
  // Both transactions want the same rows, so stand-ins would rarely end the wait, and would slow a busy cluster.
  if (locks === Overlap.certain && !isUrgent)
    return (claim.wanted === undefined && idle >= patience) || now - since >= LEASE_TIMES.longPatience(circumstances);
  const usesShortPatience = (locks === Overlap.possible && keys === Overlap.none) || claim.isLong || isUrgent;
  return idle >= (usesShortPatience ? LEASE_TIMES.shortPatience(circumstances) : patience) || now - since >= patience;
}

/** Returns how long a request waits for the holder's running statement, which may take locks that stand-ins lack. */
function patienceWithStatement(race: Overlap, { wanted }: Conflict, circumstances: Circumstances): number {
  const { patience, isUrgent, isBlocked } = circumstances;
  const queues = !wanted.every(neverWaits);
  if (race === Overlap.none || (isBlocked && !queues)) return -Infinity;
  if (race === Overlap.weak) return isUrgent ? LEASE_TIMES.shortPatience(circumstances) : patience;
  return race === Overlap.certain && queues ? Infinity : LEASE_TIMES.longPatience(circumstances);
}
