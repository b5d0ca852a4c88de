import type { WalAudit } from '../config/wal-audit.ts';
import { PgError } from '../runtime/errors.ts';
import { editError, errorResponse, readError } from '../wire/backend-messages.ts';
import { Frontend } from '../wire/codes.ts';
import { ClientStream } from '../wire/client-stream.ts';
import type { RetrySlot } from '../commit/retry-queue.ts';
import type { Gid } from '../runtime/ids.ts';
import type { Classifier } from '../sql/classifier.ts';
import type { Authentication } from './access/authentication.ts';
import { INPUT_TOO_LARGE } from './access/limits.ts';
import { awaitCronClaim, awaitLimits, type LoginChecks } from './access/login-checks.ts';
import { impatientTablesOf } from './features/lease/head-starts.ts';
import { onLockReport } from './features/advisory-locks/reports.ts';
import { LOCKS_LOST } from './features/advisory-locks/session-locks.ts';
import { reconcileLocks } from './features/advisory-locks/taking.ts';
import { Context } from './context.ts';
import type { Coroutine, SessionHooks } from './context.ts';
import { AttemptSegment } from './backend/attempt-segment.ts';
import { COPY_FAIL } from './backend/injected.ts';
import { Dispatcher, type Dispatched } from './query/dispatch.ts';
import { duplicateUnderLock } from './features/advisory-locks/unforeseen.ts';
import { translateRewriteError, withoutOwnBlock } from './backend/rewrite-error.ts';
import { isStatement } from './query/look-ahead.ts';
import { isReadOnly } from './query/route.ts';
import type { RunningRead } from './running-reads.ts';
import { ClientOutbox } from './frontend/client-outbox.ts';
import type { Outbox } from './outbox.ts';
import type { Commits, LockCarrier } from '../ports/commits.ts';
import type { ConflictVictim, WatchedTransaction } from '../ports/conflicts.ts';
import type { DdlAnnouncer } from '../ports/schema.ts';
import type { CancelKey } from './backend/backend-socket.ts';
import type { Backend } from './backend/backend.ts';
import { takeOwnFailure, takeAbort } from './commit/rollback.ts';
import { Batch } from './query/batch.ts';
import { loseConflict, restoreReadOnlyDefault } from './query/fail.ts';
import { moveSequenceAfterDuplicate, recordDuplicate } from './features/sequences/sequences.ts';
import { beginReads } from './features/reads/reads.ts';
import { ClientSegment, PassSegment } from './backend/segments.ts';
import type { Segment } from './backend/segments.ts';
import { IdleTimeouts } from './backend/idle-timeouts.ts';
import { ServerLink } from './backend/server-link.ts';
import type { TimeSlice } from './time-slice.ts';
import { handleCancel, refusesAbort, waitFor } from './wait.ts';
import type { XidPolicy } from '../sql/stored-xids.ts';
import { RollbackWatch } from './features/rollback-watch.ts';
import { RoutedSession } from './features/router/routed-session.ts';

/** The bytes of input that may be buffered while the session is busy. Beyond that, the client's socket is paused. */
const HIGH_WATER = 64 * 1024;
/**
 * The bytes of input that may be buffered before the client is authenticated, whatever the message. PostgreSQL accepts
 * authentication messages of up to 64 kB.
 */
export const AUTHENTICATION_BYTES = 2 * HIGH_WATER;
/**
 * The bytes of input that may be buffered in order to reach a router's acknowledgment behind them: its window, and the
 * longest message.
 */
const ACKNOWLEDGMENT_DISTANCE = (1024 + 64) * 1024 * 1024;
/**
 * A transaction that locks whole tables is protected from being aborted by younger transactions. After this many
 * milliseconds of idleness, it loses the protection until its next statement.
 */
const PRIORITY_IDLE_TIMEOUT = 1000;
/** Zero bytes that complete a partly forwarded CopyData message when the proxy aborts a COPY. */
const PADDING = Buffer.alloc(64 * 1024);

