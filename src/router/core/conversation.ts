import { assert } from '../../runtime/assert.ts';
import type { PgError } from '../../runtime/errors.ts';
import { errorResponse, readParameterStatus, readSqlState, readyForQuery } from '../../wire/backend-messages.ts';
import { Backend, Frontend, ProtocolViolation } from '../../wire/codes.ts';
import { asPiece, isWhole, type Piece } from '../../wire/message-splitter.ts';
import { ACKNOWLEDGMENT, FLUSH, splitReply, readRouterMessage, ROUTER_MESSAGE } from '../../wire/router-messages.ts';
import { routerMessage, type CommitIntent, type Hazard, type SessionState } from '../../wire/router-messages.ts';
import { isAsynchronous } from '../../wire/server-stream.ts';
import { ClientOutput } from './client-output.ts';
import { Departure } from './departure.ts';
import { checkBlock } from './exchanges.ts';
import { failureIn, type Interruption } from './failures.ts';
import { Journal, type Request } from './journal.ts';
import { NodeChannel } from './node-channel.ts';
import { CANCELLED, finalError, obstacleOf, planMove, type Plan, type Repetition } from './plan.ts';
import { isSameReply } from './replies.ts';
import type { Statement } from './statements.ts';

const CLIENT_MESSAGES: ReadonlySet<number> = new Set(
  Object.values(Frontend).filter((one) => one !== Frontend.password),
);
const READY = asPiece(readyForQuery('I'));
const LEAVE = routerMessage({ t: 'leave' });

export interface ConversationOptions {
  /** The bytes that are kept of a transaction block, and of one request with its reply. */
  readonly repeatBytes: number;
  readonly repeats: Repetition;
}

/** A connection on which a session continues. */
export interface Connection {
  /** The parameters that the node has reported. */
  readonly parameters: ReadonlyMap<string, string>;
  /** The statements that are prepared at their next use. */
  readonly deferred?: readonly Statement[];
}

/**
 * ```
 *                ┌──▶ repeating block ──▶ checking block ──▶ repeating request ──┐
 * interrupted ───┤                                                               ├──▶ forwarding
 *      ▲  attach └──▶ skipping request ──────────────────────────────────────────┘
 *      └── any state, when the node is lost or a repetition gives other replies
 * ```
 *
 * A state without work is left at once.
 */
type Phase =
  | { readonly type: 'forwarding' }
  /** The node's messages are ignored until `attach`. */
  | { readonly type: 'interrupted'; readonly cause: Interruption }
  /**
   * The answered requests of the open block run again, and then the first outstanding request. `expected` has the
   * replies that the client has received and the new node has yet to repeat, last first.
   */
  | { readonly type: 'repeating block' | 'repeating request'; readonly expected: Buffer[] }
  /** The new node is asked whether the repeated block has a snapshot or locks, which are then not the client's. */
  | { readonly type: 'checking block' }
  /** The router has failed the first outstanding request itself, and discards the rest of it. */
  | { readonly type: 'skipping request' };

const FORWARDING: Phase = { type: 'forwarding' };

/**
 * The protocol logic of one routed session, without sockets or timers. It takes the messages of the client and of the
 * current node, and collects the bytes to send to both. See docs/internals/router.md.
 */
export class Conversation {
  readonly #options: ConversationOptions;
  readonly #journal: Journal;
  readonly #client: ClientOutput;
  readonly #departure = new Departure();
  #phase: Phase = FORWARDING;
  #state: SessionState;
  #node = new NodeChannel([]);
  /** The parameters of a new node, until the client has them too. */
  #newParameters: Map<string, string> | undefined;
  /** The client's messages that are not in the journal yet. */
  #input: Piece[] = [];
  /** Whether a cancel request has arrived for the request that begins `#input`. */
  #isInputCancelled = false;
  /** What happens to the rest of the client's long message. It is discarded if the node lacks its start. */
  #rest: 'none' | 'sent' | 'discarded' = 'none';
  #isOver = false;

  constructor(options: ConversationOptions, parameters: Connection['parameters'], state: SessionState) {
    this.#options = options;
    this.#journal = new Journal(options.repeatBytes);
    this.#client = new ClientOutput(this.#journal, parameters);
    this.#state = state;
  }

