import { lsn, type Lsn } from '../../runtime/ids.ts';
import type { BackupDescription } from './description.ts';
import type { WalCommit, WalEntry, WalEvent } from './wal-events.ts';

/** How to recover a backup so that its data has exactly the commits up to and including the log index `index`. */
export interface RecoveryPlan {
  readonly index: number;
  /** The recovery_target_lsn. Recovery stops after the first WAL record that begins at or after this LSN. */
  readonly target: Lsn;
  /** The gids to commit after recovery: they belong to entries up to `index`, but are still prepared at `target`. */
  readonly toCommit: readonly string[];
  /** The last entry that is restored, or undefined if it was committed before the backup began. */
  readonly lastEntry: WalEntry | undefined;
}

/**
 * With `commit.order: relaxed`, commits can reach the WAL out of log order. The log indexes of two such swapped commits
 * differ by less than this number (docs/internals/commit-order.md).
 */
export const REORDER_WINDOW = 128;

/**
 * Plans a recovery up to the log index `wanted`, or to the end of the WAL if `wanted` is undefined. Throws if the
 * backup and the WAL cannot produce that state.
 */
export function planRecovery(
  events: Iterable<WalEvent>,
  { before, after }: BackupDescription['entries'],
  wanted: number | undefined,
): RecoveryPlan {
  const last = wanted ?? Infinity;
  const recent: WalCommit[] = [];
  const stops: Lsn[] = [];
  let reached = before;
  let lastEntry: WalEntry | undefined;
  let consistent: Lsn | undefined;
  for (const event of events) {
    if (event.kind === 'consistent') consistent = event.previous;
    else if (event.kind === 'end') {
      stops.push(lsn(event.previous + 1n));
      if (wanted !== undefined) stops.push(...event.unfinished.map(({ previous }) => previous));
    } else reached = Math.max(reached, event.index);
    if (event.kind !== 'entry') continue;
    if (event.index <= last && event.index > (lastEntry?.index ?? 0)) lastEntry = event;
    if (event.index > last) stops.push(...event.commits.map(({ previous }) => previous));
    else if (event.index > last - REORDER_WINDOW) recent.push(...event.commits);
    if (event.index > last + REORDER_WINDOW) break;
  }
  if (wanted !== undefined && reached < wanted)
    throw new Error(
      `the WAL ends at entry ${reached}, before entry ${wanted}: --wal must name an archive that reaches further`,
    );
  const target = stops.reduce((a, b) => (a < b ? a : b));
  if (wanted === undefined && consistent === undefined) throw new Error('the backup lacks the end of its own WAL');
  if (last < before || consistent === undefined || target <= consistent)
    throw new Error(`the backup contains commits after entry ${last}: use an older backup, or an entry after ${after}`);
  const overtaken = recent.filter(({ previous }) => previous >= target);
  if (overtaken.some(({ isUnprepared }) => isUnprepared === true))
    throw new Error(
      `this node committed a later entry before an unprepared transaction up to entry ${last}: choose another entry`,
    );
  const toCommit = overtaken.map(({ gid }) => gid);
  return { index: wanted ?? reached, target, toCommit, lastEntry };
}

/** Returns the log index of a restore point. If several have this name, the first is used, as in PostgreSQL. */
export function indexOfPoint(events: Iterable<WalEvent>, name: string): number {
  for (const event of events) if (event.kind === 'point' && event.name === name) return event.index;
  throw new Error(`the WAL after this backup has no restore point "${name}": --list shows the restore points`);
}
