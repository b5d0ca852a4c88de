import { LOCK_OIDS } from '../../sql/advisory.ts';
import { LARGE_OBJECT_OIDS } from '../../sql/names.ts';
import { SETVAL_OIDS } from '../../sql/setval.ts';
import { Frontend } from '../../wire/codes.ts';
import { readBind, readExecute, readStatementName } from '../../wire/frontend-fields.ts';
import type { Statement } from '../../sql/classify.ts';
import { atHome, needsHome, refused, settled } from '../context.ts';
import type { Context, Procedure } from '../context.ts';
import { parseOnly, queryMessage } from '../backend/injected.ts';
import type { Style } from '../backend/injected.ts';
import { judge, judgeLater } from './classify.ts';
import type { Judged } from './classify.ts';
import { isExtended, isStatement, lookAhead, runsSomething } from './look-ahead.ts';
import { announceParse } from './parse-message.ts';
import { Batch, repeatableBatch } from './batch.ts';
import { commitQuery } from '../commit/explicit.ts';
import { repeated } from './repeated.ts';
import { failDoomed, refuseNext, refuseQuery } from './fail.ts';
import { attendReads } from '../features/reads.ts';
import { isToldBefore, tellBeforeChange, tellBeforeParse } from '../features/session-state.ts';
import { openTemporarySchema } from '../features/temporary-tables.ts';
import { asksForHome, becomeSerializable, noteDefaultLevel } from '../features/serializable.ts';
import { Script } from './script.ts';
import { checkOnly, lockingCall, wrapped } from './wrapped.ts';
import { Questions } from '../features/questions.ts';
import { changesReads, isBeginOrCommit, isSetting, locksTables, serializesOf } from '../../sql/kinds.ts';
import type { StatementKind } from '../../sql/kinds.ts';
import { PassSegment } from '../backend/segments.ts';
import type { Segment } from '../backend/segments.ts';
import type { Prepared } from '../backend/statements.ts';
import { isRepeatable, mayRepeat } from './repeatable.ts';
import { survey } from './survey.ts';

/** pg_proc.dat: built-in oids never change. */
const SET_CONFIG = 2077;
const PG_NOTIFY = 3036;

type Begin = Extract<StatementKind, { type: 'begin' }>;

/** What became of the client's next message: passed on, nothing to take or not now, or a procedure for it. */
export type Dispatched = 'passed' | 'wait' | Procedure;

/** Decides about each message of the client's while no procedure is at work. */
export class Dispatcher {
  readonly #context: Context;
  readonly #retryBytes: number;
  readonly #questions = new Questions();
  /** The client's next message, or the batch that it begins, has waited for what it must show. */
  #attended = false;
  /** What the Query is that comes next, where that took time to tell; by its number in the stream. */
  #judged: { readonly message: number; readonly judgement: Judged } | undefined;

  constructor(context: Context, retryBytes: number) {
    this.#context = context;
    this.#retryBytes = retryBytes;
  }

