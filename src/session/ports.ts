import type { PgError } from '../runtime/errors.ts';
import type { ClientName } from '../commit/core/types.ts';
import type { Turn } from '../commit/turns.ts';
import type { Gid, LogIndex, Lsn, NodeId } from '../runtime/ids.ts';
import type { JobStatement } from '../sql/jobs.ts';

/**
 * What a session needs from the rest of the program. The composition root implements these over the commit core, the
 * simulator and the session's own tests over stand-ins.
 */

/** The end of one coordinated transaction, as its client must be told. */
export type CommitOutcome =
  | { readonly type: 'committed'; readonly index: LogIndex }
  /** Rolled back on every node; the error is ready to be sent. */
  | { readonly type: 'aborted'; readonly error: PgError }
  /** The decision could not be learned; the error is 08007 with the gid in DETAIL. */
  | { readonly type: 'unknown'; readonly error: PgError };

/** `on`: decided, prepared everywhere, committed here. `remote_apply`: committed on every member. */
export type CommitLevel = 'on' | 'remote_apply';

/** A client's transaction that another node's transaction may have to overrule. */
export interface ConflictVictim {
  /**
   * The name of the transaction in progress, where it does not give way to every other but to older ones only: while it runs a statement that
   * locks whole tables. Undefined for every other transaction that is not prepared.
   */
  readonly precedence: Gid | undefined;
  /** Whoever it stands in the way of waits, as on one server, and is not taken for lost meanwhile: the rewrite of a table. */
  readonly awaited?: boolean;
  /** The transaction in progress, where it is held until its outcome is known: it can only be overruled as a prepared one is. */
  readonly held?: Gid | undefined;
  /**
   * Rolls back the transaction in progress, if it is not being prepared yet, and lets the client find `error` as the
   * answer to its current or next statement. Does nothing when no transaction is open, or it has been told before.
   * Answers whether it did something.
   */
  abort(error: PgError): boolean | Promise<boolean>;
}

/**
 * How new what a session reads must be (docs/reads.md). `local`: what this node has committed. `session`: the same, and the client is
 * told after each commit which token another node must be given to show it. `strict`: all that was decided when the read began.
 */
export type ReadLevel = 'local' | 'session' | 'strict';

export const READ_LEVELS: readonly ReadLevel[] = ['local', 'session', 'strict'];

export interface ReadNeeds {
  /** All that was decided before now. */
  readonly strict: boolean;
  /** The log up to here. */
  readonly after: LogIndex | undefined;
}

export interface ReadWait {
  /** Undefined until the wait is over; the error is ready to be sent. */
  readonly result: 'ready' | PgError | undefined;
  /** Ends it with 57014. */
  cancel(): void;
}

export interface Reads {
  /** Of sessions that ask for nothing. */
  readonly level: ReadLevel;
  /** Begins to wait. `wake` is called when `result` is set, which may be at once. */
  wait(needs: ReadNeeds, wake: () => void): ReadWait;
  /** What another node must have committed to show all that this one may have shown, or the log up to `index`. */
  token(index?: LogIndex): string;
  /** Undefined where the text is no token of this cluster. */
  parseToken(text: string): LogIndex | undefined;
}

/** One advisory lock of a session. */
export interface HeldLock {
  /** `5`, or `1,2` for a key of two. */
  readonly key: string;
  readonly shared: boolean;
}

export interface LockWait {
  /** Undefined until it is over; the error is ready to be sent. `doubtful`: granted, see UnforeseenLocks. */
  readonly result: 'granted' | 'doubtful' | 'denied' | 'released' | PgError | undefined;
  /** Ends the wait with this error; what was asked for is taken back. In a worker it may have been granted by then. */
  cancel(error: PgError): void;
}

export interface AcquireOptions {
  /** False: denied where it would have to wait. */
  readonly wait: boolean;
  /** Milliseconds, 0 for none. */
  readonly lockTimeout: number;
  readonly statementTimeout: number;
  /** Milliseconds after which PostgreSQL is asked, again and again, who waits there for this session's transaction. */
  readonly deadlockTimeout: number;
  /** Process id of the session's server connection. */
  readonly backend: number;
}

/**
 * A statement of which nobody can tell beforehand what advisory locks it takes: PostgreSQL gives them to it, and the cluster is asked afterwards
 * (`claim`), before anybody learns of it.
 */
