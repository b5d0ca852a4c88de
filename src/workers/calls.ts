import type { ClientName, StatementTimes } from '../commit/core/types.ts';
import type { RetryResult } from '../commit/retry-queue.ts';
import type { Config } from '../config/schema.ts';
import type { OtherSessions } from '../ports/other-sessions.ts';
import type { PgError } from '../runtime/errors.ts';
import type { Epoch, Gid, LogIndex, Lsn, NodeId } from '../runtime/ids.ts';
import type { AccessCheck } from '../session/access/access-check.ts';
import type { ConnectionCounters } from '../session/access/limits.ts';
import type { ListenerTls } from '../session/frontend/client-tls.ts';
import type { SessionEvent, Traffic } from '../session/context.ts';
import type { CommitLevel } from '../ports/commit-level.ts';
import type { Logins } from '../ports/logins.ts';
import type { CommitOutcome, Commits, LentOrigin, LockCarrier, Timeout } from '../ports/commits.ts';
import type { WatchedTransaction } from '../ports/conflicts.ts';
import type { ClaimNotice, ClaimStep, LeaseRequest, TicketState } from '../ports/lease.ts';
import type { Migration, MigrationStep, SchemaWaits } from '../ports/migrations.ts';
import type { AcquireOptions, HeldLock, LockWait } from '../ports/locks.ts';
import type { Reads, ReadNeeds } from '../ports/reads.ts';
import type { AnnouncedDdl, JobWait, SequenceGrant, SequenceMover, Sequences, SharedObjects } from '../ports/schema.ts';
import type { TwoPhase } from '../ports/two-phase.ts';
import type { SchemaCursor } from '../sql/scopes/schema.ts';
import type { WideScope } from '../sql/scopes/wide.ts';
import type { JobStatement } from '../sql/jobs/jobs.ts';
import type { SafetyNames } from '../sql/names.ts';
import type { Channel } from './channel.ts';
import type { RoutingStatus } from '../wire/router-messages.ts';

/**
 * The calls between a worker and the core. They mirror the interfaces in ports/, but refer to objects by numbers, which
 * the worker assigns.
 */

/**
 * The file descriptors that a worker inherits, besides the standard streams and the IPC channel that carries client
 * sockets.
 */
export const DESCRIPTORS = {
  /** Carries all messages to the core, and the replies to synchronous calls. The worker uses blocking I/O on it. */
  calls: 4,
  /** Carries all other messages from the core to the worker. */
  events: 5,
  /** The file with a counter that the core increments whenever the workers' cached state becomes stale. */
  stamp: 6,
} as const;

/** The state of the node that sessions read before every statement. It rarely changes. */
export interface MirroredState {
  /** Whether every database accepts writes. */
  readonly isWritable: boolean;
  readonly isReadable: boolean;
  readonly isFollower: boolean;
  readonly epoch: Epoch;
  readonly canCommitUnprepared: boolean;
  readonly hasLease: boolean;
  /** The databases with pending migrations. */
  readonly migrating: readonly string[];
  readonly headStartEdition: number;
}

export interface Settings {
  readonly config: Config;
  /** The secret that signs messages in the WAL. During a change, it is not yet the configured one. */
  readonly signingSecret: string;
  readonly tls: ListenerTls | undefined;
  /** All nodes that store data, which excludes witnesses. */
  readonly nodes: readonly NodeId[];
  /** Whether a node has a version before SINCE_0_11. */
  readonly isMixed: boolean;
}

/** A value with a version number that the core assigns. `value` is omitted if the worker already has that version. */
export interface Versioned<Value> {
  readonly number: number;
  readonly value?: Value;
}

/** The core's hybrid clock and WAL positions. They change constantly, but a worker can safely use stale values. */
export interface Readings {
  readonly clock: number;
  /** The result of `LockCarrier.position` for each requested database. */
  readonly positions: readonly Lsn[];
}

/** The counters of a worker's sessions since its last report. */
export interface Report {
  readonly events: ReadonlyMap<SessionEvent, number>;
  readonly traffic: Traffic;
}

export interface Begin {
  readonly gid: Gid;
  readonly database: string;
  readonly level: CommitLevel;
  readonly serializable: LogIndex | undefined;
  /** The transaction ID, set only for an unprepared transaction. */
  readonly xid: bigint | undefined;
  readonly clientName: ClientName | undefined;
  /** In machine time. */
  readonly times: StatementTimes | undefined;
  readonly timeout: Timeout | undefined;
}

