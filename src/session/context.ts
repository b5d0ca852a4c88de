import type { Turn } from '../commit/turns.ts';
import type { Logger } from '../runtime/log.ts';
import type { Gid, Lsn } from '../runtime/ids.ts';
import { PgError } from '../runtime/errors.ts';
import type { Classifier } from '../sql/classifier.ts';
import type { Words } from '../sql/reach.ts';
import { commandComplete, errorResponse, readyForQuery } from '../wire/backend-messages.ts';
import type { ClientStream } from '../wire/client-stream.ts';
import { SessionLocks } from './features/advisory-locks/session-locks.ts';
import { CallState, type Gate } from './features/gate.ts';
import { fixedStatement, statement } from './backend/injected.ts';
import type { Style } from './backend/injected.ts';
import type { ClientOutbox } from './frontend/client-outbox.ts';
import type { Commits, LockCarrier } from '../ports/commits.ts';
import type { DdlAnnouncer } from '../ports/schema.ts';
import type { Backend } from './backend/backend.ts';
import { ReadState } from './features/read-state.ts';
import { ClientSegment, InjectedSegment } from './backend/segments.ts';
import type { Skip } from './backend/segments.ts';
import type { ServerLink } from './backend/server-link.ts';
import type { ClientText } from './backend/statements.ts';
import { Transaction } from './transaction.ts';
import { SessionModes } from './modes.ts';
import { RetryState } from './query/retry-state.ts';
import { SequenceFailures } from './features/sequence-state.ts';
import { Activity } from './activity.ts';
import { TransactionPhase } from './phase.ts';

/** What happens in sessions, for metrics. */
export type SessionEvent =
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
 * A sequence of steps that the session takes while the client waits. It runs inside the data handlers: each `yield`
 * means "until something has happened", and the step looks for itself whether it was what it waits for.
 */
export type Procedure<Result = void> = Generator<void, Result, void>;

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
  /** How often a statement that is the whole of an implicit transaction is run again after a conflict. */
  readonly statementRetries: number;
  /** How many bytes of such a statement, and of its answer, are kept for that. */
  readonly retryBytes: number;
  /** Runs the session's steps when something happens outside both sockets. */
  readonly wake: () => void;
  /** The session must end at once: others may be given the locks that it holds. */
  readonly onLost: (error: PgError) => void;
  /** Rolls back the transaction in progress, which finds this error. */
  readonly fail: (error: PgError) => void;
}

