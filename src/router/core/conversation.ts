import type { PgError } from '../../runtime/errors.ts';
import { errorResponse, isFatal, parameterStatus, readErrorFields } from '../../wire/backend-messages.ts';
import { readParameterStatus, readSqlState, readyForQuery } from '../../wire/backend-messages.ts';
import { Backend, Frontend, ProtocolViolation } from '../../wire/codes.ts';
import { asPiece, isWhole, type Piece } from '../../wire/message-splitter.ts';
import { ACKNOWLEDGMENT, FLUSH, splitReply, readRouterMessage, ROUTER_MESSAGE } from '../../wire/router-messages.ts';
import type { SessionState } from '../../wire/router-messages.ts';
import { Journal } from './journal.ts';
import { finalError, planMove, type Plan } from './plan.ts';
import { isAsynchronous } from '../../wire/server-stream.ts';
import { isSameReply } from './replies.ts';
import type { Statement } from './statements.ts';

/** The bytes of a reply that are withheld until its ReadyForQuery. PostgreSQL's output buffer has the same size. */
const MAX_WITHHELD = 8192;
const CLIENT_MESSAGES: ReadonlySet<number> = new Set(
  Object.values(Frontend).filter((one) => one !== Frontend.password),
);
/** The SQLSTATEs by which a node reports its own failure or shutdown. */
const NODE_FAILURE = /^(?:57P0[123]|0800[67])$/;

export interface ConversationOptions {
  /** The bytes that are kept of a transaction block, and of one request with its reply. */
  readonly repeatBytes: number;
  readonly repeats: boolean;
  readonly hasOtherNode: () => boolean;
}

/** Why the connection to the node must be closed. */
export type Interruption =
  | { readonly type: 'lost' | 'diverged' }
  /** The node's FATAL error. 'terminated' is either a shutdown or pg_terminate_backend(), and 'ended' is final. */
  | { readonly type: 'terminated' | 'ended'; readonly error: Buffer };

/**
 * The protocol logic of one routed session, without sockets or timers. It takes the messages of the client and of the
 * current node, and appends the bytes to send to `toClient` and `toNode`. See docs/internals/router.md.
 */
export class Conversation {
  readonly toClient: Buffer[] = [];
  readonly toNode: Buffer[] = [];
  /** Once this is set, the node's messages are ignored until `attach`. */
  interruption: Interruption | undefined;
  /** If set, no new transaction begins, so that the session can move. */
  isLeaving = false;
  /** Whether the client has sent Terminate. */
  isOver = false;
  readonly #options: ConversationOptions;
  readonly #journal: Journal;
  #state: SessionState;
  /** The parameters that the client has received, and those of a new node until the client has them too. */
  readonly #parameters: Map<string, string>;
  #newParameters: Map<string, string> | undefined;
  #reading: string;
  #input: Piece[] = [];
  #withheld: Piece[] = [];
  #withheldBytes = 0;
  /** The replies that the new node must repeat before the session continues, last first. */
  #expected: Buffer[] = [];
  /** The work that precedes the client's next message after a move. */
  #pending: 'resend' | 'skip request' | undefined;
  #hasDiverged = false;
  #isSendingMessage = false;
  #isReceivingMessage = false;
  /** Whether the rest of a long message is dropped, because its start went to the lost node. */
  #dropsRest = false;
  #owedAcknowledgments = 0;

  /** `state` is undefined if the node's proxy is too old to report it. */
  constructor(options: ConversationOptions, parameters: ReadonlyMap<string, string>, state: SessionState | undefined) {
    this.#options = options;
    this.#journal = new Journal(options.repeatBytes);
    this.#parameters = new Map(parameters);
    this.#reading = readingOf(parameters);
    this.#state = state ?? { obstacle: 'The proxy of the node is too old to report the state of sessions.' };
    if (state === undefined) this.#journal.disable();
  }

  get hasBacklog(): boolean {
    return this.#input.length > 0;
  }

  get isRepeating(): boolean {
    return this.#expected.length > 0;
  }

  /** Whether the session is between two transactions. */
  get isIdle(): boolean {
    const { head, status, isDisabled } = this.#journal;
    return head === undefined && status === 'I' && !isDisabled && !this.#isSendingMessage;
  }

  /** The gid whose outcome must be passed to `resolve` before the session can continue. */
  get commitInDoubt(): string | undefined {
    return this.#journal.head?.commit?.intent.gid;
  }

