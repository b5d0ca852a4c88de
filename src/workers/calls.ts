import type { ClientName } from '../commit/core/types.ts';
import type { TurnEnd } from '../commit/turns.ts';
import type { Config } from '../config/schema.ts';
import type { PgError } from '../runtime/errors.ts';
import type { Epoch, Gid, LogIndex, Lsn, NodeId } from '../runtime/ids.ts';
import type { Doorkeeper } from '../session/access/doorkeeper.ts';
import type { Places } from '../session/access/limits.ts';
import type { ListenerTls } from '../session/frontend/client-tls.ts';
import type { SessionEvent, Traffic } from '../session/context.ts';
import type { CommitLevel } from '../ports/commit-level.ts';
import type { CommitOutcome, Commits, LentOrigin, LockCarrier, Timeout } from '../ports/commits.ts';
import type { ClaimNotice, ClaimStep, LeaseRequest, TicketState } from '../ports/lease.ts';
import type { Migration, MigrationStep } from '../ports/migrations.ts';
import type { AcquireOptions, HeldLock, LockWait } from '../ports/locks.ts';
import type { Reads, ReadNeeds } from '../ports/reads.ts';
import type { AnnouncedDdl, JobWait, SequenceFronts, Sequences, SharedObjects } from '../ports/schema.ts';
import type { TwoPhase } from '../ports/two-phase.ts';
import type { LockSchema } from '../sql/scopes/schema.ts';
import type { JobStatement } from '../sql/jobs.ts';
import type { SafetyNames } from '../sql/names.ts';
import type { Channel } from './channel.ts';

/**
 * What a worker and the core call of each other: the ports of ports/, with numbers in the place of objects.
 * The worker chooses the numbers.
 */

/** What a worker has of its core beside standard output and Node.js' own channel, which carries clients' sockets. */
export const DESCRIPTORS = {
  /** Blocking, in the worker: its frames one way, and the answers that it waits for the other way. */
  calls: 4,
  /** The core's frames. */
  events: 5,
  /** See stamp.ts. */
  stamp: 6,
} as const;

/** What sessions ask before every statement, and what seldom changes. */
export interface Standing {
  readonly isWritable: boolean;
  readonly isReadable: boolean;
  readonly epoch: Epoch;
  readonly canHold: boolean;
  readonly hasLease: boolean;
  readonly hasScopes: boolean;
  /** The databases with pending migrations. Undefined where `Lease.migrations` is. */
  readonly migrating: readonly string[] | undefined;
  readonly inBlocks: boolean;
  /** The core announces a change of this by itself. */
  readonly frontsEdition: number;
}

export interface Settings {
  readonly config: Config;
  readonly tls: ListenerTls | undefined;
  /** All that hold data. */
  readonly nodes: readonly NodeId[];
}

/** Something that the core numbers anew when it changes; without `value` for one who has that number already. */
export interface Edition<Value> {
  readonly number: number;
  readonly value?: Value;
}

/** What changes all the time, and is right also when it is old. */
export interface News {
  readonly clock: number;
  /** Of the databases that were asked about; see LockCarrier. */
  readonly positions: readonly Lsn[];
}

/** What a worker's sessions have done since its last report. */
export interface Report {
  readonly events: ReadonlyMap<SessionEvent, number>;
  readonly traffic: Traffic;
}

export interface Begin {
  readonly gid: Gid;
  readonly database: string;
  readonly level: CommitLevel;
  readonly serializable: LogIndex | undefined;
  /** Of a transaction that its session holds. */
  readonly xid: bigint | undefined;
  readonly parkAs: ClientName | undefined;
  readonly timeout: Timeout | undefined;
}

export interface LifeCalls {
  /** It takes clients from now on. */
  ready(): void;
  /** It has the socket of this number, which the core may close. */
  accepted(socket: number): void;
  /** One of its sockets is closed. */
  left(): void;
  report(report: Report, databases: readonly string[]): News;
}

export interface StateCalls {
  /** `settings`: the number of those that the worker has. */
  state(settings: number): {
    readonly standing: Standing;
    readonly settings: Edition<Settings>;
    readonly clock: number;
  };
  /** Undefined while the database is not connected. */
  safety(database: string, known: number): Edition<SafetyNames> | undefined;
  news(databases: readonly string[]): News;
}

export interface ClientCalls {
  findDatabase(name: string): Promise<string | undefined>;
  judge: Doorkeeper['judge'];
  closed(): PgError | undefined;
  isFull: Places['isFull'];
  takePlace: Places['take'];
  leavePlace: Places['leave'];
  /** A session's backend, or what has changed of it; see ConflictVictim. */
  victim(pid: number, precedence: Gid | undefined, held: Gid | undefined, usesLease: boolean): void;
  victimGone(pid: number): void;
  /** Answers whether a worker has dealt with it. */
  routeCancel(pid: number, key: Buffer): Promise<boolean>;
}