/** The client's side of a session, which its procedures share. The server's side is `backend`. */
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
  readonly wake: () => void;
  readonly activity = new Activity();
  readonly phase = new TransactionPhase();
  readonly reads: ReadState;
  readonly modes = new SessionModes();
  readonly retries = new RetryState();
  readonly sequenceFailures = new SequenceFailures();
  readonly call = new CallState();
  readonly onLost: (error: PgError) => void;
  readonly fail: (error: PgError) => void;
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
    this.wake = parts.wake;
    this.reads = new ReadState(parts.commits.reads.level);
    this.onLost = parts.onLost;
    this.fail = parts.fail;
  }

  get transaction(): Transaction {
    return this.#transaction;
  }

  /** Set while a CALL or DO runs that ends transactions itself. */
  get gate(): Gate | undefined {
    return this.call.gate;
  }

  get isSerializable(): boolean {
    return this.modes.expectsSerializable;
  }

  /** Undefined until `advisory` is first used. The plain path reads only this. */
  get advisoryIfUsed(): SessionLocks | undefined {
    return this.#advisory;
  }

  get advisory(): SessionLocks {
    return (this.#advisory ??= new SessionLocks(this.commits.advisoryLocks, this.database, this.onLost));
  }

  /** True if the session's transactions wait for the write lease, instead of failing in conflicts. */
  get usesLease(): boolean {
    return (this.reads.usesLease ?? this.commits.lease.isDefault) && this.commits.lease.isAvailable;
  }

  /** True if any query may take advisory locks through an object whose name the classifier does not know. */
  get doubtsLocks(): boolean {
    const { definesLocks, hasViews } = this.backend.temporary;
    return definesLocks || this.transaction.advisory.definesLocks || (hasViews && this.classifier.hidesAdvisoryLocks);
  }

  /** True if the classifier may not know all unsafe names, so that even a read needs a transaction that can write. */
  get doubtsReads(): boolean {
    return this.classifier.changingSince !== undefined || this.backend.temporary.hasViews;
  }

  /** True if the backend may have released advisory locks that the cluster still grants to this session. */
  get hasLocksToSettle(): boolean {
    return this.advisoryIfUsed?.dirty === true;
  }

  get client(): ClientOutbox {
    return this.link.toClient;
  }

  /** Adds a statement of the session's own, in which parts of the client's may stand. */
  inject(style: Style, sql: string): InjectedSegment {
    return this.gate?.inject(sql) ?? this.link.add(new InjectedSegment(), statement(style, this.encode(sql)));
  }

  /** The same for one of the few texts that never change. */
  injectFixed(style: Style, sql: string): InjectedSegment {
    return this.gate?.inject(sql) ?? this.link.add(new InjectedSegment(), fixedStatement(style, sql));
  }

  /** The server has nothing to do. */
  get isSettled(): boolean {
    return this.gate?.isSettled ?? this.link.queue.length === 0;
  }

  /** The procedure has ended: the session's own statements go straight to the server again. */
  leaveGate(): void {
    for (const { segment, sql } of this.call.returned()) this.link.add(segment, statement('extended', sql));
  }

  /** BEGIN for an implicit transaction of the client's. */
  injectBegin(style: Style): InjectedSegment {
    this.forgetTransaction();
    return this.injectFixed(style, this.link.clientReadOnly ? 'BEGIN READ ONLY' : 'BEGIN READ WRITE');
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
      release: (held) => this.client.push(...held),
    });
  }

  forgetTransaction(): void {
    const { gid } = this.transaction;
    this.transaction.lease.release();
    if (this.transaction.isMarked('gid revealed') && gid !== undefined) this.commits.withdraw(gid);
    this.link.undoReadOnly();
    this.advisoryIfUsed?.transactionEnded();
    this.reads.transactionEnded();
    this.#transaction = new Transaction();
    if (this.link.status !== 'T') this.modes.endChain();
    // What comes next can lose a conflict of its own, also where it follows in the same batch, or AND CHAIN.
    if (this.link.status !== 'E') this.phase.blockEnded();
  }

  /**
   * To be called before a statement of a transaction is sent. `byText`: it looks as if it locked rows or tables.
   * `sets`: it is a SET or RESET. Without its `words` it may reach anything.
   */
  willRun(byText: boolean, sets = false, words?: Words): void {
    if (!sets) this.transaction.willRun(this.classifier.reach, words);
    if (byText || this.classifier.hidesLocks) this.transaction.mark('may have locked');
    if (this.transaction.runsSince === undefined) this.transaction.startsAt(this.locks.position(this.database));
  }

  /**
   * Since when in the WAL the transaction in progress may have locked something; undefined: it has not, as far as is
   * known. A function that locks may have been made while the transaction ran: then a statement may have found it that
   * was sent before anybody knew. Since its beginning, as only that tells to whom a lock belongs that was taken after a
   * write: the first record of a savepoint, and the former place of an updated row.
   */
  get locksSince(): Lsn | undefined {
    const { hidesLocks, changingSince } = this.classifier;
    const mayHaveLocked = this.transaction.isMarked('may have locked');
    return mayHaveLocked || hidesLocks || changingSince !== undefined ? this.transaction.runsSince : undefined;
  }

  /** SAVEPOINT and its relatives come next. */
  savepoint(): void {
    this.transaction.mark('savepoints');
    this.advisoryIfUsed?.rolledBackToSavepoint();
  }

  /**
   * A statement that locks whole tables comes next: the transaction has its name, and with it its priority, from here
   * on.
   */
  takeConflictPriority(): void {
    this.transactionName();
    this.transaction.willLockTables();
  }

  transactionName(): Gid {
    const { gid, lease } = this.transaction;
    if (gid !== undefined) return gid;
    return this.transaction.assignGid(this.commits.allocate(this.database, this.retries.firstLost, lease.hasPriority));
  }

  /** The transaction in progress has lost a conflict. The session's next transactions inherit its priority. */
  recordLoss(): void {
    this.retries.lost(this.retries.firstLost ?? this.transactionName());
  }

  /** Precedes a transaction. Returns the place to wait for, if the session lost a conflict and uses no lease. */
  joinRetryQueue(): Turn | undefined {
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
    this.client.push(readyForQuery(this.link.status));
  }

  /**
   * The text of a query as a string, and back, without loss: positions count characters where the encoding is UTF-8.
   */
  decode(bytes: Buffer, start: number, end: number): string {
    return bytes.toString(this.#charset, start, end);
  }

  encode(text: string): Buffer {
    return Buffer.from(text, this.#charset);
  }

  /** The same with its encoding, for what has to be read elsewhere. */
  clientText(text: string | Buffer): ClientText {
    return { bytes: typeof text === 'string' ? this.encode(text) : text, encoding: this.link.encoding };
  }

  get #charset(): 'utf8' | 'latin1' {
    return this.link.encoding === 'UTF8' ? 'utf8' : 'latin1';
  }
}

/** Until the server has answered. */
export function* answered(...segments: readonly { readonly done: boolean }[]): Procedure {
  while (segments.some((segment) => !segment.done)) yield;
}

/** The same where the client has to be told an outcome, even if the server is gone. */
export function* answeredOrLost(context: Context, ...segments: readonly { readonly done: boolean }[]): Procedure {
  while (segments.some((segment) => !segment.done) && !context.backend.isLost) yield;
}

/** Until a cancel request of the session's own can't hit anything any more. */
export function* uncancelled(context: Context): Procedure {
  while (context.backend.ownCancel?.done === false) yield;
  context.backend.ownCancel = undefined;
}

/** Until nothing that was sent is unanswered. */
export function* settled(context: Context): Procedure {
  while (!context.isSettled) yield;
}

/** Before a block begins: whether it is SERIALIZABLE and may write, as far as that can be foreseen. */
export function needsHome(
  { isSerializable }: Pick<Context, 'isSerializable'>,
  begin: { readonly serializable: boolean | undefined },
): boolean {
  return begin.serializable ?? isSerializable;
}

export const CANCELLED = new PgError('57014', 'canceling statement due to user request');

export function refused(reason: string, hint: string, sqlstate = '0A000'): PgError {
  return new PgError(sqlstate, reason, { hint });
}
