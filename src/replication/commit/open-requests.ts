import type { CommitProgress } from '../../commit/core/commit-progress.ts';
import type { DueCommit } from '../../commit/core/commit-queue.ts';
import type { Gid, LogIndex } from '../../runtime/ids.ts';
import type { RecordSource } from '../apply/pieces.ts';

export interface Replay {
  readonly database: string;
  readonly source: RecordSource;
  /** In monotonic milliseconds. */
  readonly since: number;
  /** The core does not want it any more, and waits to be told that it has ended. */
  isCancelled: boolean;
}

/**
 * What the core has asked of PostgreSQL, and was not told the end of: when connections are lost, it has to be found out
 * or done again.
 */
export class OpenRequests {
  readonly commits = new Map<LogIndex, DueCommit>();
  readonly replays = new Map<Gid, Replay>();
  /** With their databases. */
  readonly rollbacks = new Map<Gid, string>();

  areIn(key: string): boolean {
    const databases = [...this.commits.values(), ...this.replays.values()].map(({ database }) => database);
    return [...databases, ...this.rollbacks.values()].includes(key);
  }

  /** The core knows no longer of any. */
  clear(): void {
    this.commits.clear();
    this.replays.clear();
    this.rollbacks.clear();
  }
}

/** What PostgreSQL says of commits and of prepared transactions. */
export interface Found {
  readonly progress: CommitProgress;
  readonly prepared: ReadonlyMap<Gid, string>;
}

/**
 * What is left to be committed of an entry whose COMMIT PREPARED may have been sent: without names where all of it is
 * committed. The position of the committer's origin says so, never the absence of a prepared transaction. Undefined if
 * PostgreSQL has neither, which must not be.
 */
export function remainder(entry: DueCommit, { progress, prepared }: Found): DueCommit | undefined {
  if (progress.has(entry.index)) return { ...entry, names: [] };
  const names = entry.names.filter((name) => prepared.has(name));
  // The last one moves the origin on: it is committed when all others are.
  return names.at(-1) === entry.names.at(-1) ? { ...entry, names } : undefined;
}