  next(): Dispatched {
    const { stream, link } = this.#context;
    // While transaction control is under way nobody knows whether what follows stands in a block.
    if (link.controlInFlight > 0) return 'wait';
    const type = stream.peek();
    if (type === undefined) return 'wait';
    if (this.#context.doomed?.failed === false && runsSomething(this.#context, type)) return failDoomed(this.#context);
    if (link.open === undefined && isStatement(type)) {
      const refusal = link.status === 'E' ? undefined : this.#context.commits.readRefusal();
      if (refusal !== undefined) return refuseNext(this.#context, refusal);
      const first = this.#attendReads() ?? this.#questions.next(this.#context);
      if (first !== undefined) return first;
      this.#attended = false;
    }
    if (link.status === 'I' && link.open === undefined && isExtended(type)) return this.#implicitBatch();
    if (!stream.next()) return 'wait';
    // Out of turn, before the Sync of a batch that was passed on so far.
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
        this.#context.terminated = true;
        return this.#pass();
      default:
        return this.#pass();
    }
  }

  /** What must be done so that the next message, or the batch that it begins, shows what it must. */
  #attendReads(): Procedure | 'wait' | undefined {
    const context = this.#context;
    if (!context.reads.active || this.#attended || context.link.status === 'E') return undefined;
    const ahead = lookAhead(context);
    if (!ahead.whole && !ahead.showsData && context.stream.buffered < this.#retryBytes) return 'wait';
    return ahead.showsData ? this.#attend(ahead.extended ? 'extended' : 'simple') : undefined;
  }

  *#attend(style: Style): Procedure {
    const context = this.#context;
    const error = yield* attendReads(context, style);
    if (context.aborted !== undefined) return;
    if (error === undefined) this.#attended = true;
    else yield* refuseNext(context, error);
  }

  /** A read that turned out to write: once more, in a transaction. */
  repeat(segment: PassSegment): Procedure {
    const { context, message } = { context: this.#context, message: segment.retained ?? Buffer.alloc(0) };
    context.hooks.count('retried');
    const skip = { left: segment.forwarded, notices: segment.notices };
    if (message[0] === Frontend.query) {
      return wrapped(context, { message, style: 'simple', certain: false, copyIn: false, locks: true, skip });
    }
    const acknowledged = new Set(segment.parses.slice(0, segment.parsed).map(({ name }) => name));
    context.stream.unshift(message);
    return new Batch(context, undefined, { skip, acknowledged }).run(false);
  }

  learn(segment: PassSegment): void {
    const { retained } = segment;
    for (const prepared of segment.executes) {
      if (prepared.kind.type !== 'read') continue;
      prepared.kind = { type: 'write', certain: false, copyIn: false };
      prepared.locks = true;
    }
    if (retained !== undefined) survey.learn(this.#context, retained);
  }

  /** Sends the exposed message on, in the open segment or in none. */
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
    const { stream, link } = this.#context;
    const { bytes, start, end, taken } = stream;
    const known = this.#judged?.message === taken ? this.#judged.judgement : undefined;
    this.#judged = undefined;
    const judgement = known ?? judge(this.#context, bytes, start + 5, end - 1);
    if (judgement.type === 'later') {
      stream.putBack();
      return this.#judgeFirst(taken, bytes.subarray(start + 5, end - 1));
    }
    // One text and its end, or PostgreSQL refuses the message: only it may get to see what is in another one.
    if (judgement.type !== 'read' && judgement.type !== 'plain' && bytes.indexOf(0, start + 5) !== end - 1) {
      this.#passQuery({});
      return 'passed';
    }
    if (changesReadsAtOnce(judgement)) this.#context.reads.touch();
    if (judgement.type === 'local' || judgement.type === 'single' || judgement.type === 'several') {
      const statements = judgement.type === 'several' ? judgement.statements : [judgement.statement];
      for (const { kind } of statements) noteDefaultLevel(this.#context, kind);
      const hasBlock = link.status !== 'I' || statements.length > 1;
      if (hasBlock && statements.some(asksForHome)) return this.#serializable(this.#sql, statements);
    }
    return link.status === 'I' ? this.#idleQuery(judgement) : this.#blockQuery(judgement);
  }

  *#serializable(text: Buffer, statements: readonly Statement[]): Procedure {
    const context = this.#context;
    yield* settled(context);
    const error = yield* becomeSerializable(context, 'simple');
    if (error === undefined) return yield* new Script(context, text, statements).run();
    context.client.push(error);
    context.sendReady();
  }

  /** What takes longer than others may be kept waiting, before the message is taken for good. */
  *#judgeFirst(message: number, text: Buffer): Procedure {
    yield* settled(this.#context);
    this.#judged = { message, judgement: yield* judgeLater(this.#context, text, 0, text.length) };
  }

  get #message(): Buffer {
    const { stream } = this.#context;
    return stream.bytes.subarray(stream.start, stream.end);
  }

  get #sql(): Buffer {
    const { stream } = this.#context;
    return stream.bytes.subarray(stream.start + 5, stream.end - 1);
  }

  #idleQuery(judgement: Judged): Dispatched {
    const context = this.#context;
    const { link } = context;
    switch (judgement.type) {
      case 'read':
        context.hooks.count('read');
        this.#passQuery({ implicit: true, retain: !link.clientReadOnly });
        return 'passed';
      case 'plain':
        return this.#wrappedQuery(judgement);
      case 'local':
        if (judgement.statement.kind.type === 'local') {
          this.#passQuery({ control: true }).forgets.push(judgement.statement.kind.forgets);
          if (judgement.statement.kind.forgets.what === 'everything') context.advisory.discarded();
        }
        return 'passed';
      case 'single':
        return this.#idleSingle(judgement);
      case 'several':
        return this.#idleSeveral(judgement);
      case 'syntax-error':
        if (judgement.mayControl) return checkOnly(context, parseOnly(this.#sql));
        return wrapped(context, {
          message: this.#message,
          ...{ style: 'simple', certain: false, copyIn: false, locks: true },
        });
      case 'refused':
        return refuseQuery(context, judgement.error);
    }
  }

  #wrappedQuery({ certain, copyIn, locks, query, setsReads }: Extract<Judged, { type: 'plain' }>): Procedure {
    const context = this.#context;
    const { bytes, start, end } = context.stream;
    const attempt = () =>
      wrapped(context, { message: bytes.subarray(start, end), style: 'simple', certain, copyIn, locks });
    const repeatable = query && setsReads !== true && isRepeatable(context, bytes, start, end);
    return repeatable ? repeated(context, attempt) : attempt();
  }

  /** Migrations and applications that make their tables when they start, on two nodes at once, send them so. */
  #idleSeveral({ statements, text }: Extract<Judged, { type: 'several' }>): Procedure {
    const context = this.#context;
    const { bytes, start, end } = context.stream;
    const attempt = () => new Script(context, text, statements).run();
    const isTransaction = statements.every(
      ({ kind, query, setsReads }) => !setsReads && (query || kind.type === 'ddl'),
    );
    return isTransaction && isRepeatable(context, bytes, start, end) ? repeated(context, attempt) : attempt();
  }

