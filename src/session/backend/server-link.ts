import { ACTIVITY_NOTICE, ADVISORY_LOCK_NOTICE, TEMPORARY_LOCKING_NOTICE } from '../../sql/kinds.ts';
import { RULE_COLUMN } from '../../sql/notifications/notify.ts';
import {
  isFatal,
  parameterStatus,
  readBackendKey,
  readErrorFields,
  readParameterStatus,
  readReady,
  readSqlState,
  textRow,
} from '../../wire/backend-messages.ts';
import { Backend, ProtocolViolation } from '../../wire/codes.ts';
import type { TransactionStatus } from '../../wire/codes.ts';
import { ServerStream } from '../../wire/server-stream.ts';
import type { ServerSink } from '../../wire/server-stream.ts';
import type { ClientOutbox } from '../frontend/client-outbox.ts';
import { Outbox } from '../outbox.ts';
import { ClientSegment, InjectedSegment, PassSegment } from './segments.ts';
import { isOwnDebugging, withoutOwnCalls } from './own-calls.ts';
import type { Segment } from './segments.ts';
import { NotifyTrace, Senders } from '../features/notifications/notifications.ts';
import type { Statements } from './statements.ts';

const READ_ONLY_SETTING = 'default_transaction_read_only';
/**
 * The proxy replaces NOTIFY in a rule with a query, whose RowDescription must be hidden from the client. This is the
 * length of that message, so RowDescriptions of other lengths need no inspection.
 */
const RULE_RESULT_LENGTH = textRow(RULE_COLUMN, '').description.length;
/** The command tags of the statements that drop prepared statements. */
const FORGETTING_TAG = /^(DEALLOCATE|DISCARD ALL)/;
const PREPARE_TAG = /^PREPARE(?! )/;

export interface LinkEvents {
  /**
   * Decides what the client gets for an ErrorResponse. Returns a replacement, 'drop', or undefined to forward the
   * error. `segment` is undefined if no statement is running, as for a FATAL error in an idle session.
   */
  error(segment: Segment | undefined, sqlstate: string, message: Buffer): Buffer | 'drop' | undefined;
  /** Returns the Authentication message to forward, or undefined if the client is refused and the session ends. */
  authentication(message: Buffer): Buffer | undefined;
  /** Whether this node refuses writes. Called at login, to choose the value of in_hot_standby that the client sees. */
  refusesWrites(): boolean;
  /** Called during startup with the backend's process ID and cancel key. */
  key(pid: number, key: Buffer): void;
  segmentDone(segment: Segment): void;
  /** Called before a ReadyForQuery is forwarded. Returns true if the session sends it later instead. */
  defersReady?(): boolean;
  /** Called when the server reports that the use of a temporary object may lock permanent rows. */
  temporaryMayLock(): void;
  /** Called with a part of the report of an advisory lock, and the call stack of that notice. */
  lockReport(notice: string, stack: string): void;
  /** Called when the backend asks about the sessions of other nodes. */
  activityRequest(notice: string): void;
  /** Called when an UPDATE or DELETE has changed no row. */
  changedNoRow(): void;
  /** Whether `holds` must also be asked about each CommandComplete. */
  watchesRollbacks?(): boolean;
  /** Returns true if the message and all later ones must wait for `ServerLink.resume`. */
  holds?(type: number, message: Buffer): boolean;
}

/** The length of a CommandComplete with the tag `UPDATE 0` or `DELETE 0`. */
const NO_ROW_LENGTH = 14;

/** Tests the digit first, which saves decoding nearly all other tags. */
const reportsNoRow = (message: Buffer): boolean =>
  message[NO_ROW_LENGTH - 2] === 0x30 && /^(?:UPDATE|DELETE) 0/.test(message.toString('latin1', 5));

/**
 * The protocol state of a session's connection to PostgreSQL. Tracks the status that the server reports and the
 * unanswered requests (one `Segment` per expected ReadyForQuery), and decides which replies the client gets.
 */