export interface UnforeseenLocks {
  /** False while the statement must not begin yet: what other nodes have is to be held in this PostgreSQL as well. */
  readonly ready: boolean;
  /**
   * Denied where another node has the lock. Doubtful where one may have had it since the statement began, which may have read before what
   * was done under the lock: granted all the same, for another attempt.
   */
  claim(lock: HeldLock, wake: () => void): LockWait;
  /** Whether another node has had some lock since the statement began. */
  isContested(): boolean;
  /** The statement is over, and all is claimed. */
  end(): void;
}

export interface UnforeseenOptions {
  /** Process id of the session's server connection. */
  readonly backend: number;
  readonly wake: () => void;
  /** The statement waited for another node, and the cluster has given it the lock. */
  readonly took: (lock: HeldLock) => void;
  /** It can't have what it waits for: a deadlock. */
  readonly failed: (error: PgError) => void;
}

/** Advisory locks of one session, held in the whole cluster. One wait at a time. */
export interface LockSession {
  /** `wake` is called when `result` is set, which may be at once. */
  acquire(key: string, shared: boolean, options: AcquireOptions, wake: () => void): LockWait;
  /** Before a statement that takes locks of its own accord. */
  unforeseen(options: UnforeseenOptions): UnforeseenLocks;
  release(locks: readonly (readonly [key: string, shared: boolean])[], wake: () => void): LockWait;
  /** Whether what it holds is surely its own still: to be asked before the session goes on after a pause. */
  readonly isSure: boolean;
  /** The session is gone: everything is released. */
  close(): void;
}

export interface ClusterLocks {
  /** `lost` is called when the session must end at once, with the error for its client: others may be given what it holds. */
  open(database: string, lost: (error: PgError) => void): LockSession;
}

export interface Commits {
  readonly reads: Reads;
  /** Undefined where advisory locks are each node's own. */
  readonly advisoryLocks?: ClusterLocks | undefined;
  /** Undefined when writes can be coordinated now; otherwise why not, ready to be sent (57P03-like). */
  refusal(): PgError | undefined;
  /** Undefined when this node may answer reads now; otherwise why not, ready to be sent. Asked before every message: must cost nothing. */
  readRefusal(): PgError | undefined;
  /**
   * Why a SERIALIZABLE transaction that has written must not commit on this node; else what `begin` is to be told of it. `after`: it began later than that, in
   * monotonic milliseconds.
   */
  admitSerializable(after: number): LogIndex | PgError;
  /**
   * Before a SERIALIZABLE transaction: it may begin when `granted`, as this node takes those that write then, or can't have them. `wake` is called when that comes
   * later. Undefined where there is nothing to wait for.
   */
  serializableHome(wake: () => void): { readonly granted: boolean } | undefined;
  /**
   * Names a transaction that is about to be asked whether it wrote. A name that is not used after all costs nothing.
   * `senior`: the name under which this session lost a conflict and has not committed since. Its priority is kept, so that who retries
   * wins in the end (as in wound-wait: Rosenkrantz, Stearns, Lewis, 1978).
   */
  allocate(database: string, senior?: Gid): Gid;
  /**
   * A client that lost a conflict is about to try again: when `granted`, its transaction may begin (commit/turns.ts). `wake` is called when that comes
   * later. Undefined when the loss is too long ago to count.
   */
  turn(senior: Gid, wake: () => void): Turn | undefined;
  /** The client has been told this name: until the transaction begins to commit, or `withdraw`, it counts as under way. */
  reveal(gid: Gid): void;
  withdraw(gid: Gid): void;
  /** What became of the transaction of that name (multimaster.outcome). Rejects with a PgError. */
  outcome(name: string): Promise<string>;
  /** What is neither committed nor rolled back on this node (multimaster.in_doubt), as plain data. */
  inDoubt(): readonly object[];
  /** Nodes, conflicts and events, as plain data (catalog/sql/cluster-views.ts). */
  overview(): object;
  /**
   * To be called just before PREPARE TRANSACTION is sent; see `PendingCommit.known`.
   * From then on only the coordinator decides.
   * `prepared` must be called with the server's answer: undefined on success. The promise never rejects.
   * An error of class 08 means that the connection broke before the answer: the transaction may or may not be prepared.
   * `held`: it is not prepared, but held by its session. `parkAs`: its client has prepared it, and `committed` says
   * that it is parked.
   */
  begin(
    gid: Gid,
    database: string,
    level: CommitLevel,
    serializable?: LogIndex,
    held?: HeldTransaction,
    parkAs?: ClientName,
  ): PendingCommit;
  /** Before `begin`: the session listens to other channels from this commit on, which counts for what it notifies. */
  holdNotifications?(database: string, gid: Gid): void;
  /** It does now, or never will. Resolves when this node's PostgreSQL has the notifications; never rejects. */
  releaseNotifications?(database: string, gid: Gid): Promise<void>;
  /** Another node takes part, which would have a held transaction if this one lost it. */
  canHold?(): boolean;
  readonly twoPhase?: TwoPhase;
}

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

