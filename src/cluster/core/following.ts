import { NO_LEADER } from '../../commit/core/reports.ts';
import type { LogIndex } from '../../runtime/ids.ts';
import type { Membership } from './membership.ts';
import type { NodeContext } from './node-context.ts';
import type { FollowerSettings, ReadIndexAnswer } from './types.ts';

/** A log index that belongs to a time of the monotonic clock. */
interface Mark {
  readonly at: number;
  index: LogIndex;
}

/** The entries that arrive within this many milliseconds share a mark. */
const RESOLUTION = 10;

/**
 * Measures how old a follower's data is (docs/internals/followers.md). Only this node's monotonic clock is used, so
 * neither clock skew nor messages that waited in a buffer can make old data appear current.
 */
export class Following {
  readonly #node: NodeContext;
  readonly #settings: FollowerSettings;
  readonly #membership: Pick<Membership, 'hasLeader' | 'isRecovering' | 'whyNotFollowing'>;
  /** When the entries that are not committed yet have arrived, oldest first. */
  readonly #arrivals: Mark[] = [];
  /** The read indexes that are not committed yet, with the times at which they were requested. */
  readonly #answers: Mark[] = [];
  /** The server has all commits that were decided before this time. */
  #completeAt = -Infinity;
  /** The answers to requests before this time are ignored. */
  #resetAt = -Infinity;
  #askedAt = -Infinity;
  #unansweredSince: number | undefined;

  constructor(
    node: NodeContext,
    settings: FollowerSettings,
    membership: Pick<Membership, 'hasLeader' | 'isRecovering' | 'whyNotFollowing'>,
  ) {
    this.#node = node;
    this.#settings = settings;
    this.#membership = membership;
  }

  /** The monotonic time until which the data is at most `follower.max_lag` old, even if no other commit follows. */
  get currentUntil(): number {
    return this.#membership.whyNotFollowing === undefined ? this.#completeAt + this.#settings.maxLag : -Infinity;
  }

  /** Whether a replay has waited so long that the readers in its way are canceled. */
  get isReplayOverdue(): boolean {
    const oldest = this.#arrivals.at(0);
    return oldest !== undefined && this.#node.instant - oldest.at >= this.#settings.maxReplayDelay;
  }

  /**
   * Returns the milliseconds for which this node has lacked a commit, or has been unable to tell. Undefined until it
   * has caught up once.
   */
  lagAt(now: number): number | undefined {
    if (this.#completeAt === -Infinity) return undefined;
    const times = [this.#arrivals.at(0)?.at, this.#answers.at(0)?.at, this.#unansweredSince];
    return now - Math.min(...times.map((time) => time ?? now), now);
  }

  /** Returns the reason why this node refuses reads, if it does. */
  problemAt(now: number): string | undefined {
    if (now < this.currentUntil) return undefined;
    const { whyNotFollowing, hasLeader } = this.#membership;
    if (whyNotFollowing !== undefined) return whyNotFollowing;
    if (!hasLeader) return NO_LEADER;
    return this.#completeAt === -Infinity ? 'it is catching up with the cluster' : 'its lag exceeds follower.max_lag';
  }

  onEntry(index: LogIndex): void {
    const { instant } = this.#node;
    const last = this.#arrivals.at(-1);
    if (last !== undefined && instant - last.at < RESOLUTION) last.index = index;
    else this.#arrivals.push({ at: instant, index });
  }

  onAnswer({ askedAt, index }: ReadIndexAnswer): void {
    if (askedAt <= Math.max(this.#resetAt, this.#completeAt, this.#answers.at(-1)?.at ?? -Infinity)) return;
    this.#answers.push({ at: askedAt, index });
    this.#unansweredSince = askedAt < this.#askedAt ? this.#askedAt : undefined;
  }

  /** Forgets how old the data is, because the clock may have stopped, or the server may have changed. */
  reset(): void {
    this.#completeAt = -Infinity;
    this.#resetAt = this.#node.instant;
    this.#askedAt = -Infinity;
    this.#answers.length = 0;
  }

  /** Called after each event. */
  advance(): void {
    if (this.#membership.isRecovering) return this.reset();
    const { committed } = this.#node.log.queue;
    takeCommitted(this.#arrivals, committed);
    this.#completeAt = takeCommitted(this.#answers, committed)?.at ?? this.#completeAt;
  }

  tick(): void {
    const { instant, settings } = this.#node;
    if (this.#membership.isRecovering || instant - this.#askedAt < settings.resendAfter) return;
    this.#unansweredSince ??= instant;
    if (!this.#membership.hasLeader) return;
    this.#askedAt = instant;
    this.#node.emit({ type: 'read-index', askedAt: instant });
  }
}

/** Removes the first marks, up to `committed`, and returns the last of them. */
function takeCommitted(marks: Mark[], committed: LogIndex): Mark | undefined {
  const count = marks.findIndex(({ index }) => index > committed);
  return count === 0 ? undefined : marks.splice(0, count === -1 ? marks.length : count).at(-1);
}