export class ServerLink implements ServerSink {
  readonly toClient: ClientOutbox;
  readonly toServer = new Outbox();
  readonly queue: Segment[] = [];
  readonly notifyTrace = new NotifyTrace();
  status: TransactionStatus = 'I';
  /** True while the backend has default_transaction_read_only on, so that a forwarded read cannot write. */
  serverReadOnly = true;
  /** The value of default_transaction_read_only that the client sees. */
  clientReadOnly: boolean;
  /** The value that RESET gives `clientReadOnly`. A reload of the server's configuration may change it. */
  defaultReadOnly: boolean;
  /** The value that the client has set, if any. */
  #chosenReadOnly: boolean | undefined;
  /** The state of `#chosenReadOnly` before the current transaction changed it, to be restored on rollback. */
  #readOnlyBefore: { readonly chosen: boolean | undefined } | undefined;
  encoding = 'UTF8';
  standardStrings = true;
  /** The session user. */
  user = '';
  /** The number of unanswered requests that may begin or end a transaction. */
  controlInFlight = 0;
  #idleAt = performance.now();
  /** When the last request was queued, in monotonic milliseconds. */
  requestedAt = 0;
  /** True while the server waits for the client's CopyData. */
  copying = false;
  /** True once the server has sent a FATAL error, and is about to close the connection. */
  fatal = false;

  readonly #stream = new ServerStream(this);
  readonly #senders = new Senders();
  readonly #events: LinkEvents;
  readonly #statements: Statements;
  /** True on a follower, where the client's setting has no effect. */
  readonly #isAlwaysReadOnly: boolean;
  #reportedReadOnly: boolean | undefined;
  #ownFailure: Buffer | undefined;

  constructor(toClient: ClientOutbox, statements: Statements, readOnly: boolean | 'always', events: LinkEvents) {
    this.toClient = toClient;
    this.#statements = statements;
    this.#isAlwaysReadOnly = readOnly === 'always';
    this.clientReadOnly = this.defaultReadOnly = readOnly !== false;
    this.#events = events;
  }

  /** The last time at which the backend had no snapshot, in monotonic milliseconds. */
  get idleAt(): number {
    return this.#idleAt;
  }

  /** Records that no transaction is open, or that the open one has not taken its snapshot yet. */
  markIdle(): void {
    this.#idleAt = performance.now();
  }

  push(chunk: Buffer): void {
    this.#stream.push(chunk);
  }

  holds(type: number, message: Buffer): boolean {
    return this.#events.holds?.(type, message) === true;
  }

  get isHeld(): boolean {
    return this.#stream.isHeld;
  }

  resume(): void {
    this.#stream.resume();
  }

  /** True if only part of a message has been forwarded to the client so far. */
  get midMessage(): boolean {
    return this.#stream.midMessage;
  }

  add<S extends Segment>(segment: S, ...bytes: readonly Buffer[]): S {
    this.queue.push(segment);
    this.requestedAt = performance.now();
    if (segment.control) this.controlInFlight++;
    this.toServer.push(...bytes);
    return segment;
  }

  /** Marks a queued request as transaction control, so that the client's later messages wait for its reply. */
  markControl(segment: Segment): void {
    if (segment.control) return;
    segment.control = true;
    this.controlInFlight++;
  }

  /** The last request in the queue, if its Sync has not been sent yet. */
  get open(): Segment | undefined {
    const last = this.queue.at(-1);
    return last?.closed === false ? last : undefined;
  }

  /** If one of the proxy's own statements has failed the transaction, returns that error and forgets it. */
  takeOwnFailure(): Buffer | undefined {
    const failure = this.#ownFailure;
    this.#ownFailure = undefined;
    return failure;
  }

