import { Frontend } from '../../wire/codes.ts';
import { readBind, readExecute, readStatementName } from '../../wire/frontend-fields.ts';
import type { Statement } from '../../sql/classify.ts';
import { settled } from '../context.ts';
import type { Context, Coroutine } from '../context.ts';
import { parseOnly, queryMessage } from '../backend/injected.ts';
import { asParsed, classify } from './classify.ts';
import type { Classification, Classified, Plain } from './classify.ts';
import { isExtended, isStatement, lookAhead, executesStatement, type NextRequest } from './look-ahead.ts';
import { registerParse } from './parse-message.ts';
import { eraseProxyMark } from './proxy-mark.ts';
import { Batch, repeatableBatch } from './batch.ts';
import { commitQuery } from '../commit/explicit.ts';
import { runWithRetries } from './buffered-retry.ts';
import { abortBlock, failDoomed, refuseNext, refuseQuery } from './fail.ts';
import { awaitReadLevel, querySettings } from '../features/reads/reads.ts';
import { reportBeforeChange, reportBeforeParse } from '../features/session-state.ts';
import { openTemporarySchema } from '../features/temporary/temporary-tables.ts';
import { becomeSerializable } from '../features/lease/serializable.ts';
import { contendedQuery, isContended } from '../features/lease/step-back.ts';
import { Script } from './script.ts';
import { checkOnly, lockingCall, runWrapped } from './wrapped.ts';
import type { WrappedMessage } from './wrapped.ts';
import { answerQuestions } from '../features/questions.ts';
import { isSetting, locksTables, POSSIBLE_WRITE, takesSnapshot } from '../../sql/kinds.ts';
import type { StatementKind } from '../../sql/kinds.ts';
import { PassSegment } from '../backend/segments.ts';
import type { Segment } from '../backend/segments.ts';
import { boundDemand, type Demand } from '../backend/statements.ts';
import { classifyLater } from './classify-later.ts';
import { recordFunctionCall, recordInBlock, recordSettings, recordText } from './effects.ts';
import { findQuestions, SEARCHED_BYTES } from './find-questions.ts';
import type { Questions } from './questions.ts';
import { isRepeatable, mayRepeat } from './repeatable.ts';
import { routeExecute, routeFunctionCall, routeLease, routeQuery } from './route.ts';
import type { Route, Begin } from './route.ts';
import { survey } from './survey.ts';
import { awaitLease, leaseForSerializable, recordModes, takeLease } from '../features/lease/lease.ts';
import { awaitSequences, lacksSequences } from '../features/sequences/turns.ts';
import type { PgError } from '../../runtime/errors.ts';
import {
  awaitReadmission,
  needsReadmission,
  countsAsWrite,
  WAS_OUTSIDE_CLUSTER,
} from '../features/membership/readmission.ts';
import {
  awaitProof,
  awaitReadable,
  isMembershipInDoubt,
  mayReadOldData,
  refuseOrWarn,
  usesData,
  warnIfOutside,
} from '../features/membership/proof.ts';
import { awaitInFlight, mayMissCommits, requestMayMissCommits } from '../features/reads/in-flight.ts';

/** A coroutine that waits, and returns the error that has ended the wait, if any. */
type Wait = Coroutine<PgError | undefined>;

const DOUBTFUL_READ = { style: 'simple', certain: false, copyIn: false, locks: false, isRead: true } as const;

const ANY_CALL: Demand = { kind: POSSIBLE_WRITE, locks: false };

/**
 * The result of dispatching the client's next message: 'passed' if it was forwarded, 'wait' if no message can be
 * handled yet, or the coroutine that will handle it.
 */
export type Dispatched = 'passed' | 'wait' | Coroutine;

