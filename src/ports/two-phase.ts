import type { ClientName } from '../commit/core/types.ts';
import type { PgError } from '../runtime/errors.ts';
import type { Gid, LogIndex } from '../runtime/ids.ts';
import type { CommitLevel } from './commit-level.ts';

/**
 * A row of pg_prepared_xacts. `gid` is the cluster's identifier, not the client's. `time` is in wall-clock
 * milliseconds.
 */
export interface PreparedXact extends ClientName {
  readonly gid: Gid;
  readonly time: number;
  readonly database: string;
}

/** COMMIT PREPARED or ROLLBACK PREPARED, and the session that runs it. */
export interface Finish {
  readonly name: string;
  readonly commit: boolean;
  readonly database: string;
  readonly role: string;
  readonly isSuperuser: boolean;
  readonly level: CommitLevel;
}

/**
 * Lists and finishes the transactions that clients have prepared on any node (docs/reference/two-phase.md). No promise
 * rejects.
 */
export interface TwoPhase {
  /** Returns the client-prepared transactions according to the log entries that this node has read. */
  known(): readonly PreparedXact[];
  /** Waits until `known` reflects all entries that were decided before the call. Returns an error if that fails. */
  refresh(): Promise<PgError | undefined>;
  /** Commits or rolls back a transaction. Returns the index of the log entry that ended it, or the client's error. */
  finish(request: Finish): Promise<LogIndex | PgError>;
}
