import type { BackupDescription } from '../../features/backup/description.ts';
import { isPostdated } from '../../features/backup/time-target.ts';
import type { WalEvent, WalStatement } from '../../features/backup/wal-events.ts';
import type { Print } from '../progress.ts';

/** The maximum number of characters to print of each statement. */
const WIDTH = 160;

/** Prints the log entries that help to choose a recovery target: restore points and schema statements. */
export function listEvents(backup: BackupDescription, events: Iterable<WalEvent>, print: Print): void {
  const line = (index: number, time: Date, what: string): void =>
    print(
      `${String(index).padStart(10)}  ${time.toISOString()}  ${what.replaceAll(/[\s\p{Cc}]+/gu, ' ').slice(0, WIDTH)}`,
    );
  line(backup.entries.after, new Date(backup.takenAt), `end of the backup of node ${backup.node}`);
  let last: { readonly index: number; readonly time: Date } | undefined;
  let hasUnverified = false;
  for (const event of events) {
    if (event.kind === 'point') line(event.index, event.time, `restore point ${event.name}`);
    if (event.kind !== 'entry') continue;
    // With a wrong clock, an entry's timestamp can be later than its commit time. Print the commit time then. To undo a
    // statement, the operator chooses a --to-time just before the printed time. If that time were too late, the restore
    // would include the statement.
    const time = isPostdated(event) ? event.committedAt : event.time;
    for (const statement of event.statements)
      for (const text of shown(statement)) {
        line(event.index, time, statement.isVerified ? text : `(unverified) ${text}`);
        hasUnverified ||= !statement.isVerified;
      }
    if (event.index > (last?.index ?? 0)) last = { index: event.index, time };
  }
  if (last !== undefined) line(last.index, last.time, 'last commit in the WAL');
  if (hasUnverified)
    print(
      '(unverified): not signed with a cluster.secret that this node has had. A restore does not need that secret.',
    );
  print(`Statements that ran inside functions or DO blocks on node ${backup.node} are not listed.`);
}

/**
 * Returns the text to list for a schema statement, or nothing if the proxy generated the statement. The exception is
 * the proxy's call that queues a job: for it, the client's original statement is listed, such as DROP DATABASE.
 */
function shown({ own, statement }: WalStatement): string[] {
  if (own !== true) return [statement];
  if (!statement.includes('multimaster.order_job(')) return [];
  return [/"statement":"(.*)","role":/.exec(statement)?.[1] ?? statement];
}
