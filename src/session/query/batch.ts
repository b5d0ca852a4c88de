import { isSetting, takesSnapshot, type StatementKind } from '../../sql/kinds.ts';
import { errorResponse, readSqlState } from '../../wire/backend-messages.ts';
import { Frontend } from '../../wire/codes.ts';
import { readBind, readExecute, readParse, readStatementName } from '../../wire/frontend-fields.ts';
import { answered, settled, awaitOwnCancel } from '../context.ts';
import type { Context, Coroutine } from '../context.ts';
import { reconcileLocks } from '../features/advisory-locks/taking.ts';
import { endIfSkipped, SchemaBatch } from '../features/schema/skipped.ts';
import { registerParseOrWait } from './parse-message.ts';
import type { Segment } from '../backend/segments.ts';
import { BatchSender } from './batch-sender.ts';
import type { Repetition } from './batch-sender.ts';
import { boundDemand, type Prepared } from '../backend/statements.ts';
import { Block } from './block.ts';
import { commitImplicit } from '../commit/explicit.ts';
import { sendProbeAhead } from '../commit/probe.ts';
import { rollBack } from '../commit/rollback.ts';
import { loseConflict, replaceWithFailedBlock } from './fail.ts';
import { RecordedBatch } from './recorded-batch.ts';
import { runWithRetries } from './buffered-retry.ts';
import { executesOnce, isPreparatory, executesStatement } from './look-ahead.ts';
import { BatchExecutor } from './batch-executor.ts';
import { mayReadOldData } from '../features/membership/proof.ts';
import { endBatchWithQuery } from './query-in-batch.ts';

/**
 * Handles a batch, the extended-protocol messages up to a Sync, one by one (see "Pipelining" in PostgreSQL's manual).
 *
 * Outside a transaction block, the messages form one implicit transaction. The proxy sends BEGIN before the first
 * message that may need a transaction, and the probe after the client's Sync.
 *
 * To do its own work between two messages, the proxy sends an extra Sync. After BEGIN, a Sync does not end the
 * transaction. After an error, the proxy skips the rest of the batch, as the server would.
 */
export class Batch {
  readonly #context: Context;
  readonly #repetition: Repetition | undefined;
  readonly #recorded: RecordedBatch | undefined;
  readonly #block: Block;
  readonly #sender: BatchSender;
  readonly #executor: BatchExecutor;
  readonly #schema: SchemaBatch;
  #over = false;
  /** The portal of the last Bind, until a message runs a portal or may drop a prepared statement. */
  #newPortal: string | undefined;
  /** True as long as the batch has done nothing but prepare, describe or close statements. */
  #hasOnlyPrepared: boolean;