  get plan(): Plan {
    if (this.#isReceivingMessage) return { type: 'end', error: this.errorFor('A long row was in transit.') };
    return planMove(this.#journal, this.#state, this.#options.repeats && !this.#hasDiverged);
  }

  errorFor(reason: string): PgError {
    return finalError(this.#journal, reason);
  }

  /** Throws ProtocolViolation on an unknown type of message. */
  fromClient(pieces: Piece[]): void {
    for (const { type } of pieces)
      if (!CLIENT_MESSAGES.has(type)) throw new ProtocolViolation(`invalid frontend message type ${type}`);
    this.#input = this.#input.length === 0 ? pieces : this.#input.concat(pieces);
    this.advance();
  }

  fromNode(pieces: readonly Piece[]): void {
    for (const piece of pieces) {
      if (this.interruption !== undefined) return;
      if (piece.type === ROUTER_MESSAGE) this.#control(piece.bytes);
      else if (!this.#reportsFailure(piece)) this.#receive(piece);
    }
    this.advance();
  }

  cancel(): void {
    const { head } = this.#journal;
    if (head !== undefined) head.isCancelled = true;
  }

  /** Sends the client's waiting messages as far as possible. */
  advance(): void {
    if (this.interruption !== undefined || this.isRepeating) return;
    if (this.#pending === 'resend' && this.#resend()) return;
    if (this.#newParameters !== undefined) this.#reportParameters(this.#newParameters);
    const journal = this.#journal;
    let count = 0;
    for (const piece of this.#input) {
      const waits = this.isLeaving && this.isIdle && piece.type !== Frontend.terminate;
      if (waits || !journal.admits(piece, !this.isLeaving)) break;
      count++;
      journal.addSent(piece);
      this.isOver ||= piece.type === Frontend.terminate;
      if (piece.type === Frontend.flush) this.#release();
      if (this.#pending === 'skip request') this.#skipRequest();
      else if (!this.#dropsRest) this.toNode.push(piece.bytes);
      this.#isSendingMessage = !piece.isLast;
      this.#dropsRest = !piece.isLast && (this.#dropsRest || this.#pending === 'skip request');
      if (this.#owedAcknowledgments > 0) this.#acknowledge(0);
    }
    if (count > 0) this.#input = this.#input.slice(count);
  }

  /** Applies the outcome of `commitInDoubt`. If the transaction has committed, the client gets its reply. */
  resolve(isCommitted: boolean): void {
    const head = this.#journal.head!;
    const { intent, replies } = head.commit!;
    head.commit = undefined;
    if (!isCommitted) {
      if (intent.reply !== undefined) this.#journal.isInBlock = false;
    } else if (intent.reply === undefined || this.#isReceivingMessage) head.mayHaveCommitted = true;
    else {
      const reply = splitReply(intent.reply);
      let skipped = 0;
      for (const piece of reply)
        if (skipped === replies) this.#withheld.push(piece);
        else if (!isAsynchronous(piece.type)) skipped++;
      this.#ready(intent.state);
    }
  }

  /** Returns the statements that the new node must have before `attach`. */
  statementsFor(plan: Plan): Statement[] {
    if (plan.type === 'fail') this.#journal.abandonBlock();
    return this.#journal.statements.settled;
  }

  /** Whether the client knows, or will learn from the router, that its transaction block has failed. */
  knowsOfFailure(plan: Plan): boolean {
    return this.#journal.status === 'E' || (plan.type === 'fail' && plan.error !== undefined);
  }

  /** Continues on a new connection, on which the plan's state has been restored. */
  attach(plan: Exclude<Plan, { type: 'end' }>, parameters: ReadonlyMap<string, string>): void {
    const { answered = [], head } = this.#journal;
    this.interruption = undefined;
    this.toNode.length = this.#withheld.length = this.#withheldBytes = this.#owedAcknowledgments = 0;
    this.#newParameters = new Map(parameters);
    this.#hasDiverged = this.isLeaving = false;
    this.#dropsRest = this.#isSendingMessage;
    this.#expected = answered.flatMap(({ seen }) => seen).reverse();
    for (const bytes of answered.flatMap(({ sent }) => sent)) this.toNode.push(bytes);
    this.#pending = 'resend';
    if (plan.type === 'fail' && plan.error !== undefined) {
      if (head?.hasFailed === false) this.#deliver(asPiece(errorResponse(plan.error)));
      head!.isKept = false;
      this.#pending = 'skip request';
      this.#skipRequest();
    }
    this.advance();
  }

  /** Sends the error that ends the session. Withheld replies are dropped, because they may suggest success. */
  end(error: Buffer): void {
    if (!this.#isReceivingMessage) this.toClient.push(error);
  }

  /** Sends the outstanding requests again. Returns true if replies must be compared. */
  #resend(): boolean {
    const { head, outstanding } = this.#journal;
    this.#pending = undefined;
    for (const bytes of outstanding.flatMap(({ sent }) => sent)) this.toNode.push(bytes);
    if (head === undefined) return false;
    head.isRepeated = true;
    if (head.hasReplies && !head.isClosed) this.toNode.push(FLUSH);
    this.#expected = [...head.seen].reverse();
    return this.isRepeating;
  }

  #skipRequest(): void {
    if (this.#journal.head?.isClosed === false) return;
    this.#pending = undefined;
    this.#deliver(asPiece(readyForQuery(this.#journal.isInBlock ? 'E' : 'I')));
  }

  #reportParameters(parameters: ReadonlyMap<string, string>): void {
    this.#newParameters = undefined;
    for (const [name, value] of parameters)
      if (this.#parameters.get(name) !== value) this.#deliver(asPiece(parameterStatus(name, value)));
  }

  #control(bytes: Buffer): void {
    const message = readRouterMessage(bytes);
    const { head, outstanding } = this.#journal;
    if (message.t === 'state') return this.#setState(message.state);
    if (message.t === 'hazard' && message.hazard !== 'external' && this.#pending === 'resend') return;
    // Without an acknowledgment, a repetition that has gone astray can have no effect.
    if (this.isRepeating && (message.t !== 'hazard' || this.#pending === 'resend')) return this.#diverge();
    if (message.t === 'ready') this.#ready(message.state);
    else if (message.t === 'hazard') {
      for (const request of outstanding) (request.hazards ??= new Set()).add(message.hazard);
      if (message.hazard === 'external') this.#acknowledge(1);
    } else if (message.t === 'commit') {
      if (head !== undefined) {
        // If the earlier announcement had a reply, its commit has failed, and the proxy has retried the statement.
        head.mayHaveCommitted ||= head.commit !== undefined && head.commit.intent.reply === undefined;
        head.commit = { intent: message, replies: 0 };
      } else this.#journal.disable();
      this.#acknowledge(1);
    } else throw new ProtocolViolation('unexpected message from a proxy');
  }

  #acknowledge(count: number): void {
    this.#owedAcknowledgments += count;
    if (this.#isSendingMessage) return;
    for (; this.#owedAcknowledgments > 0; this.#owedAcknowledgments--) this.toNode.push(ACKNOWLEDGMENT);
  }

  #ready(state: SessionState | undefined): void {
    this.#release();
    this.#deliver(asPiece(readyForQuery('I')));
    if (state !== undefined) this.#setState(state);
  }

  #setState(state: SessionState): void {
    this.#state = state;
    if (state.obstacle === undefined && !this.isRepeating) this.#journal.statements.keepOnly(state.parsed);
  }

  #diverge(): void {
    this.#hasDiverged = true;
    this.interruption = { type: 'diverged' };
  }

  /** Handles a message that announces the end of the connection or a failure of the node. Returns false for others. */
  #reportsFailure(piece: Piece): boolean {
    const { type, bytes } = piece;
    if (type === Backend.notice) return isWhole(piece) && /^57P0[12]$/.test(readSqlState(bytes));
    if (type !== Backend.error || !isWhole(piece)) return false;
    const fields = readErrorFields(bytes);
    const sqlstate = fields['C'] ?? '';
    if (isFatal(fields)) {
      if (!NODE_FAILURE.test(sqlstate) || this.#journal.isDisabled) this.interruption = { type: 'ended', error: bytes };
      else this.interruption = sqlstate === '57P01' ? { type: 'terminated', error: bytes } : { type: 'lost' };
      return true;
    }
    // An error with a source file comes from PostgreSQL, where any function can raise these codes.
    if (!NODE_FAILURE.test(sqlstate) || 'F' in fields || this.plan.type === 'end') return false;
    if (sqlstate === '57P03' && !this.#options.hasOtherNode()) return false;
    this.interruption = { type: 'lost' };
    return true;
  }

  #receive(piece: Piece): void {
    const { type, bytes } = piece;
    if (type === Backend.parameterStatus && this.#newParameters !== undefined) {
      const { name, value } = readParameterStatus(bytes);
      this.#newParameters.set(name, value);
    }
    if (this.isRepeating) {
      if (!isAsynchronous(type) && !(isWhole(piece) && isSameReply(this.#expected.pop()!, bytes))) this.#diverge();
      return;
    }
    const { head } = this.#journal;
    if (head?.commit !== undefined && piece.isFirst && !isAsynchronous(type)) head.commit.replies++;
    this.#withheld.push(piece);
    this.#withheldBytes += bytes.length;
    const isUrgent =
      type === Backend.ready ||
      type === Backend.notice ||
      type === Backend.copyInResponse ||
      (type === Backend.error && (head?.isClosed !== true || head.isMixed));
    if (isUrgent || head === undefined || head.isInteractive || this.#withheldBytes > MAX_WITHHELD || !isWhole(piece))
      this.#release();
  }

  #release(): void {
    for (const piece of this.#withheld) this.#deliver(piece);
    this.#withheld = [];
    this.#withheldBytes = 0;
  }

  #deliver(piece: Piece): void {
    this.toClient.push(piece.bytes);
    this.#isReceivingMessage = !piece.isLast;
    if (!isAsynchronous(piece.type)) this.#journal.addSeen(piece, this.#reading);
    else if (piece.type === Backend.parameterStatus && isWhole(piece)) {
      const { name, value } = readParameterStatus(piece.bytes);
      this.#reading = readingOf(this.#parameters.set(name, value));
    }
  }
}

/** Returns the values of the parameters that determine how a server reads the text of a statement. */
export const readingOf = (parameters: ReadonlyMap<string, string>): string =>
  `${parameters.get('client_encoding')} ${parameters.get('standard_conforming_strings')}`;