  #idleSingle({ statement, text }: Extract<Judged, { type: 'single' }>): Dispatched {
    const context = this.#context;
    const { kind } = statement;
    switch (kind.type) {
      case 'begin':
        if (needsHome(context, kind)) return this.#beginAtHome(kind);
        this.#begin(kind);
        return 'passed';
      case 'commit':
      case 'rollback':
      case 'savepoint':
        this.#passQuery({ control: true });
        return 'passed';
      case 'locking':
        return repeated(context, () => new Script(context, text, [statement]).run());
      default:
        return new Script(context, text, [statement]).run();
    }
  }

  #begin({ unchanged, readWrite }: Begin): void {
    const context = this.#context;
    openTemporarySchema(context, 'simple');
    const segment = new PassSegment(false);
    segment.closed = true;
    segment.control = true;
    context.forgetTransaction();
    context.link.add(segment, queryMessage(context.link.clientReadOnly ? unchanged : readWrite));
  }

  *#beginAtHome(kind: Begin): Procedure {
    yield* settled(this.#context);
    yield* atHome(this.#context);
    this.#begin(kind);
  }

  #blockQuery(judgement: Judged): Dispatched {
    const context = this.#context;
    const { bytes, start, end } = context.stream;
    tellBeforeChange(context, bytes.subarray(start + 5, end - 1));
    const sets = judgement.type === 'local' && isSetting(judgement.statement.kind);
    const isControl = judgement.type === 'single' && isBeginOrCommit(judgement.statement.kind);
    const words = isControl ? [] : context.classifier.words(bytes, start + 5, end - 1, context.link);
    context.willRun(mayLock(judgement), sets, words);
    switch (judgement.type) {
      case 'plain': {
        const refusal = judgement.certain && context.link.status === 'T' ? context.commits.refusal() : undefined;
        if (refusal !== undefined) return refuseQuery(context, refusal);
        if (context.link.status === 'T' && context.classifier.firesAdvisoryLocks) return this.#lockingQuery(judgement);
        this.#passQuery({});
        return 'passed';
      }
      case 'read':
        this.#passQuery({});
        return 'passed';
      case 'local':
        if (judgement.statement.kind.type === 'local')
          this.#passQuery({}).forgets.push(judgement.statement.kind.forgets);
        return 'passed';
      case 'single':
        return this.#blockSingle(judgement);
      case 'several':
        return new Script(context, judgement.text, judgement.statements).run();
      case 'syntax-error':
        if (judgement.mayControl) return checkOnly(context, parseOnly(this.#sql));
        this.#passQuery({ control: true });
        return 'passed';
      case 'refused':
        return refuseQuery(context, judgement.error);
    }
  }

  /** Triggers and the like may take advisory locks. */
  #lockingQuery({ locks, query, setsReads = false }: Extract<Judged, { type: 'plain' }>): Procedure {
    const text = this.#sql;
    const kind = { type: 'locking', byOid: false } as const;
    return new Script(this.#context, text, [
      { kind, locks, query, setsReads, start: 0, end: text.length, before: 0 },
    ]).run();
  }

  #blockSingle({ statement, text }: Extract<Judged, { type: 'single' }>): Dispatched {
    const context = this.#context;
    const { kind } = statement;
    switch (kind.type) {
      case 'savepoint':
        context.savepoint();
        this.#passQuery({});
        return 'passed';
      case 'begin':
        this.#passQuery({});
        return 'passed';
      case 'rollback':
        // Others may have what it lets go of when the client hears of it.
        if (kind.chain || context.advisory.any) return new Script(context, text, [statement]).run();
        this.#passQuery({ control: true });
        return 'passed';
      case 'commit':
        if (kind.chain) return new Script(context, text, [statement]).run();
        return commitQuery(context, this.#sql);
      case 'prepare-transaction':
        return new Script(context, text, [statement]).run();
      default:
        // In a failed block PostgreSQL refuses everything else itself.
        if (context.link.status === 'T') return new Script(context, text, [statement]).run();
        this.#passQuery({});
        return 'passed';
    }
  }

  #functionCall(): Dispatched {
    const { stream, link } = this.#context;
    const oid = stream.end - stream.start >= 9 ? stream.bytes.readUInt32BE(stream.start + 5) : 0;
    if (oid === SET_CONFIG) this.#context.reads.touch();
    if (SETVAL_OIDS.has(oid)) this.#context.setsSequences = true;
    if (oid === PG_NOTIFY)
      return refuseQuery(
        this.#context,
        refused('pg_notify() is not supported in a FunctionCall', 'Call it in a SELECT.'),
      );
    const takesLocks = this.#context.commits.advisoryLocks !== undefined && LOCK_OIDS.has(oid);
    if (link.status === 'I' && (takesLocks || !link.clientReadOnly || LARGE_OBJECT_OIDS.has(oid))) {
      return wrapped(this.#context, {
        message: this.#message,
        ...{ style: 'extended', certain: false, copyIn: false, locks: false, takesLocks },
      });
    }
    if (takesLocks && link.status === 'T') return lockingCall(this.#context, this.#message);
    this.#context.willRun(false);
    this.#passQuery({ implicit: link.status === 'I' });
    return 'passed';
  }

  /** A batch outside a block, of which nothing has been sent: passed on only when it is known to be a read up to its Sync. */
  #implicitBatch(): Dispatched {
    const context = this.#context;
    const result = survey.batch(context, this.#retryBytes);
    if (result === 'wait') return 'wait';
    if (result === 'attend') {
      return mayRepeat(context) ? repeatableBatch(context) : new Batch(context, undefined).run(false);
    }
    const { stream, link } = context;
    const { segment, bytes, start, end } = result;
    if (segment.setsReads) context.reads.touch();
    context.hooks.count('read');
    link.add(segment);
    link.toServer.range(bytes, start, end);
    stream.skipTo(end);
    return 'passed';
  }

  /** A message of a batch in a block: passed on, unless something must be done before it. */
  #extended(type: number): Dispatched {
    const context = this.#context;
    const { stream } = context;
    const { statements } = context.backend;
    const { bytes, start, end } = stream;
    // Behind a statement of the same batch that changed how new reads must be.
    if (context.reads.changed && context.link.open !== undefined)
      return new Batch(context, context.link.open).run(true);
    switch (type) {
      case Frontend.parse: {
        tellBeforeParse(context, bytes.subarray(start + 5, end));
        const announced = announceParse(context, bytes, start, end);
        if (announced === undefined) return new Batch(context, context.link.open).run(true);
        this.#openSegment().parses.push(announced.prepared);
        if (announced.replacement === undefined) break;
        context.link.toServer.push(announced.replacement);
        return 'passed';
      }
      case Frontend.bind: {
        const names = readBind(bytes, start, end);
        statements.bind(names?.portal ?? '', statements.find(names?.statement ?? ''), bytes, start, end);
        break;
      }
      case Frontend.execute: {
        const prepared = statements.portal(readExecute(bytes, start, end));
        if (needsAttention(context, prepared) || isToldBefore(context, prepared))
          return new Batch(context, context.link.open).run(true);
        context.willRun(prepared.locks, isSetting(prepared.kind), prepared.words);
        if (locksTables(prepared.kind)) context.stand();
        if (prepared.kind.type === 'local') this.#openSegment().forgets.push(prepared.kind.forgets);
        if (prepared.setsReads) context.reads.touch();
        else if (prepared.kind.type === 'savepoint') {
          context.reads.control();
          context.savepoint();
        }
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

/** Inside a block, where it is one message; several statements that are taken one by one are asked one by one. */
function mayLock(judgement: Judged): boolean {
  switch (judgement.type) {
    case 'plain':
      return judgement.locks;
    case 'local':
    case 'single':
      return judgement.statement.locks;
    default:
      return judgement.type === 'syntax-error';
  }
}

/** What the session need not watch going on: other texts are taken statement by statement. */
function changesReadsAtOnce(judgement: Judged): boolean {
  if (judgement.type === 'plain') return judgement.setsReads === true;
  return judgement.type === 'local' && changesReads(judgement.statement.kind);
}

/** Inside a block. */
function needsAttention(context: Context, { kind }: Prepared): boolean {
  if (serializesOf(kind) !== undefined) return true;
  switch (kind.type) {
    case 'read':
    case 'savepoint':
    case 'local':
    case 'show-read-only':
      return false;
    case 'write':
      if (kind.copyIn || kind.instead !== undefined || kind.temporary !== undefined) return true;
      if (kind.asksReadOnly === true || kind.prelude !== undefined || context.classifier.firesAdvisoryLocks)
        return true;
      return kind.certain && context.commits.refusal() !== undefined;
    default:
      return true;
  }
}