export interface EngineOptions {
  readonly database: string;
  /**
   * The client's initial value of default_transaction_read_only. It cannot be read from the backend, where the proxy
   * overrides the setting.
   */
  readonly readOnly: boolean;
  /** True if the client is a router. */
  readonly isRouted?: boolean;
  /** Checks the authentication exchange between the client and PostgreSQL. */
  readonly authentication: Authentication;
  readonly checks?: LoginChecks;
  readonly commits: Commits;
  readonly ddl: DdlAnnouncer;
  readonly locks: LockCarrier;
  readonly classifier: Classifier;
  readonly hooks: SessionHooks;
  readonly backend: Backend;
  /** Called during startup, when `backend.key` has been set. */
  readonly onKey: (key: CancelKey) => void;
  readonly onActivityRequest?: (notice: string) => void;
  /** Called if a router has moved the session here, with the process ID that its client got at login. */
  readonly onMoved?: (formerPid: number) => void;
  /** Runs `step` and then flushes the output to both sockets. Used for events from timers and from the cluster. */
  readonly run: (step: () => void) => void;
  /** Without a time slice, the engine handles all of its input at once. */
  readonly slice?: TimeSlice;
  readonly retryBytes: number;
  /** The maximum bytes of buffered client input. A session that exceeds it is terminated. */
  readonly maxInput?: number | undefined;
  /**
   * Terminates the session with this error, for example when it has lost its advisory locks in the cluster. If a commit
   * is in progress, the client gets its outcome first.
   */
  readonly onLost: (error: PgError) => void;
  readonly statementRetries: number;
  readonly readmissionTimeout?: number | undefined;
  readonly walAudit?: WalAudit | undefined;
  readonly storedXids?: XidPolicy | undefined;
}

/**
 * The protocol logic of one session, without sockets: it takes bytes from client and server, and produces the bytes to
 * send. A client's message is either forwarded unchanged or handled by a coroutine. Only one coroutine runs at a time,
 * and later messages wait for it.
 */
export class Engine implements ConflictVictim {
  readonly isClient = true;
  readonly toClient = new ClientOutbox();
  readonly #options: EngineOptions;
  readonly #context: Context;
  readonly #link: ServerLink;
  readonly #stream = new ClientStream();
  readonly #dispatcher: Dispatcher;
  readonly #idleTimeouts: IdleTimeouts;
  readonly #routed: RoutedSession | undefined;
  readonly #rollbacks: RollbackWatch;
  #retry: PassSegment | undefined;
  /**
   * True if the session's wait in the retry queue is over, but its next statement has not been dispatched yet. A
   * session joins that queue after it has lost a conflict.
   */
  #hasRetrySlot = false;
  #pumping = false;
  /** The time of the server's last reply in a transaction that locks whole tables, in monotonic milliseconds. */
  #answeredAt = 0;
  /**
   * A COPY that the proxy aborted in the middle of a CopyData message, by filling the message with zero bytes. The
   * server may report those bytes as invalid data, and the client must not see that error.
   */
  #padded: Segment | undefined;

