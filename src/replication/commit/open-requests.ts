import type { CommitProgress } from '../../commit/core/commit-progress.ts';
import type { DueCommit } from '../../commit/core/commit-queue.ts';
import type { Gid, LogIndex } from '../../runtime/ids.ts';
import type { RecordSource } from '../apply/pieces.ts';

export interface Replay {
  readonly database: string;
  readonly source: RecordSource;
  /** When the replay was requested, in monotonic milliseconds. */
  readonly since: number;
  /** True if the core has cancelled the replay and is waiting for the report that it has ended. */
  isCancelled: boolean;
}

/**
 * The commits, replays and rollbacks that the core has requested and whose results it has not yet received. After a
 * lost connection, each must be checked against PostgreSQL or repeated.
 */
export class OpenRequests {
  readonly commits = new Map<LogIndex, DueCommit>();
  readonly replays = new Map<Gid, Replay>();
  /** The database of each transaction that is to be rolled back. */
  readonly rollbacks = new Map<Gid, string>();

  hasAnyIn(key: string): boolean {
    const databases = [...this.commits.values(), ...this.replays.values()].map(({ database }) => database);
    return [...databases, ...this.rollbacks.values()].includes(key);
  }

  /** Discards all requests, for use when the core no longer expects their results. */
  clear(): void {
    this.commits.clear();
    this.replays.clear();
    this.rollbacks.clear();
  }
}

/** The commit progress and the prepared transactions, as read from PostgreSQL. */
export interface ServerCommitState {
  readonly progress: CommitProgress;
  readonly prepared: ReadonlyMap<Gid, string>;
}

/**
 * Takes a log entry whose commit may have been interrupted. Returns a copy in which `names` lists only the transactions
 * that still have to be committed.
 *
 * The entry counts as fully committed only if a replication origin has recorded it. It is not enough that its
 * transactions are no longer prepared. Returns undefined if the entry is neither committed nor prepared, which must not
 * happen.
 */
export function remainder(entry: DueCommit, { progress, prepared }: ServerCommitState): DueCommit | undefined {
  if (progress.has(entry.index)) return { ...entry, names: [] };
  const names = entry.names.filter((name) => prepared.has(name));
  // Committing the entry's last transaction records the entry in `progress`. It is not recorded there, so that
  // transaction must still be prepared.
  return names.at(-1) === entry.names.at(-1) ? { ...entry, names } : undefined;
}