export interface CommitCalls
  extends
    Pick<Commits, 'refusal' | 'readRefusal' | 'reveal' | 'withdraw' | 'outcome' | 'inDoubt' | 'overview'>,
    Required<Pick<Commits, 'holdNotifications' | 'releaseNotifications'>>,
    Pick<Reads, 'token' | 'parseToken'>,
    Pick<LockCarrier, 'carry'> {
  /** Answers the first of so many sequence numbers for gids that nobody else uses. */
  reserveNames(count: number): number;
  /** `after`: see machine-clock.ts. */
  admitSerializable(after: number): LogIndex | PgError;
  /** The states of the ticket come by `leaseChanged`. */
  requestLease(request: LeaseRequest): void;
  useTicket(gid: Gid, action: 'renew' | 'hurry' | 'end'): void;
  lockSchema(database: string): Promise<LockSchema | undefined>;
  /** The first step opens the claim. The answers come by `claimNotice`. */
  stepClaim(transaction: LeaseRequest, step: ClaimStep): void;
  endClaim(gid: Gid): void;
  awaitTables(migration: Migration): Promise<MigrationStep>;
  awaitContest(gid: Gid): Promise<void>;
  stopMigration(gid: Gid): void;
  awaitTurn(turn: number, senior: Gid): Promise<void>;
  endTurn(turn: number, how: TurnEnd): void;
  awaitRead(read: number, needs: ReadNeeds): Promise<'ready' | PgError>;
  cancelRead(read: number): void;
  /** Answered when PREPARE TRANSACTION may be sent. */
  begin(begin: Begin): News;
  prepared(gid: Gid, error: PgError | undefined): void;
  interrupt(gid: Gid, error: PgError, after: number | undefined): void;
  lost(gid: Gid, error: PgError): void;
  /** See HeldTransaction.confirm. */
  stillHeld(gid: Gid, question: number): void;
  parkingRefusal: TwoPhase['refusal'];
  parked: TwoPhase['known'];
  refreshParked: TwoPhase['refresh'];
  finishParked: TwoPhase['finish'];
}

export type LockResult = NonNullable<LockWait['result']>;

/** One wait of a session for advisory locks. `heard`: how often the session has been told `tookLock`. */
export interface LockAsker {
  readonly session: number;
  readonly wait: number;
  readonly heard: number;
}

export interface LockCalls {
  openLocks(session: number, database: string): void;
  acquire(asker: LockAsker, lock: HeldLock, options: AcquireOptions): void;
  claim(asker: LockAsker, lock: HeldLock): void;
  release(asker: LockAsker, locks: readonly (readonly [key: string, shared: boolean])[]): void;
  /** Answers how the session's last wait has ended, which may have been before. */
  cancelLock(session: number, error: PgError): LockResult;
  /** Answered when the statement may begin. */
  follow(session: number, backend: number): Promise<void>;
  unfollow(session: number): void;
  isContested(session: number): boolean;
  isSure(session: number): boolean;
  closeLocks(session: number): void;
}

export interface SchemaCalls {
  claimSequence: Sequences['claim'];
  extendSequence: Sequences['extend'];
  suspectSequences: Sequences['suspect'];
  fetchFronts: SequenceFronts['fetch'];
  sharedObjects(database: string): Promise<SharedObjects>;
  /** Answers the mailbox's number. */
  openMailbox(database: string): number;
  post(mailbox: number, token: string, statement: string): Promise<void>;
  closeMailbox(mailbox: number): void;
  orderJob(job: number, database: string, statement: JobStatement, as: AnnouncedDdl): void;
  cancelJob(job: number): void;
}

type CoreCalls = LifeCalls & StateCalls & ClientCalls & CommitCalls & LockCalls & SchemaCalls;

export interface WorkerCalls {
  drain(error: PgError): void;
  /** See Listener. */
  stop(drain: number): Promise<void>;
  cancel(pid: number, key: Buffer): Promise<void>;
  abort(pid: number, error: PgError): boolean | Promise<boolean>;
  leaseChanged(gid: Gid, state: TicketState): void;
  claimNotice(gid: Gid, notice: ClaimNotice): void;
  blocked(gid: Gid): void;
  decided(gid: Gid, outcome: CommitOutcome): void;
  confirmHeld(gid: Gid, question: number): void;
  commitHeld(gid: Gid, origin: LentOrigin): Promise<void>;
  rollBackHeld(gid: Gid): Promise<void>;
  /** Nothing more is asked about a transaction that was held. */
  forgetHeld(gid: Gid): void;
  lockAnswer(session: number, wait: number, result: LockResult): void;
  /** See UnforeseenOptions. */
  tookLock(session: number, lock: HeldLock): void;
  lockFailed(session: number, error: PgError): void;
  locksLost(session: number, error: PgError): void;
  jobNews(job: number, notices: readonly PgError[], result: JobWait['result']): void;
}

export type ToCore = Channel<WorkerCalls, CoreCalls>;
export type ToWorker = Channel<CoreCalls, WorkerCalls>;
