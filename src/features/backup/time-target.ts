import { REORDER_WINDOW } from './recovery-plan.ts';
import type { WalEntry, WalEvent } from './wal-events.ts';

/** Milliseconds by which two correct clocks may differ. */
const MAX_SKEW = 1000;
/** The longest plausible delay between a log entry's timestamp and its commit on a busy node, in milliseconds. */
const MAX_DELAY = 10_000;

type DatedEvent = Extract<WalEvent, { readonly time: Date }>;

/**
 * Whether a log entry's timestamp, set by a proxy, is later than its commit time, set by PostgreSQL. An entry cannot be
 * committed before it exists, so one of the two clocks was then wrong.
 */
export const isPostdated = ({ time, committedAt }: WalEntry): boolean =>
  time.getTime() > committedAt.getTime() + MAX_SKEW;

const clocksAgree = (entry: WalEntry): boolean =>
  !isPostdated(entry) && entry.committedAt.getTime() <= entry.time.getTime() + MAX_DELAY;

/**
 * Returns the event's time, for comparison with --to-time. For a log entry, this is normally the timestamp that the
 * proxy gave it. If that timestamp disagrees with PostgreSQL's commit time, the commit time is used.
 */
const timeOf = (event: DatedEvent): number =>
  (event.kind === 'point' || clocksAgree(event) ? event.time : event.committedAt).getTime();

export function describeTime(event: DatedEvent): string {
  const dated = `entry ${event.index} is dated ${event.time.toISOString()}`;
  if (event.kind === 'point') return `the restore point at ${dated}`;
  return clocksAgree(event) ? dated : `${dated} (committed on the backup's node at ${event.committedAt.toISOString()})`;
}

/**
 * Returns the log index at which a restore to `time` ends: the index just before the first entry dated after `time`.
 * Throws if inconsistent clocks make that index ambiguous. The scan continues to the end of the WAL, because a clock
 * may have been set back, so that `time` occurs twice.
 */
export function indexAtTime(events: Iterable<WalEvent>, time: Date): number {
  let lastKept: WalEntry | undefined;
  let newestKept: WalEntry | undefined;
  let firstDropped: WalEntry | undefined;
  let oldestDropped: DatedEvent | undefined;
  let lastDatedBefore: WalEntry | undefined;
  let highest = 0;
  let isCovered = false;
  for (const event of inLogOrder(events)) {
    const isLater = timeOf(event) > time.getTime();
    // Any event after `time` proves that the WAL covers `time`. The event need not be a commit; a restore point counts
    // too.
    isCovered ||= isLater;
    highest = event.index;
    if (event.kind === 'entry' && event.time <= time) lastDatedBefore = event;
    if (event.kind === 'entry' && isLater) firstDropped ??= event;
    if (firstDropped !== undefined) {
      if (oldestDropped === undefined || timeOf(event) < timeOf(oldestDropped)) oldestDropped = event;
    } else if (event.kind === 'entry') {
      lastKept = event;
      if (newestKept === undefined || timeOf(event) > timeOf(newestKept)) newestKept = event;
    }
  }
  const doubts = [
    ...reversal(newestKept, lastKept),
    ...(lastKept !== undefined && lastKept.time > time ? [lastKept] : []),
    ...(firstDropped !== undefined && firstDropped.time <= time ? [firstDropped] : []),
    ...reversal(firstDropped, oldestDropped),
  ];
  if (doubts.length > 0)
    throw ambiguous(time, [...doubts, ...(lastDatedBefore === undefined ? [] : [lastDatedBefore])]);
  if (!isCovered)
    throw new Error(`the WAL has nothing later than ${time.toISOString()}: omit --to-time to restore all of it`);
  return firstDropped === undefined ? highest : firstDropped.index - 1;
}

const serverTime = (event: DatedEvent): number => (event.kind === 'point' ? event.time : event.committedAt).getTime();

/** Returns both events if the server's clock runs backward from the first to the second. */
const reversal = (first: DatedEvent | undefined, second: DatedEvent | undefined): DatedEvent[] =>
  first !== undefined && second !== undefined && serverTime(first) > serverTime(second) + MAX_SKEW
    ? [first, second]
    : [];

function ambiguous(time: Date, events: readonly DatedEvent[]): Error {
  return new Error(
    [
      `--to-time ${time.toISOString()} is ambiguous, because a clock was wrong or the backup's node was behind:`,
      ...[...new Set(events)].sort(byIndex).map((event) => `  ${describeTime(event)}`),
      'Use --to-point or --to-index instead. With --dry-run, they show the time of an entry.',
    ].join('\n'),
  );
}

const byIndex = (a: DatedEvent, b: DatedEvent): number => a.index - b.index;

function* inLogOrder(events: Iterable<WalEvent>): Generator<DatedEvent> {
  const pending: DatedEvent[] = [];
  for (const event of events) {
    if (event.kind === 'entry' || event.kind === 'point') pending.push(event);
    if (pending.length === 2 * REORDER_WINDOW) yield* pending.sort(byIndex).splice(0, REORDER_WINDOW);
  }
  yield* pending.sort(byIndex);
}
