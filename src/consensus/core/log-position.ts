import type { LogIndex } from '../../runtime/ids.ts';

/** The last entry of a log. */
export interface LogEnd {
  readonly lastTerm: number;
  readonly lastIndex: LogIndex;
}

/** A voter's current term, and the end of its log. */
export interface LogPosition extends LogEnd {
  readonly term: number;
}

/** Whether `log` is at least as up to date as `other` (Raft thesis, section 3.6.1). */
export const reaches = (log: LogEnd, other: LogEnd): boolean =>
  log.lastTerm > other.lastTerm || (log.lastTerm === other.lastTerm && log.lastIndex >= other.lastIndex);

/** Returns the highest term and the most up-to-date end. */
export function furthest(one: LogPosition, other: LogPosition): LogPosition {
  const { lastTerm, lastIndex } = reaches(one, other) ? one : other;
  return { term: Math.max(one.term, other.term), lastTerm, lastIndex };
}
