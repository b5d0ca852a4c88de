import type { PgError } from '../runtime/errors.ts';
import type { Gid, NodeId } from '../runtime/ids.ts';
import type { JobStatement } from '../sql/jobs.ts';

/** A schema statement as the other nodes need it. */
export interface AnnouncedDdl {
  /** One statement, as the client wrote it. */
  readonly statement: string;
  /** current_user and session_user. */
  readonly role: string;
  readonly sessionRole: string;
  /** The settings that can change what the statement means, by name. */
  readonly settings: Readonly<Record<string, string>>;
}

/** A statement that every node runs for itself, which the client waits for. */
export interface JobWait {
  /** Undefined until all have done it. */
  readonly result: { readonly error: PgError | undefined } | undefined;
  /** What this node's PostgreSQL has said since it was last asked. */
  takeNotices(): readonly PgError[];
  /** The client wants it no more: what can be taken back is taken back, on every node. */
  cancel(): void;
}

export interface ClusterJobs {
  /** `wake` is called when there is a result or a notice. */
  order(database: string, job: JobStatement, as: AnnouncedDdl, wake: () => void): JobWait;
}

/** What becomes of the values that sequences hand out on this node (catalog/sql/sequences/blocks.sql). */
export interface Sequences {
  /** All nodes understand it: new sequences are handed out in blocks. */
  inBlocks(): boolean;
  /** All that hold data. */
  readonly nodes: readonly NodeId[];
  /**
   * The content of the transactional logical message that tells the other nodes what multimaster.claim_values() has
   * answered.
   */
  carry(gid: Gid, claims: string): string;
  /**
   * Claims what this node has handed out of a sequence, in a transaction of its own. Returns false if it cannot.
   * `wasSet` is true if setval() has moved the sequence.
   */
  claim(database: string, relation: number, wasSet: boolean): Promise<boolean>;
  /** Gets new values for a sequence, by its object id. Never rejects. */
  extend(database: string, relation: number): Promise<boolean>;
  /**
   * The same for those of a table that has had a duplicate key. Answers whether one of them had run into another node's
   * values.
   */
  suspect(database: string, schema: string, table: string): Promise<boolean>;
}

/** Moves sequences to this node before it takes their values, so that these are in time order. */
export interface SequenceFronts {
  /** Changes whenever a target that was fetched may have to be fetched again. */
  readonly edition: number;
  /** A target is the name of a table or sequence, as a statement has it. Ends soon, and never rejects. */
  fetch(database: string, targets: readonly string[]): Promise<void>;
}

/**
 * What multimaster.shared_objects() answers over another connection, and the seal by which the server knows it again.
 */
export interface SharedObjects {
  readonly objects: string;
  readonly seal: string;
}

/** Where a procedure that waits at a gate finds the session's statements (catalog/sql/transactions/gate.sql). */
export interface Mailbox {
  readonly number: number;
  /** `token`: what the procedure has named when it asked. */
  post(token: string, statement: string): Promise<void>;
  close(): void;
}

export interface DdlAnnouncer {
  /** The content of the logical message by which the decoder knows that a held transaction has written all. */
  readonly held?: (xid: bigint, gid: Gid) => string;
  readonly mailbox?: (database: string) => Mailbox;
  /** Roles and other objects of the whole server as they are committed. */
  readonly sharedObjects?: (database: string) => Promise<SharedObjects>;
  /** Undefined where sequences are nobody's concern. */
  readonly sequences?: Sequences;
  readonly fronts?: SequenceFronts;
  readonly jobs?: ClusterJobs;
  /** The database has what they are made with. */
  readonly temporaryTables?: boolean;
  /**
   * The content of the transactional logical message that goes before the statement, and the value of multimaster.ddl
   * that lets the statement through the event triggers. `ordinal` counts the schema statements of the transaction from
   * 0.
   */
  announce(gid: Gid, ordinal: number, ddl: AnnouncedDdl): { readonly message: Buffer | string; readonly token: string };
}