export interface LifecycleCalls {
  /** Reports that the worker is ready to accept clients. */
  ready(): void;
  /** Reports that the worker has received the socket with this number, so the core may close its own copy. */
  accepted(socket: number): void;
  /** Reports that one of the worker's client sockets has closed. */
  left(): void;
  report(report: Report, databases: readonly string[]): Readings;
}

export interface StateCalls {
  /** `settings` is the version number of the settings that the worker already has. */
  state(settings: number): {
    readonly state: MirroredState;
    readonly settings: Versioned<Settings>;
    readonly clock: number;
  };
  /**
   * Returns the catalog data for classifying statements, or undefined while the core is not connected to the database.
   * `known` is the version number that the worker already has.
   */
  safety(database: string, known: number): Versioned<SafetyNames> | undefined;
  readings(databases: readonly string[]): Readings;
}

export interface ClientCalls extends Logins {
  findDatabase(name: string): Promise<string | undefined>;
  checkAccess: AccessCheck['check'];
  isServerReadOnly: AccessCheck['isServerReadOnly'];
  closed(): PgError | undefined;
  routingStatus(): RoutingStatus;
  isFull: ConnectionCounters['isFull'];
  takePlace: ConnectionCounters['take'];
  leavePlace: ConnectionCounters['leave'];
  /** Registers a session's backend, or updates the fields of `ConflictVictim` by which the core resolves conflicts. */
  victim(pid: number, precedence: Gid | undefined, unprepared: Gid | undefined, usesLease: boolean): void;
  removeVictim(pid: number): void;
  /** Forwards a cancel request to the worker or node that has the session. Resolves to false if none does. */
  routeCancel(pid: number, key: Buffer): Promise<boolean>;
  answerBackend(database: string, pid: number, notice: string): void;
  setFormerPid(pid: number, formerPid: number | undefined): void;
  setAddress: OtherSessions['setAddress'];
}

export interface CommitCalls
  extends
    Pick<Commits, 'refusal' | 'readRefusal' | 'reveal' | 'withdraw' | 'outcome' | 'inDoubt' | 'overview'>,
    Required<Pick<Commits, 'beforePrepare' | 'endHeadStarts' | 'holdNotifications' | 'releaseNotifications'>>,
    Required<Pick<Commits, 'lagError'>>,
    Pick<Reads, 'token' | 'parseToken'>,
    Pick<LockCarrier, 'carry'> {
  /** Reserves `count` sequence numbers for the worker's gids, and returns the first number. */
  reserveGids(count: number): number;
  /** Resumes the database's decoder, so that a large transaction is decoded while it runs. */
  expectWrite(database: string): void;
  /** Calls `Lease.admit`. `after` is on the monotonic clock that all processes share (machine-clock.ts). */
  admitSerializable(after: number): LogIndex | PgError;
  /** Requests that this node hold the lease for a transaction. The core replies through `leaseChanged`. */
  requestLease(request: LeaseRequest): void;
  useTicket(gid: Gid, action: 'renew' | 'hurry' | 'end'): void;
  /** Returns the result of `Claims.schema` as JSON, which is much faster to transfer than many small objects. */
  lockSchema(database: string, after: SchemaCursor | undefined): Promise<string | undefined>;
  /**
   * Sends a message about a transaction's claim, and opens the claim if it is new. Replies come through `claimNotice`.
   */
  stepClaim(transaction: LeaseRequest, step: ClaimStep): void;
  endClaim(gid: Gid): void;
  reportWide(scope: WideScope): void;
  endHeadStartsOn(database: string, tables: readonly string[]): Promise<void>;
  awaitTables(migration: Migration): Promise<MigrationStep>;
  awaitContest(gid: Gid): Promise<void>;
  stopMigration(gid: Gid): void;
  enterSchemaChange: SchemaWaits['enter'];
  awaitSchemaChanges: SchemaWaits['wait'];
  leaveSchemaChange: SchemaWaits['leave'];
  awaitRetrySlot(turn: number, senior: Gid): Promise<void>;
  endRetrySlot(turn: number, how: RetryResult): void;
  awaitRead(read: number, needs: ReadNeeds): Promise<'ready' | PgError>;
  cancelRead(read: number): void;
  /**
   * Registers a commit with the coordinator. The worker must wait for the reply before it sends PREPARE TRANSACTION.
   */
  begin(begin: Begin): Readings;
  prepared(gid: Gid, error: PgError | undefined): void;
  interrupt(gid: Gid, error: PgError, after: number | undefined): void;
  lost(gid: Gid, error: PgError): void;
  /** Confirms that an unprepared transaction is still open, in reply to the core's request with this number. */
  stillOpen(gid: Gid, question: number): void;
  listClientPrepared: TwoPhase['known'];
  refreshClientPrepared: TwoPhase['refresh'];
  finishClientPrepared: TwoPhase['finish'];
}