/** The transactions that clients have prepared, through whichever node (docs/two-phase.md). No promise rejects. */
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

/** Takes the locks that a transaction has taken on this node, other than by changing rows, to the other nodes. */
export interface LockCarrier {
  /** A position in the WAL before anything that is written from now on. */
  position(database: string): Lsn;
  /** To be called before PREPARE TRANSACTION is sent: locks taken since `since` belong to the transaction's changes. */
  carry(gid: Gid, since: Lsn): void;
}

/** Sessions by the process id of their server connection, so that the blocker of a replay can be found. */
export interface VictimRegistry {
  add(backendPid: number, victim: ConflictVictim): void;
  remove(backendPid: number): void;
}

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

/** The replication origin by which PostgreSQL knows what is committed, lent to a session for one COMMIT. */
export interface LentOrigin {
  readonly name: string;
  readonly position: Lsn;
  /** Seconds. */
  readonly time: number;
  /** See multimaster.take_origin. */
  readonly seal: string;
}

/** A transaction that its session holds open until the outcome is known, as PostgreSQL does not prepare it (docs/held.md). */
export interface HeldTransaction {
  /** Its id in PostgreSQL, by which an origin is sealed for it. */
  readonly xid: bigint;
  /** Calls back when PostgreSQL, asked from now on, has shown it to be still open; never if it is not. */
  confirm(isOpen: () => void): void;
  /** Resolves when it is committed, and the origin free again. Rejects where it may not be. */
  commit(origin: LentOrigin): Promise<void>;
  /** Resolves when nothing is left of it. */
  rollBack(): Promise<void>;
}

/** A transaction that is being committed. */
export interface PendingCommit {
  /**
   * Where the coordinator is in another process, PREPARE TRANSACTION must wait for this: what comes out of the WAL
   * under a name that the coordinator does not know is taken for a leftover. Never rejects.
   */
  readonly known?: Promise<void>;
  prepared(error: PgError | undefined): void;
  /** The session that held it is gone. */
  lost(error: PgError): void;
  readonly outcome: Promise<CommitOutcome>;
}

/** What becomes of the values that sequences hand out on this node (catalog/sql/sequence-blocks.ts). */
export interface Sequences {
  /** All nodes understand it: new sequences are handed out in blocks. */
  inBlocks(): boolean;
  /** All that hold data. */
  readonly nodes: readonly NodeId[];
  /** The content of the transactional logical message that tells the other nodes what multimaster.claim_values() has answered. */
  carry(gid: Gid, claims: string): string;
  /** Claims what this node has handed out of a sequence, in a transaction of its own. Answers whether it has. */
  claim(database: string, relation: number): Promise<boolean>;
  /** Gets new values for a sequence, by its object id. Never rejects. */
  extend(database: string, relation: number): Promise<boolean>;
  /** The same for those of a table that has had a duplicate key. Answers whether one of them had run into another node's values. */
  suspect(database: string, schema: string, table: string): Promise<boolean>;
}

/** What multimaster.shared_objects() answers over another connection, and the seal by which the server knows it again. */
export interface SharedObjects {
  readonly objects: string;
  readonly seal: string;
}

/** Where a procedure that waits at a gate finds the session's statements (catalog/sql/gate.ts). */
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
  readonly jobs?: ClusterJobs;
  /** The database has what they are made with. */
  readonly temporaryTables?: boolean;
  /**
   * The content of the transactional logical message that goes before the statement, and the value of multimaster.ddl that lets
   * the statement through the event triggers. `ordinal` counts the schema statements of the transaction from 0.
   */
  announce(gid: Gid, ordinal: number, ddl: AnnouncedDdl): { readonly message: Buffer | string; readonly token: string };
}