  wants(type: number, length: number): boolean {
    if (type === Backend.rowDescription && length === RULE_RESULT_LENGTH) return true;
    switch (type) {
      case Backend.error:
      case Backend.ready:
      case Backend.parameterStatus:
      case Backend.backendKeyData:
      case Backend.authentication:
      case Backend.notification:
      case Backend.notice:
        return true;
      case Backend.commandComplete:
        if (this.queue.length === 0) return false;
        if (this.#events.watchesRollbacks?.() === true) return true;
        if (length === NO_ROW_LENGTH && (this.status === 'T' || !(this.queue[0] instanceof PassSegment))) return true;
        return this.queue[0].forgets.length > 0 || this.queue[0].wants(type);
      default:
        return this.queue.length > 0 && this.queue[0].wants(type);
    }
  }

  stream(type: number): boolean {
    if (this.queue.length === 0) return true;
    const segment = this.queue[0];
    if (type === Backend.copyInResponse) this.copying = true;
    else if (type === 0x31) this.#acknowledgeParse(segment);
    else if (type === 0x33) this.#acknowledgeClose(segment);
    return segment.stream(type);
  }

  whole(type: number, message: Buffer): boolean {
    switch (type) {
      case Backend.ready:
        return this.#ready(message);
      case Backend.error:
        return this.#error(message);
      case Backend.parameterStatus:
        return this.#parameter(message);
      case Backend.backendKeyData: {
        const { pid, key } = readBackendKey(message);
        this.#events.key(pid, key);
        return true;
      }
      case Backend.authentication: {
        const filtered = this.#events.authentication(message);
        if (filtered === undefined) return false;
        if (filtered === message) return true;
        this.toClient.push(filtered);
        return false;
      }
      case Backend.rowDescription:
        if (message.length === RULE_RESULT_LENGTH && message.includes(RULE_COLUMN)) return false;
        return this.#toSegment(type, message);
      case Backend.notification:
        return this.#senders.pass(message) && this.#toSegment(type, message);
      case Backend.notice:
        return this.#notice(message);
      case Backend.commandComplete:
        if (reportsNoRow(message)) this.#events.changedNoRow();
        this.#acknowledgeCommand(this.queue[0], message);
        return this.#toSegment(type, message);
      default: {
        const segment = this.queue[0];
        if (type === Backend.closeComplete) this.#acknowledgeClose(segment);
        return segment.whole(type, message);
      }
    }
  }

  /**
   * Passes an inspected message to the request that it answers: to `whole` if that request wants it, else to `stream`.
   */
  #toSegment(type: number, message: Buffer): boolean {
    const segment = this.queue.at(0);
    return segment?.wants(type) === true ? segment.whole(type, message) : this.stream(type);
  }

  forward(bytes: Buffer, start: number, end: number): void {
    this.toClient.range(bytes, start, end);
  }

  /** Sets the client's value of default_transaction_read_only. With `inTransaction`, a rollback undoes the change. */
  setReadOnly(value: boolean | 'reset', inTransaction: boolean): void {
    if (inTransaction) this.#readOnlyBefore ??= { chosen: this.#chosenReadOnly };
    this.#chosenReadOnly = value === 'reset' ? undefined : value;
    this.updateReadOnly();
  }

  /** Makes `clientReadOnly` the value that the client has set, or else the current default. */
  updateReadOnly(): void {
    this.clientReadOnly = this.#isAlwaysReadOnly || (this.#chosenReadOnly ?? this.defaultReadOnly);
    this.reportReadOnly();
  }

  /** Makes the transaction's change of `clientReadOnly` permanent. Called when the transaction commits. */
  keepReadOnly(): void {
    this.#readOnlyBefore = undefined;
  }

  /** Undoes an uncommitted change of `clientReadOnly`. Called when the transaction ends. */
  undoReadOnly(): void {
    if (this.#readOnlyBefore === undefined) return;
    this.#chosenReadOnly = this.#readOnlyBefore.chosen;
    this.#readOnlyBefore = undefined;
    this.updateReadOnly();
  }

  /** Sends the client a ParameterStatus if its value of default_transaction_read_only has changed. */
  reportReadOnly(): void {
    if (this.#reportedReadOnly === this.clientReadOnly) return;
    this.#reportedReadOnly = this.clientReadOnly;
    this.toClient.push(parameterStatus(READ_ONLY_SETTING, this.clientReadOnly ? 'on' : 'off'));
  }

  #ready(message: Buffer): boolean {
    this.status = readReady(message);
    const segment = this.queue.shift();
    // PostgreSQL sends ReadyForQuery only in reply to a Query, FunctionCall or Sync.
    if (segment?.closed !== true) throw new ProtocolViolation('unexpected ReadyForQuery from the server');
    if (segment.control) this.controlInFlight--;
    segment.done = true;
    segment.status = this.status;
    this.copying = false;
    for (let i = segment.parsed; i < segment.parses.length; i++) this.#statements.withdraw(segment.parses[i]);
    if (this.status === 'I') {
      this.markIdle();
      // Forget the portals of the finished transaction. Skip this if the completed request was the proxy's own and more
      // requests are queued. The recorded portals then belong to the queued requests, which have yet to run.
      if (segment.isFromClient || this.queue.length === 0) this.#statements.endTransaction();
      // The proxy never simply forwards a COMMIT that can succeed. So if a forwarded statement has ended the
      // transaction block, the block was rolled back. Undo any change that it made to the client's read-only default.
      if (segment instanceof PassSegment) this.undoReadOnly();
    }
    if (segment.isFromClient || this.status !== 'E') this.#ownFailure = undefined;
    else this.#ownFailure ??= segment.failed;
    this.#events.segmentDone(segment);
    const isForClient = segment instanceof PassSegment && segment.forwardsReady && !segment.retry;
    return isForClient && this.#events.defersReady?.() !== true;
  }

  /**
   * Records what a completed PREPARE, DEALLOCATE or DISCARD ALL has done to the prepared statements. This is done at
   * once, because no later error undoes it. Doing it at ReadyForQuery could also forget a statement that the
   * client has prepared in between.
   */
  #acknowledgeCommand(segment: Segment, message: Buffer): void {
    const forgets = segment.forgets.at(0);
    const tag = forgets?.what === 'nothing' ? PREPARE_TAG : FORGETTING_TAG;
    if (forgets === undefined || !tag.test(message.toString('latin1', 5))) return;
    segment.forgets.shift();
    this.#statements.apply(forgets);
    if (forgets.what === 'everything') this.setReadOnly('reset', false);
  }

