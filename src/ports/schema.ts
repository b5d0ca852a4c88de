import type { PgError } from '../runtime/errors.ts';
import type { Gid, NodeId } from '../runtime/ids.ts';
import type { JobStatement } from '../sql/jobs/jobs.ts';
import type { NamedSequence } from '../sql/scopes/sequences.ts';

/** A schema statement, with the context that other nodes need to replay it. */
export interface AnnouncedDdl {
  /** One statement, as the client wrote it. */
  readonly statement: string;
  /** The session's current_user. `sessionRole` is its session_user. */
  readonly role: string;
  readonly sessionRole: string;
  /** The settings that can change what the statement means, by name. */
  readonly settings: Readonly<Record<string, string>>;
  /** The custom settings that the statement's expressions read. */
  readonly custom?: Readonly<Record<string, string>> | undefined;
}

/** A client's wait for a job, which is a statement that every node runs separately. */
export interface JobWait {
  /** Undefined until the job has ended on all nodes. */
  readonly result: { readonly error: PgError | undefined } | undefined;
  /** Returns the notices that the local server has sent since the previous call. */
  takeNotices(): readonly PgError[];
  /** Cancels the job. Every node undoes as much of it as possible. */
  cancel(): void;
}

export interface ClusterJobs {
  /** Submits a job. `wake` is called when there is a result or a notice. */
  submit(database: string, job: JobStatement, as: AnnouncedDdl, wake: () => void): JobWait;
}

/** Allocates sequence values to this node (upgrade/postgres/sequence-blocks/blocks.sql). */
export interface Sequences {
  /** All data nodes. */
  readonly nodes: readonly NodeId[];
  /** Whether a node has a version before SINCE_0_11, so that new sequences need blocks. */
  readonly isMixed: boolean;
  /**
   * Builds the logical message that reports a transaction's sequence allocations to the other nodes. `allocations`
   * comes from multimaster.claim_values().
   */
  allocationMessage(gid: Gid, allocations: string): string;
  /**
   * Allocates to this node the values that it has already drawn from a sequence. Runs in a separate transaction, and
   * returns false on failure. `wasSet` is true if setval() has moved the sequence. Unless `isCommitted`, values that
   * violate a strict order are refused.
   */
  allocateUsed(database: string, relation: number, wasSet: boolean, isCommitted?: boolean): Promise<boolean>;
  /** Allocates more values for the sequence whose OID is `relation`. Never rejects. */
  extend(database: string, relation: number): Promise<boolean>;
  /**
   * Checks a table's sequences after a duplicate key error, and allocates new values if needed. Returns whether any of
   * the sequences had run into another node's values.
   */
  extendAfterDuplicate(database: string, schema: string, table: string): Promise<boolean>;
}

/** What a statement needs before it runs; see the type `Need` in features/sequences/core/types.ts. */
export interface SequenceNeed {
  readonly sequences: readonly NamedSequence[];
  readonly takesAny: boolean;
  readonly readsAny: boolean;
  readonly isExact: boolean;
  readonly isBulk: boolean;
}

/** A sequence that a committing transaction may have used; see catalog/sequence-uses.ts. */
export interface SequenceUse {
  readonly oid: number;
  readonly file: number;
  readonly position: string;
  readonly wasSet: boolean;
}

export interface SequenceCommit {
  readonly uses: readonly SequenceUse[];
  /** The OIDs of the existing sequences that the transaction has altered or restarted. */
  readonly altered: readonly number[];
  readonly hasRead: boolean;
  /** When the transaction began, and when its session last had no cached values, by performance.now(). */
  readonly since: number;
  readonly cachedSince: number;
}

export interface SequenceGrant {
  /** Set if the node's membership has ended during the wait, so that it has no turn. */
  readonly isVoid?: boolean;
  /** The name of a sequence because of which the statement or the commit must fail. */
  readonly refused?: string | undefined;
}

export interface SequenceWait {
  /** A promise never rejects. */
  readonly granted: SequenceGrant | Promise<SequenceGrant>;
  /**
   * Must be called when the statement has ended, or nobody waits any longer. It may be called again. `uses` has the
   * positions that the probe has found since the statement ended.
   */
  readonly end: (uses?: readonly SequenceUse[]) => void;
}

/** Moves sequences to this node before a statement uses them, so that values increase over time across nodes. */
export interface SequenceMover {
  beginTurn(database: string, need: SequenceNeed): SequenceWait;
  /** Finds out whether a transaction's values are unique, and reserves them. */
  check(database: string, commit: SequenceCommit): SequenceWait;
  /** Called when a transaction has changed the keys or reservations of the named sequences, or of any. */
  changed(database: string, names?: readonly string[]): void;
  /** Reports a commit with values of a block that are out of order. Returns a sequence whose order is strict. */
  reportUnordered(database: string, sequences: readonly NamedSequence[]): Promise<string | undefined>;
}

/**
 * The result of multimaster.shared_objects() from a separate connection, with a signature (`seal`) that lets the server
 * verify it.
 */
export interface SharedObjects {
  readonly objects: string;
  readonly seal: string;
}

/** Passes the session's statements to a procedure that waits at a gate (catalog/sql/transactions/gate.sql). */
export interface Mailbox {
  readonly number: number;
  /**
   * Passes one statement to the procedure. The procedure requests each statement with a notice, and `token` is the
   * identifier from that notice.
   */
  post(token: string, statement: string): Promise<void>;
  close(): void;
}

/** The services that a session needs for schema statements and other changes that logical decoding does not show. */
export interface DdlAnnouncer {
  /** Returns the content of the logical message that marks the end of an unprepared transaction for the decoder. */
  readonly unpreparedMessage?: (xid: bigint, gid: Gid) => string;
  readonly mailbox?: (database: string) => Mailbox;
  /** Returns the committed state of roles and other server-wide objects. */
  readonly sharedObjects?: (database: string) => Promise<SharedObjects>;
  /** Undefined if the proxy does not manage sequences. */
  readonly sequences?: Sequences;
  readonly sequenceMover?: SequenceMover;
  readonly jobs?: ClusterJobs;
  /** Whether the database has the functions with which the proxy creates temporary tables. */
  readonly temporaryTables?: boolean;
  /**
   * Prepares a schema statement for replication. `ordinal` orders the statement within its transaction. Returns:
   *
   * - `message`: the content of the logical message to write to the WAL before the statement runs.
   * - `token`: the value for the setting multimaster.ddl, by which the event triggers recognize the statement.
   */
  announce(gid: Gid, ordinal: number, ddl: AnnouncedDdl): { readonly message: Buffer | string; readonly token: string };
}
