import type { WalAudit } from '../config/wal-audit.ts';
import type { RetrySlot } from '../commit/retry-queue.ts';
import type { Logger } from '../runtime/log.ts';
import type { Gid } from '../runtime/ids.ts';
import { PgError } from '../runtime/errors.ts';
import type { Classifier } from '../sql/classifier.ts';
import type { WordHashes } from '../sql/side-effects.ts';
import { commandComplete, errorResponse, readyForQuery } from '../wire/backend-messages.ts';
import type { ClientStream } from '../wire/client-stream.ts';
import { SessionLocks } from './features/advisory-locks/session-locks.ts';
import { IN_SINGLE_REQUEST } from '../catalog/sql/constants.ts';
import { CallState, type Gate } from './features/transactions/gate.ts';
import { fixedStatement, statement } from './backend/injected.ts';
import type { Style } from './backend/injected.ts';
import type { ClientOutbox } from './frontend/client-outbox.ts';
import type { Commits, LockCarrier, PossibleLocks } from '../ports/commits.ts';
import type { DdlAnnouncer } from '../ports/schema.ts';
import type { Backend } from './backend/backend.ts';
import { MembershipState } from './features/membership/membership-state.ts';
import { ReadState } from './features/reads/read-state.ts';
import { ClientSegment, InjectedSegment } from './backend/segments.ts';
import type { Skip } from './backend/segments.ts';
import type { ServerLink } from './backend/server-link.ts';
import type { ClientText } from './backend/statements.ts';
import type { TimeSlice } from './time-slice.ts';
import { Transaction } from './transaction.ts';
import { SessionModes } from './modes.ts';
import type { Questions } from './query/questions.ts';
import { RetryState } from './query/retry-state.ts';
import { SequenceFailures } from './features/sequences/sequence-state.ts';
import type { HeaderRefusal } from '../wire/proxy-header.ts';
import { Activity } from './activity.ts';
import { TransactionPhase } from './phase.ts';
import type { XidPolicy } from '../sql/stored-xids.ts';
import type { RouterHooks } from './features/router/hooks.ts';

/**
 * The session events that metrics count. The less obvious names are:
 * - 'wrapped': an implicit transaction that the proxy runs in a transaction block.
 * - 'confined': a commit on the fast path.
 * - 'retried': a statement that was classified as a read, and is run again as a write.
 * - 'repeated': a retry of a failed statement, for example after a conflict.
 * - 'victim': a rollback after a lost conflict.
 */
export type SessionEvent =
  | HeaderRefusal
  | 'read'
  | 'read_only'
  | 'wrapped'
  | 'explicit'
  | 'confined'
  | 'committed'
  | 'aborted'
  | 'unknown'
  | 'retried'
  | 'repeated'
  | 'refused'
  | 'victim';

/** Bytes that all sessions have received so far. */
export interface Traffic {
  fromClients: number;
  fromServer: number;
}

export interface SessionHooks {
  readonly log: Logger;
  readonly count: (event: SessionEvent) => void;
  readonly traffic: Traffic;
}

/**
 * A generator for work of several steps, which the session runs while the client waits. It is resumed synchronously
 * from the event handlers. `yield` suspends it until the next event of any kind, so it must wait in a loop over its
 * condition.
 */
export type Coroutine<Result = void> = Generator<void, Result, void>;

export interface ContextParts {
  readonly link: ServerLink;
  readonly stream: ClientStream;
  readonly backend: Backend;
  readonly classifier: Classifier;
  readonly commits: Commits;
  readonly ddl: DdlAnnouncer;
  readonly locks: LockCarrier;
  readonly database: string;
  readonly hooks: SessionHooks;
  /** The maximum number of retries after a conflict, for a statement that is alone in an implicit transaction. */
  readonly statementRetries: number;
  /** The maximum bytes of a statement, and of its reply, that are buffered so that the statement can be retried. */
  readonly retryBytes: number;
  /** The value of `session.readmission_timeout`; see session/features/membership/readmission.ts. */
  readonly readmissionTimeout?: number | undefined;
  readonly walAudit?: WalAudit | undefined;
  readonly storedXids?: XidPolicy | undefined;
  /** Resumes the session after an event that came from neither socket, such as a timer or a reply from the cluster. */
  readonly wake: () => void;
  /** Terminates the session with this error, for example when it has lost its advisory locks in the cluster. */
  readonly onLost: (error: PgError) => void;
  /** Aborts the current transaction, and reports this error to the client. */
  readonly fail: (error: PgError) => void;
  readonly slice?: TimeSlice | undefined;
}