  constructor(options: EngineOptions) {
    this.#options = options;
    const { backend, commits, database } = options;
    this.#rollbacks = new RollbackWatch(
      async (hasEnded) => (await commits.endHeadStarts?.(database, backend.pid, hasEnded)) === true,
    );
    const readOnly = commits.isFollower ? 'always' : options.readOnly;
    this.#link = new ServerLink(this.toClient, backend.statements, readOnly, {
      error: (segment, sqlstate, message) => this.#onError(segment, sqlstate, message),
      authentication: (message) => this.#onAuthentication(message),
      refusesWrites: () => commits.refusal(database) !== undefined,
      key: (pid, key) => {
        backend.key = { pid, key };
        options.onKey(backend.key);
      },
      segmentDone: (segment) => this.#onSegmentDone(segment),
      defersReady: () => this.#routed?.defersReady(!this.#isBusy) === true || this.#awaitsLimits,
      changedNoRow: () => this.#context.transaction.mark('changed no row'),
      activityRequest: (notice) => options.onActivityRequest?.(notice),
      lockReport: (notice, stack) => onLockReport(this.#context, notice, stack),
      temporaryMayLock: () => backend.temporary.mayLockUnseen(),
      watchesRollbacks: () => this.#rollbacks.isWatching,
      holds: (type, message) => this.#holds(type, message),
    });
    this.#context = new Context({
      ...options,
      link: this.#link,
      stream: this.#stream,
      wake: () => this.wake(),
      fail: (error) => this.#abort(error),
    });
    if (options.isRouted === true)
      this.#context.router = this.#routed = new RoutedSession(this.#context, options.onMoved);
    this.#dispatcher = new Dispatcher(this.#context, options.retryBytes);
    this.#idleTimeouts = new IdleTimeouts(this.#context);
    const startup = new PassSegment(false);
    startup.closed = true;
    this.#context.activity.authenticate(this.#authenticate(this.#link.add(startup)));
  }

  get toServer(): Outbox {
    return this.#link.toServer;
  }

  /** Takes the server's default_transaction_read_only, which applies from the next transaction on. */
  setDefaultReadOnly(isOn: boolean): void {
    this.#link.defaultReadOnly = isOn;
  }

  /** True if so much input is buffered that the client's socket should be paused. */
  get congested(): boolean {
    if (this.#context.activity.state === 'authenticating') return this.#buffered > AUTHENTICATION_BYTES;
    if (this.#routed?.channel.awaitsAcknowledgment !== true) return this.#hasEnoughInput;
    return this.#exceedsMaxInput || this.#buffered > ACKNOWLEDGMENT_DISTANCE;
  }

  get #hasEnoughInput(): boolean {
    if ((this.#routed?.channel.backlog ?? 0) > HIGH_WATER) return true;
    return this.#stream.buffered > HIGH_WATER && (this.#exceedsMaxInput || !this.#stream.needsInput());
  }

  get #buffered(): number {
    return this.#stream.buffered + (this.#routed?.channel.backlog ?? 0);
  }

  get #exceedsMaxInput(): boolean {
    return this.#buffered > (this.#options.maxInput ?? Infinity);
  }

  /** True if no transaction is open and no reply is outstanding. */
  get idle(): boolean {
    return !this.#isBusy && this.#link.status === 'I';
  }

  get #awaitsLimits(): boolean {
    return this.#options.checks?.limits !== undefined && this.#context.activity.state === 'authenticating';
  }

  get #isBusy(): boolean {
    return this.#context.activity.state !== 'dispatching' || this.#link.queue.length > 0;
  }

  /** True from PREPARE TRANSACTION until the outcome is known. */
  get committing(): boolean {
    return this.#context.phase.isCommitting;
  }

  /** The error of the conflict that the current transaction has lost. Undefined again after the rollback. */
  get conflict(): PgError | undefined {
    return this.#context.phase.aborted?.error;
  }

  /** True if the client has sent Terminate, or has disconnected. */
  get terminated(): boolean {
    return this.#context.activity.hasClientLeft;
  }

  /** True if the client has received the server's FATAL error, and so knows why the connection closes. */
  get hasForwardedFatal(): boolean {
    return this.#link.fatal && !this.#context.backend.isFatalWithheld;
  }

  /** True if only part of a message has been sent to the client, so that no other message can be inserted. */
  get midMessage(): boolean {
    return this.#link.midMessage;
  }

  fromClient(chunk: Buffer): void {
    // Check the session's advisory locks first. They may have expired during a stall of this process, and the event
    // that reports their loss may not have been handled yet.
    const advisory = this.#context.advisoryIfUsed;
    if (advisory?.areLocksValid === false) return this.#options.onLost(LOCKS_LOST);
    advisory?.resume();
    if (this.#routed === undefined) this.#stream.push(chunk);
    else this.#routed.channel.receive(chunk);
    if (this.#exceedsMaxInput) return this.#options.onLost(INPUT_TOO_LARGE);
    this.#pump();
  }

  fromServer(chunk: Buffer): void {
    this.#link.push(chunk);
    this.#routed?.received(chunk.length);
    this.#pump();
  }

  watchRollbacks(): WatchedTransaction | undefined {
    this.#rollbacks.beforeOffer();
    const { activity, possibleLocks, backend } = this.#context;
    const maySkipChecks = backend.maySkipChecks || backend.statements.hasBoundReplicationRole;
    return activity.state === 'closed' ? undefined : { searchFrom: possibleLocks?.from, maySkipChecks };
  }

  /** True while a reply of the server is held back, so that its socket should be paused. */
  get holdsReply(): boolean {
    return this.#link.isHeld;
  }

  #holds(type: number, message: Buffer): boolean {
    const wait = this.#context.backend.isLost ? undefined : this.#rollbacks.before(type, message);
    void wait?.then(() =>
      this.#options.run(() => {
        this.#link.resume();
        this.#pump();
      }),
    );
    return wait !== undefined;
  }

  serverClosed(): void {
    this.#context.backend.isLost = true;
    // The last replies may have the answer to PREPARE TRANSACTION, or the reason for the end.
    this.#link.resume();
    this.#context.phase.interruptCommit(SERVER_LOST);
    if (this.#context.phase.isCommitting) this.#pump();
    else this.toClient.release();
  }

  clientClosed(): void {
    this.#context.activity.clientLeft();
    if (this.committing && this.#routed !== undefined) this.wake();
  }

  /**
   * Releases the session's resources after both connections have closed. If a commit is in progress, the coordinator
   * finishes it without the session.
   */
  closed(): void {
    // Outstanding replies will never arrive, so an abort must stop waiting for them.
    this.#context.phase.abortEnded();
    this.#context.activity.close();
    this.#idleTimeouts.update();
    this.#context.retries.leaveQueue();
    const release = (): void => {
      this.#context.resetTransaction();
      this.#context.advisoryIfUsed?.close();
      this.#context.call.end();
    };
    const wait = this.#rollbacks.beforeRelease();
    if (wait === undefined) release();
    else void wait.then(release);
  }

  /**
   * Records that a client's cancel request is being sent to the server. Call the returned function when the server has
   * received it.
   */
  cancelling(): () => void {
    const context = this.#context;
    context.backend.clientCancels += 1;
    return () => {
      context.backend.clientCancels -= 1;
      this.wake();
    };
  }

  /**
   * Handles a client's cancel request. Returns true if it must not be forwarded to the server, because the statement
   * waits inside the proxy or is already committing.
   */
  cancel(): boolean {
    return handleCancel(this.#context);
  }

  get unpreparedGid(): Gid | undefined {
    return this.#context.phase.unprepared;
  }

  get usesLease(): boolean {
    return this.#context.usesLease;
  }

  impatientTables(database: string): Promise<string[]> | undefined {
    const isOpen = this.#isBusy || this.#link.status !== 'I';
    return isOpen && this.#context.database === database ? impatientTablesOf(this.#context) : undefined;
  }

  /** The last unanswered request, if it runs without the lease in a transaction block that may still write. */
  runningRead(database: string): RunningRead | undefined {
    const context = this.#context;
    const { queue, status, controlInFlight, requestedAt } = this.#link;
    const request = queue.at(-1);
    if (request === undefined || context.database !== database || (status !== 'T' && controlInFlight === 0)) return;
    if (!context.usesLease || context.transaction.lease.hasPriority || isReadOnly(context)) return;
    return { request, requestedAt };
  }

  get precedence(): Gid | undefined {
    const { hasTableLockPriority: hasConflictPriority, gid, lease } = this.#context.transaction;
    if (lease.hasPriority && !this.#context.phase.isAborted()) return gid;
    if (!hasConflictPriority || this.#link.status !== 'T') return undefined;
    return this.#isBusy || performance.now() - this.#answeredAt < PRIORITY_IDLE_TIMEOUT ? gid : undefined;
  }

  abort(error: PgError): boolean {
    const { lease, hasRun } = this.#context.transaction;
    // Ignore the abort if the transaction is still waiting for the lease before its first statement. It has no locks
    // yet and cannot block a replay, so the abort was meant for the session's previous transaction. A deadlock (40P01)
    // is the exception, because it can concern the wait for the lease itself.
    const hasNoLocks = !hasRun && (lease.ticket?.state === 'waiting' || lease.claim?.isNew === true);
    return (!hasNoLocks || error.sqlstate === '40P01') && this.#abort(error);
  }

  #abort(error: PgError): boolean {
    const context = this.#context;
    const link = this.#link;
    if (!context.phase.isNormal || this.idle || context.activity.state === 'closed' || refusesAbort(context))
      return false;
    context.phase.abort(error, { isReported: false });
    context.transaction.lostConflict();
    if (!context.isSettled) {
      if (link.copying) this.#failCopy();
      context.backend.interrupt(
        () => context.phase.isAborted() && !context.isSettled && !context.backend.isLost,
        context.wake,
      );
    }
    this.wake();
    return true;
  }

  #failCopy(): void {
    const [segment] = this.#link.queue;
    this.#link.copying = false;
    if (segment instanceof ClientSegment) segment.copying = false;
    // CopyFail cannot be sent in the middle of a CopyData message, and the client may be slow to send the rest. Fill
    // the rest of the message with zero bytes.
    for (let rest = this.#stream.rest; rest > 0; rest -= PADDING.length)
      this.#link.toServer.push(PADDING.subarray(0, Math.min(rest, PADDING.length)));
    if (this.#stream.rest > 0) this.#padded = segment;
    this.#stream.dropRest();
    this.#link.toServer.push(COPY_FAIL);
  }

  wake(): void {
    this.#options.run(() => {
      this.#routed?.channel.resume();
      this.#pump();
    });
  }

  #pump(): void {
    if (this.#pumping) return;
    this.#pumping = true;
    try {
      while (this.toClient.finalError === undefined && this.#step());
      this.#idleTimeouts.update();
      if (this.#stream.buffered === 0) this.#context.slice?.restart();
      if (this.#routed !== undefined && !this.#hasEnoughInput) this.#routed.channel.sendCredit();
    } finally {
      this.#pumping = false;
    }
  }

  /** Takes one step. Returns false if nothing more can be done until the next event. */
  #step(): boolean {
    // A partly forwarded message must be completed before anything else is sent to the server.
    if (this.#stream.rest > 0) return this.#restOfCopyData();
    const { activity } = this.#context;
    if (activity.state !== 'dispatching') return activity.resume();
    const next = this.#lostConflict() ?? this.#next();
    if (typeof next === 'object') activity.start(next);
    return next !== 'wait';
  }

  /** Chooses what to do next. The session's own pending work comes before the client's next message. */
  #next(): Dispatched {
    const context = this.#context;
    // A cancel request from the proxy is in flight, and could cancel any statement that is sent now.
    if (context.backend.ownCancel?.done === false) return 'wait';
    const own = (this.#link.queue.length === 0 ? this.#housekeeping() : undefined) ?? this.#routed?.next();
    if (own !== undefined) return own;
    const slot = !this.#hasRetrySlot && this.#beginsTransaction ? context.joinRetryQueue() : undefined;
    if (slot !== undefined) return this.#waitInRetryQueue(slot);
    const next = this.#dispatcher.next();
    if (next !== 'wait') this.#hasRetrySlot = false;
    else if (context.isSettled) {
      context.transaction.lease.claim?.statementsEnded();
      context.transaction.sequenceTurn.end();
    }
    return next;
  }

  *#waitInRetryQueue(slot: RetrySlot): Coroutine {
    const error = yield* waitFor(this.#context, 'retry queue', { isOver: () => slot.granted });
    if (error === undefined) this.#hasRetrySlot = true;
    else yield* this.#dispatcher.refuse(error);
  }

  /** True if the client's next message begins a transaction, implicit or explicit. */
  get #beginsTransaction(): boolean {
    const { queue, open, status } = this.#link;
    if (status !== 'I' || queue.length > 0 || open !== undefined) return false;
    const type = this.#stream.peek();
    return type !== undefined && isStatement(type);
  }

  /** Forwards the next piece of a partly forwarded CopyData message, whatever state the session is in. */
  #restOfCopyData(): boolean {
    if (!this.#stream.next()) return false;
    this.toServer.range(this.#stream.bytes, this.#stream.start, this.#stream.end);
    return true;
  }

  #lostConflict(): Coroutine | undefined {
    const { open } = this.#link;
    if (!this.#context.phase.isAborted() || this.idle) return undefined;
    return open === undefined ? loseConflict(this.#context) : new Batch(this.#context, open).run(false);
  }

  /**
   * Does the cleanup that is possible only when the server has answered all messages. Returns a coroutine if one must
   * run before the client's next message.
   */
  #housekeeping(): Coroutine | undefined {
    const context = this.#context;
    // An idle session has no transaction left to roll back.
    if (this.idle) context.phase.abortEnded();
    if (this.#link.status === 'I') {
      context.phase.blockEnded();
      if (!this.#hasRetrySlot) context.retries.leaveQueue();
      if (context.transaction.needsCleanup) context.resetTransaction();
      context.advisoryIfUsed?.transactionEnded();
      context.advisoryIfUsed?.stopTracking();
    }
    // Without savepoints, PostgreSQL releases the locks of a failed transaction at once.
    if (this.#link.status === 'E' && !context.transaction.isMarked('savepoints')) context.transaction.lease.release();
    if (context.hasLocksToReconcile && this.#link.status !== 'E' && !context.backend.isLost)
      return reconcileLocks(context, 'extended');
    if (context.sequenceFailures.hasDuplicate && this.#link.status === 'I' && !context.backend.isLost)
      return afterDuplicateKey(context);
    if (this.#idleTimeouts.areSuspended) return this.#idleTimeouts.resume();
    const retry = this.#retry;
    this.#retry = undefined;
    if (retry !== undefined) return this.#dispatcher.repeat(retry);
    return !this.#link.serverReadOnly && this.#link.status === 'I' ? restoreReadOnlyDefault(context) : undefined;
  }

  /** Forwards the client's password messages, and nothing else, until the server's first ReadyForQuery. */
  *#authenticate(startup: PassSegment): Coroutine {
    while (!startup.done) {
      while (this.#stream.peek() === Frontend.password && this.#stream.next()) {
        const { bytes, start, end } = this.#stream;
        const refusal = this.#options.authentication.fromClient(bytes.subarray(start, end));
        if (refusal === undefined) this.toServer.range(bytes, start, end);
        else this.#options.onLost(refusal);
      }
      yield;
    }
    const { limits, cron } = this.#options.checks ?? {};
    if (limits !== undefined) yield* awaitLimits(this.#context, limits);
    this.#context.activity.authenticated();
    yield* beginReads(this.#context);
    if (cron !== undefined) yield* awaitCronClaim(this.#context, cron);
  }

  #onAuthentication(message: Buffer): Buffer | undefined {
    const refusal = this.#options.authentication.fromServer(message);
    if (refusal !== undefined) this.#options.onLost(refusal);
    return refusal === undefined ? this.#options.authentication.forClient(message) : undefined;
  }

  #onSegmentDone(segment: Segment): void {
    if (this.#context.transaction.hasTableLockPriority) this.#answeredAt = performance.now();
    if (segment === this.#context.gate) this.#context.leaveGate();
    if (segment instanceof PassSegment && segment.retry) this.#retry = segment;
  }

  #onError(segment: Segment | undefined, sqlstate: string, message: Buffer): Buffer | 'drop' | undefined {
    const context = this.#context;
    if (this.#link.fatal) {
      // A prepared transaction outlives its backend and may still commit. During a commit, withhold the FATAL error so
      // that the client gets the real outcome first.
      context.backend.isFatalWithheld = context.phase.isCommitting;
      return context.phase.isCommitting ? 'drop' : undefined;
    }
    if (segment === undefined) return undefined;
    if (segment instanceof AttemptSegment && segment.isDiscarded) return 'drop';
    if (segment === context.gate) {
      recordDuplicate(context, sqlstate, message);
      // The code that runs the CALL reports the error later, and may replace it with a more precise cause.
      return 'drop';
    }
    const cause = sqlstate === '25P02' && segment.isFromClient ? takeOwnFailure(context) : undefined;
    if (cause !== undefined) return cause;
    if (context.phase.isAborted() && (sqlstate === '57014' || segment === this.#padded)) {
      if (segment instanceof ClientSegment && segment.repeatable) {
        segment.withheld = true;
        return 'drop';
      }
      return takeAbort(context);
    }
    const lost = context.phase.reportDoomed(sqlstate);
    if (lost !== undefined) return errorResponse(lost);
    recordDuplicate(context, sqlstate, message);
    const conflict = duplicateUnderLock(context, sqlstate, message);
    if (conflict !== undefined) return errorResponse(conflict);
    if (sqlstate === '25006' && segment instanceof PassSegment && segment.implicit)
      return this.#onMisclassifiedRead(segment, message);
    if (sqlstate === '25001' && segment instanceof ClientSegment && segment.after !== undefined)
      return withoutOwnBlock(message);
    if (segment instanceof ClientSegment && segment.rewrite !== undefined)
      return translateRewriteError(message, segment.rewrite, segment.offset);
    if (segment instanceof ClientSegment && segment.offset > 0) return shiftPosition(message, segment.offset);
    return undefined;
  }

  /**
   * Handles error 25006 from a statement that was forwarded as a read but tried to write. If possible, drops the error
   * so that the statement is run again as a write.
   */
  #onMisclassifiedRead(segment: PassSegment, message: Buffer): Buffer | 'drop' | undefined {
    if (this.#link.clientReadOnly) return undefined;
    this.#dispatcher.reclassifyAsWrite(segment);
    const repeatable = segment.retained !== undefined && !segment.rows && this.#link.queue.length === 1;
    if (repeatable) {
      segment.retry = true;
      // Make later messages wait, so that none runs before the retry.
      this.#link.markControl(segment);
      return 'drop';
    }
    return editError(message, () => undefined, {
      H: 'The statement was classified as a read, but it writes. Retry it, or run it in a transaction block.',
    });
  }
}

function* afterDuplicateKey(context: Context): Coroutine {
  yield* moveSequenceAfterDuplicate(context);
}

/** Makes an error's position relative to the client's whole Query, of which the server saw only one part. */
function shiftPosition(message: Buffer, characters: number): Buffer {
  if (readError(message).position === undefined) return message;
  return editError(message, (code, value) => (code === 'P' ? String(Number(value) + characters) : undefined));
}

/** The error for a client whose backend closed the connection without sending a FATAL error itself. */
export const SERVER_LOST = new PgError('57P01', 'the connection to the local PostgreSQL server was lost', {
  severity: 'FATAL',
});