/** Handles the client's messages while no coroutine is running. Forwards each, or returns a coroutine to handle it. */
export class Dispatcher {
  readonly #context: Context;
  readonly #retryBytes: number;
  /**
   * Views such as multimaster.nodes show data that the proxy must first store in the backend. True if that has already
   * been done for the next request.
   */
  #answered = false;
  /** True if the next request has already waited until this node is as current as multimaster.read_level requires. */
  #hasAwaitedReadLevel = false;
  /** True from the end of `#confirmMembership` until the request is dispatched again. */
  #isConfirmed = false;
  /**
   * The classification of a Query that had to wait and will be dispatched again. `message` is the Query's sequence
   * number in the client's stream.
   */
  #classified: { readonly message: number; readonly query: Classified } | undefined;

  constructor(context: Context, retryBytes: number) {
    this.#context = context;
    this.#retryBytes = retryBytes;
  }

  next(): Dispatched {
    const { stream, link } = this.#context;
    // While a statement such as BEGIN or ROLLBACK is unanswered, the next message's transaction status is unknown.
    if (link.controlInFlight > 0) return 'wait';
    const type = stream.peek();
    if (type === undefined || this.#context.slice?.allowsMessage() === false) return 'wait';
    // As in PostgreSQL, a reloaded default_transaction_read_only takes effect with the next transaction.
    if (link.status === 'I' && link.queue.length === 0) link.updateReadOnly();
    if (this.#context.phase.mustFailBlock && executesStatement(this.#context, type)) return failDoomed(this.#context);
    if (link.open === undefined && isStatement(type)) {
      // An unanswered Parse may have reused the name of a prepared statement such as COMMIT. If that Parse fails, the
      // name keeps its old meaning, and this request still runs because it comes after the Sync. Wait for the result,
      // to know which statement the request would execute.
      if (link.queue.length > 0 && this.#context.backend.statements.isAmbiguous) return 'wait';
      const isOutside = needsReadmission(this.#context);
      this.#context.membership.requestArrived({ isMember: !isOutside });
      if (isOutside && this.#isWrite()) return this.#awaitReadmission();
      if (this.#mustConfirmMembership) return this.#confirmMembership();
      this.#isConfirmed = false;
      const first =
        this.#checkDefaultLevel() ?? this.#checkReadLevel() ?? this.#checkInFlight() ?? this.#checkQuestions();
      if (first !== undefined) return first;
      this.#hasAwaitedReadLevel = false;
      this.#context.postponedWaits = link.status === 'E' ? { questions: findQuestions(this.#context) } : undefined;
    }
    if (link.status === 'I' && link.open === undefined && isExtended(type)) return this.#implicitBatch();
    if (!stream.next()) return 'wait';
    // A Query or FunctionCall has arrived before the Sync of a partly forwarded batch. `Batch` handles that case.
    if (link.open !== undefined && (type === Frontend.query || type === Frontend.functionCall)) {
      return new Batch(this.#context, link.open).run(true);
    }
    switch (type) {
      case Frontend.query:
        return this.#query();
      case Frontend.functionCall:
        return this.#functionCall();
      case Frontend.parse:
      case Frontend.bind:
      case Frontend.describe:
      case Frontend.execute:
      case Frontend.close:
      case Frontend.flush:
        return this.#extended(type);
      case Frontend.sync:
        return this.#sync();
      case Frontend.terminate:
        this.#context.activity.clientLeft();
        return this.#pass();
      default:
        return this.#pass();
    }
  }

  get #mustConfirmMembership(): boolean {
    return this.#context.link.status !== 'E' && !this.#isConfirmed && isMembershipInDoubt(this.#context);
  }

  /** Delays the next request until it cannot read stale data in silence. It is then dispatched again, or refused. */
  *#confirmMembership(): Coroutine {
    const context = this.#context;
    const cancelled = yield* awaitProof(context);
    if (context.phase.isAborted() || context.link.status === 'E') return;
    if (cancelled === undefined && needsReadmission(context) && this.#isWrite()) return;
    const error = cancelled ?? (yield* this.#applyOutsideCluster());
    if (context.phase.isAborted()) return;
    if (error === undefined) this.#isConfirmed = true;
    else yield* this.refuse(error);
  }

  /** The proxy's own views and functions stay available, because they explain why the node is outside the cluster. */
  *#applyOutsideCluster(): Wait {
    const context = this.#context;
    if (context.commits.readRefusal() !== undefined) {
      if (!usesData(this.#nextRequest())) return undefined;
      if (findQuestions(context)?.names !== undefined) {
        warnIfOutside(context);
        return undefined;
      }
    }
    return (yield* awaitReadable(context)) ?? refuseOrWarn(context);
  }

  #nextRequest(wantsWords = false): NextRequest {
    const context = this.#context;
    return lookAhead(
      context,
      this.#classified?.message === context.stream.taken + 1 ? this.#classified.query : undefined,
      wantsWords,
    );
  }

  /** Returns a coroutine if the next request must wait for commits in flight, or 'wait' if more input must decide. */
  #checkInFlight(): Coroutine | 'wait' | undefined {
    const context = this.#context;
    if (context.link.status === 'E' || !mayMissCommits(context, context.stream.received)) return undefined;
    const request = this.#nextRequest(true);
    if (!request.whole && context.stream.buffered < this.#retryBytes) return 'wait';
    return requestMayMissCommits(context, request) ? this.#awaitInFlight() : undefined;
  }

  *#awaitInFlight(): Coroutine {
    const error = yield* awaitInFlight(this.#context);
    if (error !== undefined && !this.#context.phase.isAborted()) yield* this.refuse(error);
  }

  /** Whether the next request counts as a write on a node outside the cluster. */
  #isWrite(): boolean {
    const context = this.#context;
    return context.link.status !== 'E' && countsAsWrite(context, this.#nextRequest());
  }

  /** Delays the next request until the node accepts writes. The request is then dispatched again, or refused. */
  *#awaitReadmission(): Coroutine {
    const context = this.#context;
    yield* settled(context);
    if (context.phase.isAborted() || context.link.status === 'E') return;
    // The write could be based on outdated rows that the transaction has read.
    const outdated =
      context.link.status === 'T' && context.transaction.mayHaveSnapshot ? WAS_OUTSIDE_CLUSTER : undefined;
    if (outdated !== undefined) yield* abortBlock(context, outdated);
    const error = (yield* awaitReadmission(context)) ?? outdated;
    if (error !== undefined) yield* this.refuse(error);
  }

  #checkDefaultLevel(): Coroutine | undefined {
    const { link, modes } = this.#context;
    return modes.isDefaultInDoubt && link.status === 'I' ? this.#queryDefaultLevel() : undefined;
  }

  *#queryDefaultLevel(): Coroutine {
    const context = this.#context;
    const error = yield* querySettings(context, 'extended');
    if (error !== undefined && !context.phase.isAborted()) yield* this.refuse(error);
  }

  /**
   * Returns a coroutine that waits until this node is as current as the session's read settings require, if the next
   * request reads data. Returns 'wait' if more input is needed to decide.
   */
  #checkReadLevel(): Coroutine | 'wait' | undefined {
    const context = this.#context;
    if (!context.reads.active || this.#hasAwaitedReadLevel || context.link.status === 'E') return undefined;
    const ahead = lookAhead(context);
    if (!ahead.whole && !ahead.showsData && context.stream.buffered < this.#retryBytes) return 'wait';
    return ahead.showsData ? this.#awaitReadLevel(ahead) : undefined;
  }

  *#awaitReadLevel({ extended, statements }: NextRequest): Coroutine {
    const context = this.#context;
    // Other statements can begin a new transaction.
    if (!statements.every(takesSnapshot)) context.reads.forgetSnapshot();
    const error = yield* awaitReadLevel(context, extended ? 'extended' : 'simple');
    if (context.phase.isAborted()) return;
    if (error === undefined) this.#hasAwaitedReadLevel = true;
    else yield* this.refuse(error);
  }

  /**
   * If the next request reads cluster data, such as the view multimaster.nodes, returns a coroutine that supplies that
   * data to the backend. Returns 'wait' if the rest of the request has yet to arrive.
   */
  #checkQuestions(): Coroutine | 'wait' | undefined {
    const context = this.#context;
    const questions = this.#answered || context.link.status === 'E' ? undefined : findQuestions(context);
    this.#answered = false;
    if (questions === undefined) return undefined;
    return !questions.whole && context.stream.buffered < SEARCHED_BYTES ? 'wait' : this.#answer(questions);
  }

  *#answer(questions: Questions): Coroutine {
    const error = yield* answerQuestions(this.#context, questions);
    if (error === undefined) this.#answered = true;
    else yield* this.refuse(error);
  }

  /** Runs a request again in a read-write transaction, after it was forwarded as a read and tried to write. */
  repeat(segment: PassSegment): Coroutine {
    const context = this.#context;
    const message = segment.retained ?? Buffer.alloc(0);
    context.hooks.count('retried');
    const skip = { left: segment.forwarded, notices: segment.notices };
    if (message[0] === Frontend.query) {
      return runWrapped(context, { message, style: 'simple', certain: false, copyIn: false, locks: true, skip });
    }
    const acknowledged = new Set(segment.parses.slice(0, segment.parsed).map(({ name }) => name));
    context.stream.unshift(message);
    return new Batch(context, undefined, { skip, acknowledged }).run(false);
  }

  /**
   * Fails the client's next statement. Also clears the flags that record which waits that statement has completed.
   * Otherwise the following statement would skip those waits.
   */
  refuse(error: PgError): Coroutine {
    this.#isConfirmed = this.#hasAwaitedReadLevel = this.#answered = false;
    return refuseNext(this.#context, error);
  }

  /** Reclassifies the statements of a request as writes, after it has failed in read-only mode. */
  reclassifyAsWrite(segment: PassSegment): void {
    const { retained } = segment;
    for (const prepared of segment.executes) {
      if (prepared.kind.type !== 'read') continue;
      prepared.kind = { type: 'write', certain: false, copyIn: false };
      prepared.locks = true;
    }
    if (retained !== undefined) survey.learn(this.#context, retained);
  }

  /** Forwards the current message to the server, without expecting a further ReadyForQuery for it. */
  #pass(): Dispatched {
    const { stream, link } = this.#context;
    if (stream.type === Frontend.copyDone || stream.type === Frontend.copyFail) link.copying = false;
    link.toServer.range(stream.bytes, stream.start, stream.end);
    return 'passed';
  }

  #passQuery(options: { implicit?: boolean; control?: boolean; retain?: boolean }): PassSegment {
    const { stream, link } = this.#context;
    const { start, end } = stream;
    const keep = options.retain === true && end - start <= this.#retryBytes;
    const segment = new PassSegment(options.implicit === true, keep ? stream.bytes.subarray(start, end) : undefined);
    segment.closed = true;
    segment.control = options.control === true;
    link.add(segment);
    link.toServer.range(stream.bytes, start, end);
    return segment;
  }

  #query(): Dispatched {
    const context = this.#context;
    const { bytes, start, end, taken } = context.stream;
    let query: Classification | undefined = this.#classified?.message === taken ? this.#classified.query : undefined;
    this.#classified = undefined;
    if (query === undefined) {
      eraseProxyMark(bytes, start + 5, end - 1);
      query = classify(context, bytes, start + 5, end - 1);
      recordText(context, query, bytes, start + 5, end - 1);
    }
    if (query.type === 'later') {
      context.stream.putBack();
      return this.#classifyFirst(taken, bytes.subarray(start + 5, end - 1));
    }
    // PostgreSQL refuses a Query that is not exactly one null-terminated string, so the proxy must not act on its text.
    if (query.type !== 'read' && query.type !== 'plain' && bytes.indexOf(0, start + 5) !== end - 1) {
      this.#passQuery({});
      return 'passed';
    }
    const wait = context.link.status === 'T' ? this.#waitInBlock(query) : undefined;
    if (wait !== undefined) {
      // A read may wait for a new schema, under which it is a write.
      if (query.type !== 'read') this.#classified = { message: taken, query };
      return this.#dispatchAfter(wait);
    }
    recordSettings(context, query);
    const route = routeQuery(context, query);
    if (context.link.status !== 'I' && route.type !== 'serializable') {
      reportBeforeChange(context, this.#sql);
      recordInBlock(context, query);
    }
    if (route.type === 'pass' && query.type === 'plain' && context.transaction.lease.claim?.isContended === true) {
      const demand = this.#demandOf(query);
      if (isContended(context, demand)) return contendedQuery(context, demand, this.#message);
    }
    return this.#follow(route);
  }

  #demandOf(query: Classified): Demand {
    const { kind, locks } = asParsed(query);
    return { kind, locks, source: { text: this.#sql } };
  }

  /**
   * Requests what a statement in a transaction block needs from the write lease: either its scopes, or that this node
   * become the lease holder. Returns true if the statement has to wait.
   */
  #lacksLease(demand: Demand): boolean {
    return !takeLease(this.#context, demand, routeLease(this.#context, demand));
  }

  /**
   * Returns a coroutine if the current Query, in a transaction block, must first wait for the lease or for a sequence
   * handover. Queries of type 'several' are left to `Script`, which waits before each statement.
   */
  #waitInBlock(query: Classified): Wait | undefined {
    const context = this.#context;
    if (query.type === 'several') return undefined;
    const demand = this.#demandOf(query);
    if (this.#lacksLease(demand)) return awaitLease(context, 'simple', demand);
    if (query.type !== 'plain' && demand.kind.type !== 'local') return undefined;
    return lacksSequences(context, demand) ? awaitSequences(context, 'simple', demand) : undefined;
  }

  /** Puts the current message back into the stream, so that it is dispatched again when `wait` has finished. */
  #dispatchAfter(wait: Wait): Coroutine {
    this.#context.stream.putBack();
    return this.#waitOrRefuse(wait);
  }

  *#waitOrRefuse(wait: Wait): Coroutine {
    yield* settled(this.#context);
    const error = yield* wait;
    if (error !== undefined) yield* this.refuse(error);
    else this.#hasAwaitedReadLevel = this.#answered = true;
  }

  /** Runs the current Query in the way that `routeQuery` has chosen. */
  #follow(route: Route): Dispatched {
    const context = this.#context;
    switch (route.type) {
      case 'read':
        context.hooks.count('read');
        this.#passQuery({ implicit: true, retain: !context.link.clientReadOnly });
        return 'passed';
      case 'doubtful read':
        context.advisoryIfUsed?.expectRelease();
        if (context.link.status !== 'I') return this.#wholeQuery({ type: 'read' }, { locks: false, query: true });
        return runWrapped(context, { ...DOUBTFUL_READ, message: this.#message });
      case 'pass': {
        const segment = this.#passQuery(route);
        if (route.forgets !== undefined) segment.willForget(route.forgets);
        if (route.forgets?.what === 'everything' && context.link.status === 'I')
          context.advisoryIfUsed?.expectRelease();
        return 'passed';
      }
      case 'wrap':
        return this.#wrappedQuery(route.write);
      case 'begin':
        context.resetTransaction();
        if (route.needsLease) return this.#beginWithLease(route.kind);
        this.#begin(route.kind);
        return 'passed';
      case 'savepoint':
        context.savepoint(route.command);
        this.#passQuery({});
        return 'passed';
      case 'commit':
        return commitQuery(context, this.#sql);
      case 'script':
        return this.#script(route);
      case 'serializable':
        return this.#serializable(this.#sql, route.statements);
      case 'locking':
        return this.#wholeQuery({ type: 'locking' }, route.write);
      case 'check':
        return checkOnly(context, parseOnly(this.#sql), route.refusal);
      case 'refuse':
        return refuseQuery(context, route.error);
    }
  }

  *#serializable(text: Buffer, statements: readonly Statement[]): Coroutine {
    const context = this.#context;
    yield* settled(context);
    const error = yield* becomeSerializable(context, 'simple');
    if (error === undefined) return yield* new Script(context, text, statements).run();
    context.client.push(error);
    context.sendReady();
  }

  /** Classifies the text in the parser thread. The message is then dispatched again. */
  *#classifyFirst(message: number, text: Buffer): Coroutine {
    yield* settled(this.#context);
    this.#classified = { message, query: yield* classifyLater(this.#context, text, 0, text.length) };
  }

  get #message(): Buffer {
    const { stream } = this.#context;
    return stream.bytes.subarray(stream.start, stream.end);
  }

  get #sql(): Buffer {
    const { stream } = this.#context;
    return stream.bytes.subarray(stream.start + 5, stream.end - 1);
  }

  #wrappedQuery({ certain, copyIn, locks, query, setsReads }: Plain): Coroutine {
    const context = this.#context;
    const { bytes, start, end } = context.stream;
    const parts: WrappedMessage = { message: this.#message, style: 'simple', certain, copyIn, locks };
    const repeatable = query && setsReads !== true && isRepeatable(context, bytes, start, end);
    return repeatable ? runWithRetries(context, () => runWrapped(context, parts)) : runWrapped(context, parts);
  }

  #script({ statements, repeat }: Extract<Route, { type: 'script' }>): Coroutine {
    const context = this.#context;
    const { bytes, start, end } = context.stream;
    const text = this.#sql;
    const attempt = (): Coroutine => new Script(context, text, statements).run();
    const repeats = repeat === 'always' || (repeat === 'if repeatable' && isRepeatable(context, bytes, start, end));
    return repeats ? runWithRetries(context, attempt) : attempt();
  }

  #begin({ unchanged, readWrite }: Begin): void {
    const context = this.#context;
    openTemporarySchema(context, 'simple');
    const segment = new PassSegment(false);
    segment.closed = true;
    segment.control = true;
    recordModes(context, unchanged);
    context.link.add(segment, queryMessage(context.link.clientReadOnly ? unchanged : readWrite));
  }

  *#beginWithLease(kind: Begin): Coroutine {
    yield* settled(this.#context);
    const error = yield* leaseForSerializable(this.#context);
    if (error !== undefined) return yield* refuseQuery(this.#context, error);
    this.#begin(kind);
  }

  /** Runs the current Query through `Script`, treating its whole text as one statement of the given kind. */
  #wholeQuery(
    kind: StatementKind,
    { locks, query, setsReads = false }: Pick<Plain, 'locks' | 'query' | 'setsReads'>,
  ): Coroutine {
    const text = this.#sql;
    return new Script(this.#context, text, [
      { kind, locks, query, setsReads, start: 0, end: text.length, before: 0 },
    ]).run();
  }

  #functionCall(): Dispatched {
    const context = this.#context;
    const { link } = context;
    const oid = recordFunctionCall(context, this.#message);
    if (link.status === 'T' && this.#lacksLease(ANY_CALL))
      return this.#dispatchAfter(awaitLease(context, 'extended', ANY_CALL));
    const route = routeFunctionCall(context, oid);
    switch (route.type) {
      case 'pass':
        context.willRun(false);
        this.#passQuery({});
        return 'passed';
      case 'wrap':
        return runWrapped(context, {
          message: this.#message,
          style: 'extended',
          certain: false,
          copyIn: false,
          locks: false,
          takesLocks: route.takesLocks,
        });
      case 'locking':
        return lockingCall(context, this.#message);
      case 'refuse':
        return refuseQuery(context, route.error);
    }
  }

  /**
   * Dispatches the extended-protocol messages up to the next Sync, outside a transaction block. They are forwarded in
   * one piece if they only read. Otherwise `Batch` handles them one by one.
   */
  #implicitBatch(): Dispatched {
    const context = this.#context;
    const result = survey.batch(context, this.#retryBytes);
    if (result === 'wait') return 'wait';
    if (result === 'attend') {
      return mayRepeat(context) ? repeatableBatch(context) : new Batch(context, undefined).run(false);
    }
    const { stream, link } = context;
    const { segment, bytes, start, end } = result;
    if (segment.setsReads) context.reads.expectChange();
    context.hooks.count('read');
    link.add(segment);
    link.toServer.range(bytes, start, end);
    stream.skipTo(end);
    return 'passed';
  }

  #mayNeedCurrentData(type: number): boolean {
    if (type !== Frontend.parse && type !== Frontend.bind) return false;
    return this.#context.postponedWaits !== undefined || mayReadOldData(this.#context);
  }

  /**
   * Forwards an extended-protocol message in a transaction block. If the message needs more than forwarding, such as a
   * wait for the lease, `Batch` handles it and all further messages up to the Sync.
   */
  #extended(type: number): Dispatched {
    const context = this.#context;
    const { stream } = context;
    const { statements } = context.backend;
    const { bytes, start, end } = stream;
    // A statement earlier in this batch may have changed a setting such as multimaster.read_level. This message may
    // then have to wait until this node has committed more of the log, which `Batch` handles. It also
    // handles a statement that arrives after the end of the membership proof, or while commits are in flight.
    if (context.link.open !== undefined && (context.reads.changed || this.#mayNeedCurrentData(type)))
      return new Batch(context, context.link.open).run(true);
    switch (type) {
      case Frontend.parse: {
        reportBeforeParse(context, bytes.subarray(start + 5, end));
        const registered = registerParse(context, bytes, start, end);
        if (registered === undefined) return new Batch(context, context.link.open).run(true);
        if (this.#lacksLease(registered.prepared)) {
          statements.withdraw(registered.prepared);
          return new Batch(context, context.link.open).run(true);
        }
        context.transaction.willAnalyze(registered.prepared.kind);
        this.#openSegment().parses.push(registered.prepared);
        if (registered.replacement === undefined) break;
        context.link.toServer.push(registered.replacement);
        return 'passed';
      }
      case Frontend.bind: {
        const names = readBind(bytes, start, end);
        const prepared = statements.find(names?.statement ?? '');
        if (this.#lacksLease(boundDemand(prepared, bytes.subarray(start, end))) || isContended(context, prepared))
          return new Batch(context, context.link.open).run(true);
        context.transaction.willAnalyze(prepared.kind);
        context.willBind(prepared.locks, isSetting(prepared.kind), prepared.words);
        statements.bind(names?.portal ?? '', prepared, bytes, start, end);
        break;
      }
      case Frontend.execute: {
        const portal = readExecute(bytes, start, end);
        const prepared = statements.portal(portal);
        const demand = statements.demandOf(portal);
        const isPlain = routeExecute(context, prepared) !== 'batch' && !this.#lacksLease(demand);
        if (!isPlain || lacksSequences(context, demand)) return new Batch(context, context.link.open).run(true);
        context.willRun(prepared.locks, isSetting(prepared.kind), prepared.words);
        if (locksTables(prepared.kind)) context.takeConflictPriority();
        if (prepared.kind.type === 'local') this.#openSegment().willForget(prepared.kind.forgets);
        if (prepared.setsReads) context.reads.expectChange();
        else if (prepared.kind.type === 'savepoint') {
          context.reads.expectTransactionControl();
          context.savepoint(prepared.kind.command);
        }
        break;
      }
      case Frontend.describe: {
        const name = readStatementName(bytes, start, end);
        if (name !== undefined) context.transaction.willAnalyze(statements.find(name).kind);
        break;
      }
      case Frontend.close:
        this.#openSegment().closes.push(readStatementName(bytes, start, end));
        break;
      default:
        break;
    }
    this.#openSegment();
    return this.#pass();
  }

  #openSegment(): Segment {
    const { link } = this.#context;
    return link.open ?? link.add(new PassSegment(false));
  }

  #sync(): Dispatched {
    this.#openSegment().closed = true;
    return this.#pass();
  }
}