/** The state of a client's session, shared by all its coroutines. The server connection's state is in `backend`. */
export class Context implements ContextParts {
  readonly link: ServerLink;
  readonly stream: ClientStream;
  readonly backend: Backend;
  readonly classifier: Classifier;
  readonly commits: Commits;
  readonly ddl: DdlAnnouncer;
  readonly locks: LockCarrier;
  readonly database: string;
  readonly hooks: SessionHooks;
  readonly statementRetries: number;
  readonly retryBytes: number;
  readonly walAudit: WalAudit;
  readonly storedXids: XidPolicy | undefined;
  readonly readmissionTimeout: number | undefined;
  readonly wake: () => void;
  readonly slice: TimeSlice | undefined;
  readonly activity = new Activity();
  readonly phase = new TransactionPhase();
  readonly reads: ReadState;
  readonly membership = new MembershipState();
  readonly modes = new SessionModes();
  readonly retries = new RetryState();
  readonly sequenceFailures = new SequenceFailures();
  readonly call = new CallState();
  readonly onLost: (error: PgError) => void;
  readonly fail: (error: PgError) => void;
  /** The session's last warning about state of which each server has its own. */
  lastWarning: { readonly notice: PgError; isSent: boolean } | undefined;
  /** Set if the current request has arrived in a failed transaction block; see query/postponed-waits.ts. */
  postponedWaits: { readonly questions: Questions | undefined } | undefined;
  /** Set if the client is a router. */
  router: RouterHooks | undefined;
  #transaction = new Transaction();
  #advisory: SessionLocks | undefined;

  constructor(parts: ContextParts) {
    this.link = parts.link;
    this.stream = parts.stream;
    this.backend = parts.backend;
    this.classifier = parts.classifier;
    this.commits = parts.commits;
    this.ddl = parts.ddl;
    this.locks = parts.locks;
    this.database = parts.database;
    this.hooks = parts.hooks;
    this.statementRetries = parts.statementRetries;
    this.retryBytes = parts.retryBytes;
    // A follower is never admitted, and its refusal of a write must not end the session.
    this.readmissionTimeout = parts.commits.isFollower ? undefined : parts.readmissionTimeout;
    this.walAudit = parts.walAudit ?? 'auto';
    this.storedXids = parts.storedXids;
    this.wake = parts.wake;
    this.slice = parts.slice;
    this.reads = new ReadState(parts.commits.reads.level);
    this.onLost = parts.onLost;
    this.fail = parts.fail;
  }

  get transaction(): Transaction {
    return this.#transaction;
  }

  /** Set during a CALL or DO that commits or rolls back internally. The proxy's own SQL then runs at the gate. */
  get gate(): Gate | undefined {
    return this.call.gate;
  }

  get isSerializable(): boolean {
    return this.modes.expectsSerializable;
  }

  /**
   * True if the current or next transaction is SERIALIZABLE, and other nodes can run such transactions too. Even if it
   * only reads, it then needs the lease on this node for its snapshot, which a follower refuses.
   */
  get readsSerializably(): boolean {
    const isSerializable = this.transaction.isSerializable ?? this.modes.isImplicitlySerializable;
    return isSerializable && (this.commits.lease.isAvailable || this.commits.isFollower);
  }

  /**
   * The session's advisory locks, or undefined until `advisory` is first used. Ordinary statements read only this
   * getter, so most sessions never create the object.
   */
  get advisoryIfUsed(): SessionLocks | undefined {
    return this.#advisory;
  }