export type LockResult = NonNullable<LockWait['result']>;

/**
 * Identifies one wait of a session for advisory locks. `grantsSeen` acknowledges the core's grants: it is the number of
 * `tookLock` calls that the session has received so far.
 */
export interface LockWaitId {
  readonly session: number;
  readonly wait: number;
  readonly grantsSeen: number;
}

export interface LockCalls {
  openLocks(session: number, database: string): void;
  acquire(waitId: LockWaitId, lock: HeldLock, options: AcquireOptions): void;
  claim(waitId: LockWaitId, lock: HeldLock): void;
  release(waitId: LockWaitId, locks: readonly (readonly [key: string, shared: boolean])[]): void;
  releaseWith(session: number, gid: Gid, locks: readonly (readonly [key: string, shared: boolean])[]): void;
  /** Cancels the session's last wait and returns its result. The wait may already have ended with a grant. */
  cancelLock(session: number, error: PgError): LockResult;
  /** Starts to track a statement whose advisory locks are not known in advance. Resolves when it may begin. */
  follow(session: number, backend: number): Promise<void>;
  unfollow(session: number): void;
  isContested(session: number): boolean;
  areLocksValid(session: number): boolean;
  closeLocks(session: number): void;
}

export interface SchemaCalls {
  claimSequence: Sequences['allocateUsed'];
  extendSequence: Sequences['extend'];
  suspectSequences: Sequences['extendAfterDuplicate'];
  beginSequenceTurn(number: number, ...request: Parameters<SequenceMover['beginTurn']>): Promise<SequenceGrant>;
  /** The times are those of the machine's clock. */
  checkSequences(number: number, ...request: Parameters<SequenceMover['check']>): Promise<SequenceGrant>;
  endSequenceTurn(number: number): void;
  sequencesChanged: SequenceMover['changed'];
  reportUnordered: SequenceMover['reportUnordered'];
  sharedObjects(database: string): Promise<SharedObjects>;
  /** Returns the number of the new mailbox. */
  openMailbox(database: string): number;
  post(mailbox: number, token: string, statement: string): Promise<void>;
  closeMailbox(mailbox: number): void;
  orderJob(job: number, database: string, statement: JobStatement, as: AnnouncedDdl): void;
  cancelJob(job: number): void;
}

type CoreCalls = LifecycleCalls & StateCalls & ClientCalls & CommitCalls & LockCalls & SchemaCalls;

/** The calls that the core makes to a worker. The interfaces above list the calls in the other direction. */
export interface WorkerCalls {
  drain(error: PgError | undefined): void;
  /** Ends the worker's sessions; see `Listener.stop`. */
  stop(drain: number): Promise<void>;
  cancel(pid: number, key: Buffer): Promise<boolean>;
  awaitRunningReads(database: string): Promise<void>;
  impatientTables(database: string): Promise<string[]>;
  abort(pid: number, error: PgError): boolean | Promise<boolean>;
  watchRollbacks(pid: number): WatchedTransaction | undefined | Promise<WatchedTransaction | undefined>;
  leaseChanged(gid: Gid, state: TicketState): void;
  claimNotice(gid: Gid, notice: ClaimNotice): void;
  blocked(gid: Gid): void;
  decided(gid: Gid, outcome: CommitOutcome): void;
  confirmUnprepared(gid: Gid, question: number): void;
  commitUnprepared(gid: Gid, origin: LentOrigin): Promise<void>;
  rollBackUnprepared(gid: Gid): Promise<void>;
  /** Reports that the core will make no more calls about an unprepared transaction. */
  forgetUnprepared(gid: Gid): void;
  lockAnswer(session: number, wait: number, result: LockResult): void;
  /** Reports that the cluster has granted a lock for which the running statement waited; see UnforeseenOptions. */
  tookLock(session: number, lock: HeldLock): void;
  lockFailed(session: number, error: PgError): void;
  locksLost(session: number, error: PgError): void;
  jobUpdate(job: number, notices: readonly PgError[], result: JobWait['result']): void;
}

export type ToCore = Channel<WorkerCalls, CoreCalls>;
export type ToWorker = Channel<CoreCalls, WorkerCalls>;