  #lockReport(fields: ReturnType<typeof readErrorFields>): void {
    this.#events.lockReport(fields['M'] ?? '', fields['W'] ?? '');
  }

  #notice(message: Buffer): boolean {
    const sqlstate = readSqlState(message);
    if (sqlstate === TEMPORARY_LOCKING_NOTICE) this.#events.temporaryMayLock();
    else if (sqlstate === ADVISORY_LOCK_NOTICE) this.#lockReport(readErrorFields(message));
    else if (sqlstate === ACTIVITY_NOTICE) this.#events.activityRequest(readErrorFields(message)['M'] ?? '');
    else if (!this.notifyTrace.read(message) && !isOwnDebugging(message, this.queue[0] instanceof InjectedSegment)) {
      this.toClient.onNotice?.();
      return this.#toSegment(Backend.notice, message);
    }
    return false;
  }

  #error(message: Buffer): boolean {
    const fields = readErrorFields(message);
    this.copying = false;
    if (isFatal(fields)) this.fatal = true;
    const segment = this.queue.at(0);
    if (segment !== undefined) segment.failed ??= Buffer.from(withoutOwnCalls(message));
    if (segment instanceof InjectedSegment && !this.fatal) return false;
    if (segment instanceof ClientSegment) {
      segment.copying = false;
      if (segment.after?.failed !== undefined) return false;
      segment.release();
    }
    const replaced = this.#events.error(segment, fields['C'] ?? '', message);
    if (replaced === 'drop') return false;
    const forClient = withoutOwnCalls(replaced ?? message);
    if (forClient !== message) this.toClient.push(forClient);
    return forClient === message;
  }

  #parameter(message: Buffer): boolean {
    const { name, value } = readParameterStatus(message);
    switch (name) {
      case READ_ONLY_SETTING: {
        this.serverReadOnly = value === 'on';
        // The proxy keeps this setting on in the backend, and tracks the client's value separately. So "off" must come
        // from the client, for example through a function. "on" comes from the proxy or from a rollback, and does not
        // affect the client's value.
        if (!this.serverReadOnly && this.clientReadOnly && !this.#isAlwaysReadOnly)
          this.clientReadOnly = this.#chosenReadOnly = false;
        this.reportReadOnly();
        return false;
      }
      case 'in_hot_standby':
        // A node that refuses writes reports itself as a standby, so that libpq with target_session_attrs=read-write
        // tries its next host.
        if (!this.#events.refusesWrites()) return true;
        this.toClient.push(parameterStatus(name, 'on'));
        return false;
      case 'session_authorization':
        this.user = Buffer.from(value, 'latin1').toString();
        return true;
      case 'client_encoding':
        this.encoding = value;
        return true;
      case 'standard_conforming_strings':
        this.standardStrings = value === 'on';
        return true;
      default:
        return true;
    }
  }

  #acknowledgeParse(segment: Segment): void {
    if (segment.parsed < segment.parses.length) this.#statements.confirm(segment.parses[segment.parsed++]);
  }

  #acknowledgeClose(segment: Segment): void {
    const name = segment.closes[segment.closedNames++];
    if (name !== undefined) this.#statements.remove(name);
  }
}