  /**
   * If the dispatcher has already forwarded the first messages of this batch, `open` is the segment that tracks their
   * replies. `recorded` receives every message, so that the batch can be retried.
   */
  constructor(context: Context, open: Segment | undefined, repetition?: Repetition, recorded?: RecordedBatch) {
    this.#context = context;
    this.#sender = new BatchSender(context, open, repetition?.skip);
    this.#repetition = repetition;
    this.#recorded = recorded;
    this.#hasOnlyPrepared = open === undefined;
    this.#schema = new SchemaBatch(open === undefined);
    const fail = (error: Buffer): void => {
      context.client.push(error);
      this.#fail();
    };
    this.#block = new Block(context, {
      style: 'extended',
      awaitReplies: () => this.#sender.awaitReplies(),
      release: () => this.#sender.sendBuffered(),
      discard: () => {
        this.#sender.buffered = [];
      },
      fail,
      ended: () => {
        this.#sender.begin = undefined;
      },
    });
    this.#executor = new BatchExecutor(context, this.#sender, this.#block, fail);
    this.#block.syncWithServer();
  }

  /**
   * Runs the batch. If `current` is true, the batch begins with the message that the caller has already read from the
   * stream.
   */
  *run(current: boolean): Coroutine {
    const { stream } = this.#context;
    if (this.#sender.segment === undefined) yield* settled(this.#context);
    let hasMessage = current;
    while (!this.#over) {
      while (!hasMessage) {
        if (this.#context.phase.isAborted() && !this.#sender.failed) yield* this.#loseConflict();
        hasMessage = this.#context.slice?.allowsMessage() !== false && stream.next();
        if (!hasMessage) yield;
      }
      hasMessage = false;
      yield* this.#message(stream.type, stream.bytes, stream.start, stream.end);
    }
  }

  *#message(type: number, bytes: Buffer, start: number, end: number): Coroutine {
    this.#sender.checkForErrors();
    this.#hasOnlyPrepared &&= isPreparatory(type);
    this.#recorded?.record(type, bytes, start, end, this.#sender.failed);
    switch (type) {
      case Frontend.sync:
        return yield* this.#sync();
      case Frontend.terminate:
        this.#context.activity.clientLeft();
        this.#context.link.toServer.range(bytes, start, end);
        this.#over = true;
        return;
      case Frontend.query:
      case Frontend.functionCall:
        return yield* this.#query(Buffer.from(bytes.subarray(start, end)));
      default:
        if (this.#sender.failed) this.#context.stream.dropRest();
        else yield* this.#extended(type, bytes, start, end);
    }
  }

  /** In PostgreSQL, a Query or FunctionCall before the Sync ends the batch, or is skipped after an error. */
  *#query(message: Buffer): Coroutine {
    if (this.#sender.failed || !(yield* this.#sender.awaitReplies())) return;
    const sharesTransaction = this.#block.state === 'implicit' && this.#executor.hasExecuted;
    if (sharesTransaction) this.#sender.sendBuffered();
    if (sharesTransaction && mayReadOldData(this.#context)) yield* this.#executor.awaitCurrentData();
    if (this.#hasFailed) {
      // The error belongs to the Query, so the client expects ReadyForQuery without a Sync.
      return yield* this.#sync();
    }
    this.#context.stream.unshift(message);
    yield* sharesTransaction ? endBatchWithQuery(this.#context) : this.#conclude(false);
    this.#over = true;
  }

  *#extended(type: number, bytes: Buffer, start: number, end: number): Coroutine {
    const { statements } = this.#context.backend;
    yield* this.#executor.applyReadLevel();
    if (this.#hasFailed) return;
    const newPortal = this.#newPortal;
    if (type !== Frontend.describe && type !== Frontend.flush) this.#newPortal = undefined;
    switch (type) {
      case Frontend.parse:
        return yield* this.#parse(bytes, start, end);
      case Frontend.bind: {
        const names = readBind(bytes, start, end);
        const prepared = statements.find(names?.statement ?? '');
        if (prepared.kind.type === 'begin') yield* this.#executor.beforeBlock();
        const bind = bytes.subarray(start, end);
        yield* this.#executor.ensureBlockAndLease(prepared, boundDemand(prepared, bind));
        if (this.#needsCurrentData(prepared.kind)) yield* this.#executor.awaitCurrentData();
        if (this.#sender.failed) return;
        if (this.#block.state !== 'none')
          this.#context.willBind(prepared.locks, isSetting(prepared.kind), prepared.words);
        this.#willAnalyze(prepared, bind);
        statements.bind(names?.portal ?? '', prepared, bytes, start, end);
        if (this.#repetition === undefined) this.#newPortal = names?.portal;
        break;
      }
      case Frontend.execute: {
        const portal = readExecute(bytes, start, end);
        const prepared = statements.portal(portal);
        this.#schema.willExecute(prepared);
        return yield* this.#executor.execute(prepared, bytes, start, end, portal === newPortal);
      }
      case Frontend.describe: {
        const name = readStatementName(bytes, start, end);
        if (name !== undefined) this.#willAnalyze(statements.find(name));
        break;
      }
      case Frontend.close: {
        const name = readStatementName(bytes, start, end);
        this.#sender.open().closes.push(name);
        if (name !== undefined) this.#repetition?.acknowledged.delete(name);
        break;
      }
      default:
        break;
    }
    this.#sender.forward(bytes, start, end);
    this.#sender.setFlushing(type === Frontend.flush);
  }

  #willAnalyze(prepared: Prepared, bind?: Buffer): void {
    this.#context.transaction.willAnalyze(prepared.kind);
    this.#schema.willAnalyze(prepared, bind);
  }

  /** Without a transaction, the statement reads no data. */
  #needsCurrentData(kind: StatementKind): boolean {
    if (this.#block.state === 'none') return false;
    return this.#context.postponedWaits === undefined ? mayReadOldData(this.#context) : takesSnapshot(kind);
  }

  /** The same as `#sender.failed`, for use after a `yield`, where TypeScript wrongly assumes that it is unchanged. */
  get #hasFailed(): boolean {
    return this.#sender.failed;
  }

  *#parse(bytes: Buffer, start: number, end: number): Coroutine {
    const fields = readParse(bytes, start, end);
    const known = this.#repetition?.acknowledged;
    if (fields !== undefined && fields.name !== '' && known?.delete(fields.name) === true) {
      if (this.#repetition !== undefined) this.#repetition.skip.left--;
      return;
    }
    const { prepared, replacement } = yield* registerParseOrWait(this.#context, bytes, start, end);
    yield* this.#executor.ensureBlockAndLease(prepared);
    if (this.#needsCurrentData(prepared.kind)) yield* this.#executor.awaitCurrentData();
    if (this.#sender.failed) {
      this.#context.backend.statements.withdraw(prepared);
      return;
    }
    this.#willAnalyze(prepared);
    this.#sender.open().parses.push(prepared);
    if (replacement === undefined) this.#sender.forward(bytes, start, end);
    else this.#context.link.toServer.push(replacement);
    this.#sender.setFlushing(false);
  }

  *#sync(): Coroutine {
    yield* this.#conclude(true);
    if (this.#context.hasLocksToReconcile) yield* reconcileLocks(this.#context, 'extended');
    this.#context.sendReady();
    this.#over = true;
  }

  /** Ends the batch, and commits or rolls back its implicit transaction. Does not send ReadyForQuery. */
  *#conclude(endsRequest: boolean): Coroutine {
    const context = this.#context;
    const segment = this.#sender.close();
    // The probe is sent together with the client's Sync. If the batch turns out to have failed, the probe fails too.
    const commits = this.#block.state === 'implicit' && !this.#sender.failed;
    if (commits) context.transaction.endedBy = null;
    const { statements } = this.#schema;
    const isSkipped = commits && statements > 0 && statements === context.transaction.schema.skipped;
    const probe = commits && !isSkipped ? sendProbeAhead(context, 'extended') : undefined;
    if (segment !== undefined) {
      yield* answered(segment);
      this.#sender.finished(segment);
    }
    if (probe !== undefined) yield* answered(probe);
    if (this.#sender.failed) {
      if (this.#block.state === 'implicit') yield* rollBack(context, 'extended');
      return;
    }
    const hasEnded = isSkipped && (yield* endIfSkipped(context, 'extended', statements));
    if (commits && !hasEnded) {
      if (endsRequest) context.router?.willReply(this.#sender.buffered);
      const error = yield* commitImplicit(context, 'extended', probe);
      // When a deferred constraint fails at Sync, PostgreSQL sends CommandComplete before the error. Do the same.
      if (error !== undefined && isViolation(error)) this.#sender.sendBuffered();
      if (error !== undefined) this.#sender.buffered = [error];
    }
    this.#sender.sendBuffered();
  }

  /** Rolls back a transaction that has lost a conflict in the middle of the batch. */
  *#loseConflict(): Coroutine {
    const context = this.#context;
    const lost = context.phase.aborted;
    if (this.#block.state === 'none' || lost === undefined) {
      // End the `aborted` phase before waiting for the proxy's cancel requests. In that phase they are repeated until
      // ReadyForQuery, which cannot arrive if the client has not sent its Sync yet.
      context.phase.abortEnded();
      yield* awaitOwnCancel(context);
      return;
    }
    const isUsableBlock = (yield* this.#sender.awaitReplies()) && this.#block.state === 'explicit';
    // A batch that only prepares statements must succeed, because some drivers treat a failed Parse as permanent. The
    // client gets the conflict's error when it next executes a statement.
    if (isUsableBlock && this.#hasOnlyPrepared && !executesStatement(context, Frontend.parse))
      return yield* loseConflict(context);
    if (!lost.isReported) {
      this.#sender.buffered = [];
      context.client.push(errorResponse(lost.error));
      context.phase.reportAbort();
    }
    if (this.#block.state === 'explicit') yield* replaceWithFailedBlock(context);
    else yield* rollBack(context, 'extended');
    yield* awaitOwnCancel(context);
    context.phase.abortEnded();
    this.#fail();
  }

  #fail(): void {
    this.#sender.failed = true;
    this.#sender.begin = undefined;
    if (this.#context.link.status === 'I') this.#block.state = 'none';
  }
}

/**
 * Whether a commit failed because of the client's own constraints or triggers. Only in that case does the client get
 * the last statement's CommandComplete before the error, as in PostgreSQL. For other errors, CommandComplete is
 * dropped, because the client might mistake it for success.
 */
const isViolation = (error: Buffer): boolean => /^(2[23]|42|P0)/.test(readSqlState(error));

/** Runs the messages up to a Sync as an implicit transaction, and retries them after a lost conflict if possible. */
export function repeatableBatch(context: Context): Coroutine {
  const recorded = new RecordedBatch(context);
  const attempt = (isRetry: boolean): Coroutine => {
    if (isRetry) recorded.requeue();
    if (context.retries.isOptimistic && !executesOnce(context)) context.retries.requireLease();
    return new Batch(context, undefined, undefined, recorded).run(false);
  };
  return runWithRetries(context, attempt, recorded);
}
