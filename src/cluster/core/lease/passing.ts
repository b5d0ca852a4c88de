import { LEASE_TIMES, type LeaseSettings } from '../../../commit/core/lease-times.ts';
import { Overlap, overlap, overlapOfAll, type Scope } from '../../../sql/core/scopes.ts';
import { stageOf, type Claim, type ClaimTimes } from './claim.ts';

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

/** What a request does about one holder, in the usual order. */
export type Verdict =
  /** It waits, because the holder may still end soon. */
  | 'early'
  /** The holder must report its running statements. */
  | 'recall'
  /** It waits for such a statement, or for a pause of the holder. */
  | 'wait'
  /** The holder must get stand-ins. */
  | 'share'
  /** It waits for the holder's end, as it would on one server as far as can be known. */
  | 'locked'
  /** It may be granted, and PostgreSQL decides whether the statement waits. */
  | 'pass';

export const neverWaits = ({ policy }: Scope): boolean => policy !== undefined;

/** Decides whether a request may be granted despite a holder, or which step comes first. */
export function verdictOn(conflict: Conflict, holder: Holder, circumstances: Circumstances): Verdict {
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
  if ((stage === 'exclusive' || stage === 'reported') && !isCycle && !isDue(conflict, holder, circumstances))
    return 'early';
  if (running === undefined) return 'recall';
  // If both statements waited for one stand-in, both would get its row.
  const race = overlapOfAll(wanted, running);
  if (!isCycle && idle < patienceWithStatement(race, conflict, circumstances)) return 'wait';
  if (stage === 'reported')
    return isCycle || now - holder.changedAt >= LEASE_TIMES.clientPause(circumstances) ? 'share' : 'wait';

  if (awaitsKey) return 'locked';
  const areLocksCopied = stage === 'shared' && race !== Overlap.none;
  return isCycle || locks === Overlap.weak || areLocksCopied ? 'pass' : 'locked';
}

/** True if one of the two statements does not wait for locks, as in a queue. Its holder gets stand-ins very soon. */
export const isOfQueue = ({ locks, wanted, held }: Conflict): boolean =>
  locks !== Overlap.weak && (wanted.some(neverWaits) || held.some(neverWaits));

/** True if the holder has had its time to end without stand-ins. */
function isDue(conflict: Conflict, { claim, times }: Holder, circumstances: Circumstances): boolean {
  const { now, patience, isUrgent } = circumstances;
  const { locks, keys, since } = conflict;
  const idle = now - times.active;
  if (isOfQueue(conflict)) {
    // Many workers take longer to finish, and so do their stand-ins.
    const workers = isUrgent ? 1 : circumstances.holders;
    return (
      idle >= workers * LEASE_TIMES.clientPause(circumstances) ||
      now - since >= LEASE_TIMES.queuePatience(circumstances, workers)
    );
  }
  // Stand-ins will hardly end such a wait, and would slow a cluster that is merely busy.
  if (locks === Overlap.certain && !isUrgent)
    return (claim.wanted === undefined && idle >= patience) || now - since >= LEASE_TIMES.longPatience(circumstances);
  const isHasty = (locks === Overlap.possible && keys === Overlap.none) || claim.isLong || isUrgent;
  return idle >= (isHasty ? LEASE_TIMES.shortPatience(circumstances) : patience) || now - since >= patience;
}

/** How long a request waits for a running statement, which may yet take locks that its stand-ins lack. */
function patienceWithStatement(race: Overlap, { wanted }: Conflict, circumstances: Circumstances): number {
  const { patience, isUrgent, isBlocked } = circumstances;
  const queues = !wanted.every(neverWaits);
  if (race === Overlap.none || (isBlocked && !queues)) return -Infinity;
  if (race === Overlap.weak) return isUrgent ? LEASE_TIMES.shortPatience(circumstances) : patience;
  return race === Overlap.certain && queues ? Infinity : LEASE_TIMES.longPatience(circumstances);
}