  get advisory(): SessionLocks {
    const cluster = this.classifier.followsLocks ? this.commits.advisoryLocks : undefined;
    return (this.#advisory ??= new SessionLocks(cluster, this.database, this.onLost));
  }

  /** True if the session's transactions wait for the write lease, instead of failing in conflicts. */
  get usesLease(): boolean {
    return (this.reads.usesLease ?? this.commits.lease.isDefault) && this.commits.lease.isAvailable;
  }

  /**
   * True if even a harmless-looking query may take advisory locks, through a temporary or uncommitted object that the
   * statement classifier cannot see.
   */
  get queriesMayLock(): boolean {
    const { definesLocks, hidesCalls } = this.backend.temporary;
    return definesLocks || this.transaction.advisory.definesLocks || (hidesCalls && this.classifier.hidesAdvisoryLocks);
  }

  /**
   * True if a statement classified as a read may still write, and so needs a read-write transaction. This applies
   * during a schema change, and if temporary objects hide calls. In both cases, the proxy's list of the functions
   * and views that write is incomplete.
   */
  get readsMayWrite(): boolean {
    return this.classifier.changingSince !== undefined || this.backend.temporary.hidesCalls;
  }

  /** True if the backend may have released advisory locks that the cluster still grants to this session. */
  get hasLocksToReconcile(): boolean {
    return this.advisoryIfUsed?.dirty === true;
  }

  get client(): ClientOutbox {
    return this.link.toClient;
  }

  /** Sends the proxy's own SQL to the backend. It uses the client's encoding, because it may quote the client's SQL. */
  inject(style: Style, sql: string): InjectedSegment {
    return this.gate?.inject(sql) ?? this.link.add(new InjectedSegment(), statement(style, this.encode(sql)));
  }

  /** Like `inject`, for a constant text, whose encoded messages are cached. */
  injectFixed(style: Style, sql: string): InjectedSegment {
    return this.gate?.inject(sql) ?? this.link.add(new InjectedSegment(), fixedStatement(style, sql));
  }

  /** True if the server has answered everything that was sent. */
  get isSettled(): boolean {
    return this.gate?.isSettled ?? this.link.queue.length === 0;
  }

  /**
   * Called when a CALL or DO that commits internally has returned. Any of the proxy's statements that still wait to run
   * at its gate are sent over the connection instead.
   */
  leaveGate(): void {
    for (const { segment, sql } of this.call.returned()) this.link.add(segment, statement('extended', sql));
  }

  /**
   * Opens the transaction block in which the proxy wraps a client's implicit transaction. `endsInQuery` is true if the
   * transaction consists of one Query.
   */
  injectBegin(style: Style, endsInQuery = style === 'simple'): InjectedSegment {
    // The block's first statement may already have its turns at sequences.
    this.resetTransaction({ keepsTurns: true });
    const begin = this.link.clientReadOnly ? 'BEGIN READ ONLY' : 'BEGIN READ WRITE';
    return this.injectFixed(style, endsInQuery ? `${begin}; ${IN_SINGLE_REQUEST}` : begin);
  }

  clientSegment(
    options: {
      after?: InjectedSegment | undefined;
      offset?: number;
      skip?: Skip | undefined;
      repeatable?: boolean;
    } = {},
  ): ClientSegment {
    return new ClientSegment({
      after: options.after,
      offset: options.offset ?? 0,
      skip: options.skip ?? { left: 0 },
      repeatable: options.repeatable ?? false,
      release: (buffered) => this.client.push(...buffered),
    });
  }

  /** Releases the lease and the other resources of the finished transaction, and resets its state. */
  resetTransaction({ keepsTurns = false } = {}): void {
    const { gid } = this.transaction;
    this.transaction.lease.release();
    if (!keepsTurns) this.transaction.sequenceTurn.end();
    if (this.transaction.isMarked('gid revealed') && gid !== undefined) this.commits.withdraw(gid);
    this.link.undoReadOnly();
    this.advisoryIfUsed?.transactionEnded();
    this.reads.forgetSnapshot();
    this.#transaction = new Transaction(keepsTurns ? this.transaction.sequenceTurn : undefined);
    if (this.link.status !== 'T') this.modes.endChain();
    // If the finished transaction lost a conflict, clear that state now. As long as it is set, the session counts as
    // already aborted, and a new conflict could not abort the next transaction. This cannot wait until the session is
    // idle, because a pipeline or AND CHAIN can begin the next transaction immediately.
    if (this.link.status !== 'E') this.phase.blockEnded();
  }

  /**
   * Records a statement of the transaction. Call this before the statement is sent.
   * - `mayLock`: the text shows that the statement may lock rows or tables.
   * - `isSet`: the statement is SET or RESET.
   * - `words`: the hashed words of the text, for side-effect analysis. Omitting them rules out the fast path.
   */
  willRun(mayLock: boolean, isSet = false, words?: WordHashes): void {
    this.transaction.searchPath.willRun();
    if (isSet) this.transaction.schema.pathMayChange();
    else this.transaction.willRun(this.classifier.sideEffects, words);
    if (!isSet && this.membership.isOutside) this.transaction.mark('ran outside');
    this.#recordLocks(mayLock);
  }

  /**
   * Records a Bind, which can run user code without an Execute: planning evaluates functions, and FETCH or MOVE can run
   * the portal. The parameters are those of `willRun`.
   */
  willBind(mayLock: boolean, isSet: boolean, words: WordHashes | undefined): void {
    this.transaction.searchPath.willRun();
    if (!isSet) this.transaction.fastPath.add(this.classifier.sideEffects, words);
    this.#recordLocks(mayLock);
  }

  #recordLocks(mayLock: boolean): void {
    if (mayLock) this.transaction.mark('may have locked');
    if (this.transaction.startLsn === undefined) this.transaction.startsAt(this.locks.position(this.database));
  }