  get hasBacklog(): boolean {
    return this.#input.length > 0 || this.#node.hasBacklog;
  }

  /** Whether the client has sent Terminate. */
  get isOver(): boolean {
    return this.#isOver;
  }

  get interruption(): Interruption | undefined {
    return this.#phase.type === 'interrupted' ? this.#phase.cause : undefined;
  }

  get isRepeating(): boolean {
    const { type } = this.#phase;
    return type === 'repeating block' || type === 'checking block' || type === 'repeating request';
  }

  /** Whether the session is between two transactions. */
  get isIdle(): boolean {
    const { head, status, isDisabled } = this.#journal;
    return head === undefined && status === 'I' && !isDisabled && this.#rest === 'none';
  }

  /** Whether a planned move can begin. `sequenceValues` then has what currval() and lastval() return, if anything. */
  get departure(): Pick<Departure, 'isRequested' | 'isReady' | 'isUnanswered' | 'sequenceValues'> {
    return this.#departure;
  }

  /** Why the session could not move even between two transactions. */
  get obstacle(): string | undefined {
    return obstacleOf(this.#journal, this.#state);
  }

  /** The gid whose outcome must be passed to `resolve` before the session can continue. */
  get commitInDoubt(): string | undefined {
    return this.#journal.head?.commit?.intent.gid;
  }

  get plan(): Plan {
    if (this.#client.isWithinMessage) return { type: 'end', error: this.errorFor('A long row was in transit.') };
    const repeats = this.interruption?.type === 'diverged' ? 'nothing' : this.#options.repeats;
    return planMove(this.#journal, this.#state, repeats);
  }

  errorFor(reason: string): PgError {
    return finalError(this.#journal, reason);
  }

  takeForClient(): Buffer[] {
    return this.#client.take();
  }

  takeForNode(): Buffer[] {
    const output = this.#node.takeOutput();
    return this.#phase.type === 'interrupted' ? [] : output;
  }

  /** Throws ProtocolViolation on an unknown type of message. */
  fromClient(pieces: Piece[]): void {
    for (const { type } of pieces)
      if (!CLIENT_MESSAGES.has(type)) throw new ProtocolViolation(`invalid frontend message type ${type}`);
    this.#input = this.#input.length === 0 ? pieces : this.#input.concat(pieces);
    this.#advance();
  }

  fromNode(pieces: readonly Piece[]): void {
    for (const piece of pieces) {
      if (this.#phase.type === 'interrupted') return;
      if (piece.type === ROUTER_MESSAGE) this.#control(piece.bytes);
      else if (!this.#reportsFailure(piece)) this.#receive(this.#node.receive(piece));
    }
    this.#advance();
  }

  /** Records a cancel request, so that the request in progress never runs again. */
  cancel(): void {
    const { head } = this.#journal;
    if (head !== undefined) head.isCancelled = true;
    else this.#isInputCancelled = this.#input.length > 0;
  }

  /** Gives up the current node. */
  lose(): void {
    this.#interrupt({ type: 'lost' });
  }

  /** Lets no new transaction begin, so that the session can move. Called periodically until it has moved. */
  leave(): void {
    this.#departure.request();
    this.#advance();
  }

  stay(): void {
    this.#departure.cancel();
    this.#advance();
  }

  /** Applies the outcome of `commitInDoubt`. If the transaction has committed, the client gets its reply. */
  resolve(isCommitted: boolean): void {
    const { head } = this.#journal;
    assert(this.#phase.type === 'interrupted' && head?.commit !== undefined, 'no commit is in doubt');
    const { intent, replies } = head.commit;
    head.commit = undefined;
    if (!isCommitted) {
      if (intent.reply !== undefined) this.#journal.isInBlock = false;
    } else if (intent.reply === undefined || this.#client.isWithinMessage) head.mayHaveCommitted = true;
    else {
      let skipped = 0;
      for (const piece of splitReply(intent.reply))
        if (skipped === replies) this.#client.add(piece);
        else if (!isAsynchronous(piece.type)) skipped++;
      this.#client.add(READY);
      if (intent.state !== undefined) this.#setState(intent.state);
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
  attach(plan: Exclude<Plan, { type: 'end' }>, { parameters, deferred = [] }: Connection): void {
    const { answered = [], head } = this.#journal;
    assert(this.#phase.type === 'interrupted' || this.isIdle, 'the old connection may still run a request');
    assert(head?.commit === undefined && head?.mayHaveCommitted !== true, 'a request may have committed');
    assert(plan.type === 'repeat' || answered.length === 0, 'a failed block would run again');
    this.#client.discard();
    this.#departure.cancel();
    this.#node = new NodeChannel(deferred);
    this.#newParameters = new Map(parameters);
    if (this.#rest === 'sent') this.#rest = 'discarded';
    if (plan.type === 'fail' && plan.error !== undefined) this.#failRequest(plan.error);
    else if (answered.length === 0) this.#repeatRequests();
    else {
      this.#sendAgain(answered);
      this.#phase = { type: 'repeating block', expected: answered.flatMap(({ seen }) => seen).reverse() };
    }
    this.#advance();
  }

  /** Sends the error that ends the session. */
  end(error: Buffer): void {
    this.#client.end(error);
  }

  /** Sends the client's waiting messages as far as possible. */
  #advance(): void {
    if (!this.#takesInput) return;
    if (this.#newParameters !== undefined) this.#client.reportParameters(this.#newParameters);
    this.#newParameters = undefined;
    let count = 0;
    while (count < this.#input.length && this.#admits(this.#input[count])) this.#forward(this.#input[count++]);
    if (count > 0) this.#input = this.#input.slice(count);
    if (this.#departure.isRequested && this.isIdle && this.#departure.becameIdle()) this.#node.sendUrgent(LEAVE);
  }

  get #takesInput(): boolean {
    return this.#phase.type === 'forwarding' || this.#phase.type === 'skipping request';
  }

  #admits(piece: Piece): boolean {
    const isLeaving = this.#departure.isRequested;
    if (!this.#takesInput || (isLeaving && this.isIdle && piece.type !== Frontend.terminate)) return false;
    return this.#journal.admits(piece, !isLeaving);
  }

  #forward(piece: Piece): void {
    const journal = this.#journal;
    journal.addSent(piece);
    this.#isOver ||= piece.type === Frontend.terminate;
    if (piece.type === Frontend.flush) this.#client.release();
    const isCancelled = this.#isInputCancelled && journal.head !== undefined;
    const isDiscarded = isCancelled || this.#phase.type === 'skipping request' || this.#rest === 'discarded';
    this.#rest = piece.isLast ? 'none' : isDiscarded ? 'discarded' : 'sent';
    if (!isDiscarded) this.#node.send(piece);
    else if (isCancelled) this.#cancelRequest();
    else if (this.#phase.type === 'skipping request') this.#skipRequest();
  }

  /** Fails a request that was cancelled while it waited in the router. In a block, only a node can do that. */
  #cancelRequest(): void {
    this.#isInputCancelled = false;
    this.#journal.head!.isCancelled = true;
    if (this.#journal.status === 'I') this.#failRequest(CANCELLED);
    else this.#interrupt({ type: 'diverged' });
  }

  #failRequest(error: PgError): void {
    const { head, outstanding } = this.#journal;
    assert(head !== undefined && outstanding.length === 1, 'only a single request can be failed');
    if (!head.hasFailed) this.#client.send(errorResponse(error));
    head.isKept = false;
    this.#phase = { type: 'skipping request' };
    this.#skipRequest();
  }

  #skipRequest(): void {
    if (this.#journal.head?.isClosed === false) return;
    this.#phase = FORWARDING;
    this.#client.send(readyForQuery(this.#journal.isInBlock ? 'E' : 'I'));
  }

  #sendAgain(requests: readonly Request[]): void {
    for (const { isKept, commit, sent } of requests) {
      assert(isKept && commit === undefined, 'a request cannot run again');
      for (const bytes of sent) this.#node.send(asPiece(bytes));
    }
  }

  #checkBlock(): void {
    if (!this.#journal.hasRunQuery) return this.#repeatRequests();
    this.#phase = { type: 'checking block' };
    this.#node.begin(
      checkBlock(this.#options.repeats, (mustFail) => {
        this.#phase = FORWARDING;
        if (mustFail) this.#interrupt({ type: 'diverged' });
        else this.#repeatRequests();
      }),
    );
  }

  /** Sends the outstanding requests again. */
  #repeatRequests(): void {
    const { head, outstanding } = this.#journal;
    this.#phase = FORWARDING;
    if (head === undefined) return;
    // The cancel request has arrived after the plan was made.
    if (head.isCancelled) return this.#interrupt({ type: 'diverged' });
    this.#sendAgain(outstanding);
    head.isRepeated = true;
    if (head.hasReplies && !head.isClosed) this.#node.send(asPiece(FLUSH));
    if (head.seen.length > 0) this.#phase = { type: 'repeating request', expected: [...head.seen].reverse() };
  }

  #control(bytes: Buffer): void {
    const message = readRouterMessage(bytes);
    switch (message.t) {
      case 'state':
        return this.#setState(message.state);
      case 'credit':
        return this.#node.addCredit(message.bytes);
      case 'sequences':
        return this.#departure.answered(message.values);
      case 'hazard':
        return this.#onHazard(message.hazard);
      case 'commit':
        return this.#onCommit(message);
      case 'ready':
        // No transaction has ended among the replies that are repeated.
        if (this.isRepeating) return this.#interrupt({ type: 'diverged' });
        this.#receive(this.#node.receive(READY));
        return this.#setState(message.state);
      default:
        throw new ProtocolViolation('unexpected message from a proxy');
    }
  }

  /** Without an acknowledgment, a repetition that has gone astray can have no effect. */
  #onHazard(hazard: Hazard): void {
    if (this.#phase.type === 'repeating block' || this.#phase.type === 'checking block') {
      // A block with one of these hazards is not repeated, so the first run did not have it.
      if (hazard === 'external' || hazard === 'lock') this.#interrupt({ type: 'diverged' });
      return;
    }
    this.#journal.addHazard(hazard);
    if (hazard !== 'external') return;
    // The old node may have run the request unannounced, if it had yet to analyze a schema change.
    if (this.#journal.head?.isRepeated === true) this.#interrupt({ type: 'diverged' });
    else this.#node.sendUrgent(ACKNOWLEDGMENT);
  }

  #onCommit(intent: CommitIntent): void {
    if (this.isRepeating) return this.#interrupt({ type: 'diverged' });
    this.#journal.addCommit(intent);
    this.#node.sendUrgent(ACKNOWLEDGMENT);
  }

  #setState(state: SessionState): void {
    this.#state = state;
    if (state.obstacle === undefined && !this.isRepeating) this.#journal.statements.keepOnly(state.parsed);
  }

  #interrupt(cause: Interruption): void {
    if (this.#phase.type !== 'interrupted') this.#phase = { type: 'interrupted', cause };
  }

  /** Handles a message that announces the end of the connection or a failure of the node. Returns false for others. */
  #reportsFailure(piece: Piece): boolean {
    const failure = failureIn(piece);
    if (failure === undefined || (failure === 'unavailable' && this.plan.type === 'end')) return false;
    if (failure === 'unavailable') this.lose();
    else if (failure !== 'warning')
      this.#interrupt(this.#journal.isDisabled ? { type: 'ended', error: piece.bytes } : failure);
    return true;
  }

  #receive(piece: Piece | undefined): void {
    if (piece === undefined) return;
    const { type, bytes, isFirst } = piece;
    if (type === Backend.parameterStatus && this.#newParameters !== undefined) {
      const { name, value } = readParameterStatus(bytes);
      this.#newParameters.set(name, value);
    }
    if (this.isRepeating) return isAsynchronous(type) ? undefined : this.#compare(piece);
    const { head } = this.#journal;
    if (head?.commit !== undefined && isFirst && !isAsynchronous(type)) head.commit.replies++;
    // The error may be withheld, and the node lost before the client gets it.
    if (head !== undefined && type === Backend.error && isFirst) head.isCancelled ||= readSqlState(bytes) === '57014';
    this.#client.add(piece);
  }

  #compare(piece: Piece): void {
    const phase = this.#phase;
    assert('expected' in phase, 'a reply has arrived for no request');
    if (!isWhole(piece) || !isSameReply(phase.expected.pop()!, piece.bytes)) this.#interrupt({ type: 'diverged' });
    else if (phase.expected.length > 0) return;
    else if (phase.type === 'repeating block') this.#checkBlock();
    else this.#phase = FORWARDING;
  }
}
