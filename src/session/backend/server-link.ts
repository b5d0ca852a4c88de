import type { Forgets } from '../../sql/kinds.ts';
import { RULE_COLUMN } from '../../sql/notify.ts';
import {
  isFatal,
  parameterStatus,
  readBackendKey,
  readErrorFields,
  readParameterStatus,
  readReady,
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
import { Senders } from '../features/notifications.ts';
import type { Statements } from './statements.ts';

const READ_ONLY_SETTING = 'default_transaction_read_only';
/** Of the RowDescription that a rule's NOTIFY leaves in the answer to a Query: no other one has to be looked at. */
const RULE_RESULT_LENGTH = textRow(RULE_COLUMN, '').description.length;

export interface LinkEvents {
  /**
   * What an error of the client's statement becomes: other bytes, the same (undefined), or nothing. Without one: what
   * ends the session.
   */
  error(segment: Segment | undefined, sqlstate: string, message: Buffer): Buffer | 'drop' | undefined;
  /** What the client gets for an Authentication message; undefined: it is not let in, and the session is over. */
  authentication(message: Buffer): Buffer | undefined;
  /** Asked at login. */
  refusesWrites(): boolean;
  /** The server's process id and cancel key, during startup. */
  key(pid: number, key: Buffer): void;
  segmentDone(segment: Segment): void;
}

/**
 * The server side of a session: what has been sent and not yet been answered, the state that the server reports, and
 * what of its answers goes on to the client.
 */
export class ServerLink implements ServerSink {
  readonly toClient: ClientOutbox;
  readonly toServer = new Outbox();
  readonly queue: Segment[] = [];
  status: TransactionStatus = 'I';
  /** The server has default_transaction_read_only on: a read that is passed on can't write. */
  netArmed = true;
  /** What the client believes default_transaction_read_only to be. */
  clientReadOnly: boolean;
  #startupReadOnly: boolean;
  /** What it was before the transaction in progress changed it. */
  #readOnlyBefore: boolean | undefined;
  encoding = 'UTF8';
  standardStrings = true;
  /** The session user. */
  user = '';
  /** Segments not done that hold transaction control. */
  controlInFlight = 0;
  /** When no transaction was open last, in monotonic milliseconds: the one in progress began later. */
  idleAt = performance.now();
  /** The server waits for CopyData of a segment that is passed on. */
  copying = false;
  /** A FATAL error has been seen: the connection is about to close. */
  fatal = false;

  readonly #stream = new ServerStream(this);
  readonly #senders = new Senders();
  readonly #events: LinkEvents;
  readonly #statements: Statements;
  #reportedReadOnly: boolean | undefined;
  #ownFailure: Buffer | undefined;

  constructor(toClient: ClientOutbox, statements: Statements, readOnly: boolean, events: LinkEvents) {
    this.toClient = toClient;
    this.#statements = statements;
    this.clientReadOnly = readOnly;
    this.#startupReadOnly = readOnly;
    this.#events = events;
  }

  push(chunk: Buffer): void {
    this.#stream.push(chunk);
  }

  /** The rest of a message that goes to the client is still to come. */
  get midMessage(): boolean {
    return this.#stream.midMessage;
  }

  add<S extends Segment>(segment: S, ...bytes: readonly Buffer[]): S {
    this.queue.push(segment);
    if (segment.control) this.controlInFlight++;
    this.toServer.push(...bytes);
    return segment;
  }

  /** Marks transaction control in a segment that was added without knowing. */
  markControl(segment: Segment): void {
    if (segment.control) return;
    segment.control = true;
    this.controlInFlight++;
  }

  /** The last segment, if its Sync has not been sent. */
  get open(): Segment | undefined {
    const last = this.queue.at(-1);
    return last?.closed === false ? last : undefined;
  }

  /** Returns and forgets the error with which a statement of the session's own has failed the transaction. */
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
        if (isOwnDebugging(message, this.queue[0] instanceof InjectedSegment)) return false;
        this.toClient.onNotice?.();
        return this.#toSegment(type, message);
      default: {
        const segment = this.queue[0];
        if (type === Backend.closeComplete) this.#acknowledgeClose(segment);
        return segment.whole(type, message);
      }
    }
  }

  /** A message that was looked at goes the way that it would have gone otherwise. */
  #toSegment(type: number, message: Buffer): boolean {
    const segment = this.queue.at(0);
    return segment?.wants(type) === true ? segment.whole(type, message) : this.stream(type);
  }

  forward(bytes: Buffer, start: number, end: number): void {
    this.toClient.range(bytes, start, end);
  }

  /** `inTransaction`: undone if the transaction in progress is. */
  setReadOnly(value: boolean | 'reset', inTransaction: boolean): void {
    if (inTransaction) this.#readOnlyBefore ??= this.clientReadOnly;
    this.clientReadOnly = value === 'reset' ? this.#startupReadOnly : value;
    this.reportReadOnly();
  }

  /** The transaction in progress is committed. */
  keepReadOnly(): void {
    this.#readOnlyBefore = undefined;
  }

  /** It is over. */
  undoReadOnly(): void {
    if (this.#readOnlyBefore === undefined) return;
    this.clientReadOnly = this.#readOnlyBefore;
    this.#readOnlyBefore = undefined;
    this.reportReadOnly();
  }

  /** Tells the client a new value of the setting that the session keeps for it. */
  reportReadOnly(): void {
    if (this.#reportedReadOnly === this.clientReadOnly) return;
    this.#reportedReadOnly = this.clientReadOnly;
    this.toClient.push(parameterStatus(READ_ONLY_SETTING, this.clientReadOnly ? 'on' : 'off'));
  }

  #ready(message: Buffer): boolean {
    this.status = readReady(message);
    const segment = this.queue.shift();
    // PostgreSQL sends no ReadyForQuery unasked.
    if (segment?.closed !== true) throw new ProtocolViolation('unexpected ReadyForQuery from the server');
    if (segment.control) this.controlInFlight--;
    segment.done = true;
    segment.status = this.status;
    this.copying = false;
    for (let i = segment.parsed; i < segment.parses.length; i++) this.#statements.withdraw(segment.parses[i]);
    if (segment.failed === undefined) for (const forgets of segment.forgets) this.#forget(forgets);
    if (this.status === 'I') {
      this.idleAt = performance.now();
      // A portal that was bound behind a transaction of the proxy's own belongs to the next transaction.
      if (segment.ofClient || this.queue.length === 0) this.#statements.endTransaction();
      // What is passed on ends a block by rolling it back, if at all.
      if (segment instanceof PassSegment) this.undoReadOnly();
    }
    if (segment.ofClient || this.status !== 'E') this.#ownFailure = undefined;
    else this.#ownFailure ??= segment.failed;
    this.#events.segmentDone(segment);
    return segment instanceof PassSegment && segment.tellsReady && !segment.retry;
  }

  #forget(forgets: Forgets): void {
    this.#statements.forget(forgets);
    if (forgets.what === 'everything') this.setReadOnly('reset', false);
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
    const told = withoutOwnCalls(replaced ?? message);
    if (told !== message) this.toClient.push(told);
    return told === message;
  }

  #parameter(message: Buffer): boolean {
    const { name, value } = readParameterStatus(message);
    switch (name) {
      case READ_ONLY_SETTING: {
        this.netArmed = value === 'on';
        // Switched off by the client's side, in a function for example. Switched on: by the session, or undone by a
        // rollback.
        if (!this.netArmed) this.clientReadOnly = false;
        this.reportReadOnly();
        return false;
      }
      case 'in_hot_standby':
        // With target_session_attrs=read-write, libpq then tries its next host.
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