  /**
   * Where to search for the transaction's locks, or undefined if the replay of its changes takes them all. Only a
   * fast-path transaction is spared the search; docs/internals/features.md lists the ways in which it can lock a row.
   *
   * The scan begins at the start of the transaction, not at its first locking statement. Interpreting a lock record can
   * require the records of earlier writes: the first record of its subtransaction, and the UPDATE that shows the row's
   * old location.
   */
  get possibleLocks(): PossibleLocks | undefined {
    const { transaction, classifier } = this;
    const { temporary } = this.backend;
    const from = transaction.startLsn;
    if (from === undefined) return undefined;
    // Side-effect analysis omits temporary objects, so it cannot rule out their locks.
    const onlyRows = !temporary.any && !temporary.hidesLocks && transaction.fastPath.qualifies(classifier.sideEffects);
    const isAudited = this.walAudit === 'all' || (this.walAudit === 'auto' && !onlyRows);
    if (!onlyRows || transaction.isMarked('may have locked')) return { from, onlyRows, isAudited };
    const mayLock = transaction.fastPath.locksBeyondChanges || transaction.isMarked('changed no row');
    return mayLock || isAudited ? { from, onlyRows, isAudited, omitsKeyShare: true } : undefined;
  }

  /** Called before SAVEPOINT, RELEASE or ROLLBACK TO SAVEPOINT is sent. `command` is its name or its text. */
  savepoint(command: string): void {
    if (/\brollback\b/i.test(command)) this.transaction.lease.claim?.willRollBack();
    this.transaction.mark('savepoints');
    this.transaction.searchPath.discard();
    this.advisoryIfUsed?.rolledBackToSavepoint();
  }

  /**
   * Called before a statement that locks whole tables. From here on, the transaction loses conflicts only to older
   * transactions. Its age is part of its gid, so the gid is assigned at this point.
   */
  takeConflictPriority(): void {
    this.ensureGid();
    this.transaction.willLockTables();
  }

  /** Returns the gid of the current transaction, and allocates it on first use. */
  ensureGid(): Gid {
    const { gid, lease } = this.transaction;
    if (gid !== undefined) return gid;
    return this.transaction.assignGid(this.commits.allocate(this.database, this.retries.firstLost, lease.hasPriority));
  }

