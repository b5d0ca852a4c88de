import { Overlap, overlap, overlapOfAll, type Scope } from '../../../sql/core/scopes.ts';
import { HASTE, type Claim, type ClaimTimes, type LeaseSettings } from './claim.ts';

/** A possible overlap that no stand-in can settle is waited for this many times the patience. */
export const ENDURANCE = 5;
/** A transaction that pauses for this share of a slice is taken to work outside the database. */
const PAUSE = 0.25;

/** How a request overlaps the scopes of another node's transaction. */
export interface Conflict {
  /** With locks, which a stand-in can take. */
  readonly locks: Overlap;
  /** With new keys, which it cannot. */
  readonly keys: Overlap;
  /** The scopes that overlap. */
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

export interface Holder {
  readonly claim: Claim;
  readonly times: ClaimTimes;
  /** When its node last reported a change. */
  readonly changedAt: number;
}

export interface Circumstances extends LeaseSettings {
  readonly now: number;
  /** How many transactions the request conflicts with. */
  readonly holders: number;
  readonly isUrgent: boolean;
  /** The holder waits for the requester, directly or through others. */
  readonly isCycle: boolean;
  /** The holder waits for a lock on its own server. */
  readonly isBlocked: boolean;
}

/** `early`: the holder may still end soon. `locked`: one server would make the request wait, as far as can be known. */
export type Verdict = 'early' | 'recall' | 'wait' | 'share' | 'locked' | 'pass';

export const neverWaits = ({ policy }: Scope): boolean => policy !== undefined;

/** Decides whether a request may be granted despite a holder, or which step comes first. */
export function verdictOn(conflict: Conflict, holder: Holder, circumstances: Circumstances): Verdict {
  const { locks, keys, wanted, held } = conflict;
  const { running, standIns } = holder.claim;
  const { now, slice, patience, isCycle } = circumstances;
  const awaitsKey =
    keys === Overlap.certain
      ? !isCycle || !held.some(({ isOptional }) => isOptional === true)
      : keys !== Overlap.none && !isCycle && now - holder.times.began < ENDURANCE * patience;
  if (locks === Overlap.none && !awaitsKey) return 'pass';

  const idle = now - holder.times.active;
  if (standIns === 'none' && !isCycle && !isDue(conflict, holder, circumstances)) return 'early';
  if (running === undefined) return 'recall';
  // If both statements waited for one stand-in, both would get its row.
  const race = overlapOfAll(wanted, running);
  if (!isCycle && idle < patienceWithStatement(race, conflict, circumstances)) return 'wait';
  if (standIns === 'none') return isCycle || now - holder.changedAt >= PAUSE * slice ? 'share' : 'wait';

  if (awaitsKey) return 'locked';
  const areLocksCopied = standIns === 'current' && race !== Overlap.none;
  return isCycle || locks === Overlap.weak || areLocksCopied ? 'pass' : 'locked';
}

/** True if one of the two statements does not wait for locks, as in a queue. Its holder gets stand-ins very soon. */
export const isOfQueue = ({ locks, wanted, held }: Conflict): boolean =>
  locks !== Overlap.weak && (wanted.some(neverWaits) || held.some(neverWaits));

/** True if the holder has had its time to end without stand-ins. */
function isDue(conflict: Conflict, { claim, times }: Holder, circumstances: Circumstances): boolean {
  const { now, slice, patience, isUrgent } = circumstances;
  const { locks, keys, since } = conflict;
  const idle = now - times.active;
  if (isOfQueue(conflict)) {
    // Many workers take longer to finish, and so do their stand-ins.
    const workers = isUrgent ? 1 : circumstances.holders;
    return idle >= workers * PAUSE * slice || now - since >= patience * Math.min(workers / HASTE, 1);
  }
  // Stand-ins will hardly end such a wait, and would slow a cluster that is merely busy.
  if (locks === Overlap.certain && !isUrgent)
    return (claim.wanted === undefined && idle >= patience) || now - since >= ENDURANCE * patience;
  const isHasty = (locks === Overlap.possible && keys === Overlap.none) || claim.isLong || isUrgent;
  return idle >= (isHasty ? patience / HASTE : patience) || now - since >= patience;
}

/** How long a request waits for a running statement, which may yet take locks that its stand-ins lack. */
function patienceWithStatement(race: Overlap, { wanted }: Conflict, circumstances: Circumstances): number {
  const { patience, isUrgent, isBlocked } = circumstances;
  const queues = !wanted.every(neverWaits);
  if (race === Overlap.none || (isBlocked && !queues)) return -Infinity;
  if (race === Overlap.weak) return isUrgent ? patience / HASTE : patience;
  return race === Overlap.certain && queues ? Infinity : ENDURANCE * patience;
}
