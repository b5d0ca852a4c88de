import type { ClientName } from '../commit/core/types.ts';
import type { PgError } from '../runtime/errors.ts';
import type { Gid, LogIndex } from '../runtime/ids.ts';
import type { CommitLevel } from './commit-level.ts';

/** A row of pg_prepared_xacts. `gid` is the cluster's name for it, `time` in wall-clock milliseconds. */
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
 * The transactions that clients have prepared, through whichever node (docs/reference/two-phase.md). No promise
 * rejects.
 */
export interface TwoPhase {
  /** Why none can be prepared yet. */
  refusal(): PgError | undefined;
  /** As far as this node has read the log. */
  known(): readonly PreparedXact[];
  /** Brings `known` up to the moment of the call, or answers why it can't. */
  refresh(): Promise<PgError | undefined>;
  /** Answers the log entry that has ended the transaction. */
  finish(request: Finish): Promise<LogIndex | PgError>;
}