  /** Records that the current transaction has lost a conflict. The session's next transactions inherit its priority. */
  recordLoss(): void {
    if (!this.commits.isFollower) this.retries.lost(this.retries.firstLost ?? this.ensureGid());
  }

  /**
   * Joins the queue that limits how many of this node's sessions retry at once. Returns the slot to wait for, if any.
   * Only a session that has lost a conflict and does not use the write lease has to queue.
   */
  joinRetryQueue(): RetrySlot | undefined {
    if (this.retries.firstLost === undefined || this.usesLease) return undefined;
    return this.retries.joinQueue(this.commits, this.wake);
  }

  sendError(error: PgError): void {
    this.client.push(errorResponse(error));
  }

  sendComplete(tag: string): void {
    this.client.push(commandComplete(tag));
  }

  sendReady(): void {
    this.link.takeOwnFailure();
    if (this.router?.defersReady() !== true) this.client.push(readyForQuery(this.link.status));
  }

  /**
   * Converts query text to a string, from which `encode` restores the same bytes. UTF-8 is decoded, so that positions
   * count characters. Any other encoding is read as Latin-1.
   */
  decode(bytes: Buffer, start: number, end: number): string {
    return bytes.toString(this.#charset, start, end);
  }

  encode(text: string): Buffer {
    return Buffer.from(text, this.#charset);
  }

  /** Pairs a text's bytes with the current client_encoding, so that the text can be decoded outside this session. */
  clientText(text: string | Buffer): ClientText {
    return { bytes: typeof text === 'string' ? this.encode(text) : text, encoding: this.link.encoding };
  }

  get #charset(): 'utf8' | 'latin1' {
    return this.link.encoding === 'UTF8' ? 'utf8' : 'latin1';
  }
}

/** What any feature may use: the two connections, the ports, the current transaction, and the means to wait. */
export type BaseContext = Pick<
  Context,
  | ('client' | 'backend' | 'link' | 'gate' | 'isSettled' | 'inject' | 'injectFixed' | 'encode' | 'decode')
  | ('database' | 'classifier' | 'commits' | 'ddl' | 'hooks')
  | ('transaction' | 'phase' | 'activity' | 'wake')
>;

/**
 * The part of `Context` that a feature uses, directly or through the functions that it calls. Only code that runs whole
 * statements or commits takes `Context` itself.
 */
export type ContextWith<Member extends keyof Context> = BaseContext & Pick<Context, Member>;

/** Waits until the server has sent ReadyForQuery for each of these requests. */
export function* answered(...segments: readonly { readonly done: boolean }[]): Coroutine {
  while (segments.some((segment) => !segment.done)) yield;
}

/**
 * Like `answered`, but also returns if the server connection is lost. Use it when the client must still get an outcome.
 */
export function* answeredOrLost(context: BaseContext, ...segments: readonly { readonly done: boolean }[]): Coroutine {
  while (segments.some((segment) => !segment.done) && !context.backend.isLost) yield;
}

/** Waits until the proxy's own cancel requests are complete, so that they cannot cancel the next statement. */
export function* awaitOwnCancel(context: BaseContext): Coroutine {
  while (context.backend.ownCancel?.done === false) yield;
  context.backend.ownCancel = undefined;
}

/** Waits until the server has answered everything that was sent. */
export function* settled(context: BaseContext): Coroutine {
  while (!context.isSettled) yield;
}

/**
 * Whether a BEGIN is expected to start a SERIALIZABLE transaction that may write, and so needs the lease on this node.
 */
export function beginsSerializable(
  { isSerializable }: Pick<Context, 'isSerializable'>,
  begin: { readonly serializable: boolean | undefined },
): boolean {
  return begin.serializable ?? isSerializable;
}

export const CANCELLED = new PgError('57014', 'canceling statement due to user request');

export function refused(reason: string, hint: string, sqlstate = '0A000'): PgError {
  return new PgError(sqlstate, reason, { hint });
}
