import { RELEASED } from '../../sql/advisory.ts';
import { commitsOnItsWay, type JobStatement } from '../../sql/jobs.ts';
import { insteadOf, isSetting, locksTables, MAYBE, mayCommit, needsTransaction } from '../../sql/kinds.ts';
import type { LockStatement, StatementKind } from '../../sql/kinds.ts';
import { NO_TARGETS } from '../../sql/sequence-targets.ts';
import { errorResponse, noticeResponse, readSqlState } from '../../wire/backend-messages.ts';
import { Frontend } from '../../wire/codes.ts';
import { readBind, readExecute, readParse, readStatementName } from '../../wire/frontend-fields.ts';
import { answered, needsHome, refused, settled, uncancelled } from '../context.ts';
import type { Context, Procedure } from '../context.ts';
import { recordCalls } from '../features/advisory-locks/unchecked-calls.ts';
import { askForKeys, setDenied, settleLocks } from '../features/advisory-locks/taking.ts';
import { beginUnforeseen } from '../features/advisory-locks/unforeseen.ts';
import { boundStatement } from '../backend/injected.ts';
import { announceLater } from './parse-message.ts';
import { ClientSegment, PassSegment } from '../backend/segments.ts';
import type { Segment } from '../backend/segments.ts';
import { BatchSender } from './batch-sender.ts';
import type { Repetition } from './batch-sender.ts';
import { boundDemand } from '../backend/statements.ts';
import type { ClientText, Demand, Prepared } from '../backend/statements.ts';
import { ALREADY_IN_TRANSACTION, Block, IN_TRANSACTION, onlyInBlock } from './block.ts';
import type { Forward } from './block.ts';
import { examineCall, runCall } from '../features/call.ts';
import { commitImplicit } from '../commit/explicit.ts';
import { sendProbeAhead } from '../commit/probe.ts';
import { failureOf, rollBack } from '../commit/rollback.ts';
import { loseConflict, poison } from './fail.ts';
import { keepListening } from '../features/listening.ts';
import { attendReads } from '../features/reads.ts';
import { tellBeforeExecute } from '../features/session-state.ts';
import { KeptBatch } from './kept-batch.ts';
import { becomeSerializable } from '../features/serializable.ts';
import { repeated } from './repeated.ts';
import { concernsTemporary, noteOfSession, openIfNeeded, openTemporarySchema } from '../features/temporary-tables.ts';
import { recordDefaultLevel } from './effects.ts';
import {
  concernsSession,
  makesSerializable,
  isTemporary,
  needsSettingsReport,
  mayLockUnseen,
  mayTakeHiddenLocks,
  routeLease,
} from './route.ts';
import { awaitLease, leaseForSerializable, noteModes, takeLease } from '../features/lease.ts';
import { sequencesFor } from '../features/sequence-order.ts';
import { continuesPipeline, executesOnce, isPreparatory, runsSomething } from './look-ahead.ts';

/**
 * Extended-protocol messages up to a Sync, taken one by one ("Extended Query", "Pipelining"). Outside a block they form
 * one implicit transaction: the session's BEGIN goes before the first that may need one, the probe after the client's
 * Sync. Where something must be done between two messages, a Sync of the session's own cuts the batch there: inside a
 * block that ends nothing. After an error the rest is skipped here, as the server would.
 */
export class Batch {
  readonly #context: Context;
  readonly #repetition: Repetition | undefined;
  readonly #kept: KeptBatch | undefined;
  readonly #block: Block;
  readonly #sender: BatchSender;
  #over = false;
  /** Something has run in the implicit transaction. */
  #hasExecuted = false;
  /** True if the last statement left PostgreSQL's implicit transaction open, in which no job can run. */
  #followsLocal = false;
  /** True while the batch has only prepared, described and closed statements. */
  #hasOnlyPrepared: boolean;

  /** `open`: messages of this batch that were passed on before it needed attention. `kept`: what is told of each. */
  constructor(context: Context, open: Segment | undefined, repetition?: Repetition, kept?: KeptBatch) {
    this.#context = context;
    this.#sender = new BatchSender(context, open, repetition?.skip);
    this.#repetition = repetition;
    this.#kept = kept;
    this.#hasOnlyPrepared = open === undefined;
    this.#block = new Block(context, {
      style: 'extended',
      cut: () => this.#sender.cut(),
      release: () => this.#sender.releaseHeld(),
      discard: () => {
        this.#sender.held = [];
      },
      fail: (error) => {
        context.client.push(error);
        this.#fail();
      },
      ended: () => {
        this.#sender.begin = undefined;
      },
    });
    this.#block.followServer();
  }

  /** `current`: the message that the stream exposes is the first. */
  *run(current: boolean): Procedure {
    const { stream } = this.#context;
    if (this.#sender.segment === undefined) yield* settled(this.#context);
    let have = current;
    while (!this.#over) {
      while (!have) {
        if (this.#context.phase.isAborted() && !this.#sender.failed) yield* this.#loseConflict();
        have = stream.next();
        if (!have) yield;
      }
      have = false;
      yield* this.#message(stream.type, stream.bytes, stream.start, stream.end);
    }
  }

  *#message(type: number, bytes: Buffer, start: number, end: number): Procedure {
    this.#sender.look();
    this.#hasOnlyPrepared &&= isPreparatory(type);
    this.#kept?.take(type, bytes, start, end, this.#sender.failed);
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
        // Out of turn; PostgreSQL takes it as the end of the batch, or skips it after an error.
        if (this.#sender.failed) return;
        this.#context.stream.unshift(Buffer.from(bytes.subarray(start, end)));
        yield* this.#conclude();
        this.#over = true;
        return;
      default:
        if (this.#sender.failed) this.#context.stream.dropRest();
        else yield* this.#extended(type, bytes, start, end);
    }
  }

  *#extended(type: number, bytes: Buffer, start: number, end: number): Procedure {
    const { statements } = this.#context.backend;
    yield* this.#attendReads();
    if (this.#hasFailed) return;
    switch (type) {
      case Frontend.parse:
        return yield* this.#parse(bytes, start, end);
      case Frontend.bind: {
        const names = readBind(bytes, start, end);
        const prepared = statements.find(names?.statement ?? '');
        if (prepared.kind.type === 'begin') yield* this.#beforeBlock();
        yield* this.#ready(prepared, boundDemand(prepared, bytes.subarray(start, end)));
        if (this.#sender.failed) return;
        statements.bind(names?.portal ?? '', prepared, bytes, start, end);
        break;
      }
      case Frontend.execute:
        return yield* this.#execute(statements.portal(readExecute(bytes, start, end)), bytes, start, end);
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

  /** Asked anew after each step: the compiler takes the property for what it was before. */
  get #hasFailed(): boolean {
    return this.#sender.failed;
  }

  /** Behind a statement of this batch that changed how new the session's reads must be. */
  *#attendReads(): Procedure {
    if (!this.#context.reads.changed || this.#block.state === 'none') return;
    yield* this.#sender.cut();
    const error = this.#sender.failed ? undefined : yield* attendReads(this.#context, 'extended');
    if (error !== undefined) yield* this.#block.refuse(error);
  }

  *#parse(bytes: Buffer, start: number, end: number): Procedure {
    const fields = readParse(bytes, start, end);
    const known = this.#repetition?.acknowledged;
    if (fields !== undefined && fields.name !== '' && known?.delete(fields.name) === true) {
      if (this.#repetition !== undefined) this.#repetition.skip.left--;
      return;
    }
    const { prepared, replacement } = yield* announceLater(this.#context, bytes, start, end);
    yield* this.#ready(prepared);
    if (this.#sender.failed) {
      this.#context.backend.statements.withdraw(prepared);
      return;
    }
    this.#sender.open().parses.push(prepared);
    if (replacement === undefined) this.#sender.forward(bytes, start, end);
    else this.#context.link.toServer.push(replacement);
    this.#sender.setFlushing(false);
  }

  *#execute(prepared: Prepared, bytes: Buffer, start: number, end: number): Procedure {
    const { kind } = prepared;
    this.#sender.setFlushing(false);
    yield* this.#ready(prepared, this.#context.backend.statements.demandOf(readExecute(bytes, start, end)));
    if (this.#sender.failed) return;
    const cancelled = yield* sequencesFor(this.#context, prepared.targets ?? NO_TARGETS);
    if (cancelled !== undefined) return yield* this.#block.refuse(cancelled);
    if (mayCommit(kind) && (yield* this.#committingCall(prepared, readExecute(bytes, start, end)))) return;
    if (this.#block.state !== 'none' && needsSettingsReport(this.#context, prepared)) {
      if (!(yield* this.#sender.cut())) return;
      if (this.#context.link.status === 'T') tellBeforeExecute(this.#context, prepared);
    }
    if (kind.tables !== undefined && !(yield* this.#block.tables(kind))) return;
    recordDefaultLevel(this.#context, kind);
    if (makesSerializable(prepared) && !(yield* this.#becomeSerializable())) return;
    this.#hasExecuted = true;
    this.#followsLocal = kind.type === 'local' && kind.commits !== true && kind.forgets.what !== 'everything';
    this.#context.willRun(prepared.locks, isSetting(kind), prepared.words);
    recordCalls(this.#context, kind, prepared.source?.text ?? prepared.readText);
    if (prepared.setsReads) this.#context.reads.touch();
    else if (!needsTransaction(kind)) this.#context.reads.control();
    const forward = (): void => this.#sender.forward(bytes, start, end, insteadOf(kind));
    switch (kind.type) {
      case 'commit':
        return yield* this.#block.commit(kind.chain, forward);
      case 'rollback':
        return yield* this.#block.rollback(kind.chain, forward);
      case 'begin':
        return yield* this.#beginBlock(kind, forward);
      case 'prepare-transaction':
        return yield* this.#block.prepare(kind.name, forward);
      case 'finish-prepared':
        if (this.#block.state === 'none') return yield* this.#block.finish(kind);
        break;
      case 'ddl':
        return yield* this.#block.ddl(textOf(prepared), forward);
      case 'job':
        return yield* this.#job(prepared, kind.job, forward);
      case 'lock':
        return yield* this.#lock(prepared, kind.locks, readExecute(bytes, start, end), forward);
      case 'locking':
        if (kind.releases === true) return yield* this.#block.refuse(refused(RELEASED.reason, RELEASED.hint));
        return yield* this.#block.locking(
          kind.byOid,
          this.#write({ type: 'write', certain: false, copyIn: false }, forward),
        );
      case 'unsupported':
        return yield* this.#block.refuse(refused(kind.reason, kind.hint, kind.sqlstate));
      case 'set-read-only':
        return yield* this.#setReadOnly(kind);
      case 'write':
        if (concernsSession(kind)) yield* noteOfSession(this.#context, kind, textOf(prepared).bytes);
        if (!this.#context.classifier.firesAdvisoryLocks) return yield* this.#write(kind, forward);
        return yield* this.#block.locking(false, this.#write(kind, forward));
      case 'local':
        this.#sender.open().forgets.push(kind.forgets);
        if (kind.forgets.what === 'everything') this.#context.advisoryIfUsed?.expectRelease();
        break;
      case 'savepoint':
        if (this.#block.state === 'implicit') return yield* this.#block.refuse(onlyInBlock(kind.command));
        this.#context.savepoint();
        break;
      case 'read':
        if (!mayLockUnseen(this.#context, prepared)) break;
        this.#context.advisory.expectRelease();
        yield* beginUnforeseen(this.#context);
        break;
      case 'show-read-only':
        break;
    }
    forward();
  }

  /** False where the batch has failed. */
  *#becomeSerializable(): Procedure<boolean> {
    if (!(yield* this.#sender.cut())) return false;
    const error = yield* becomeSerializable(this.#context, 'extended');
    if (error === undefined) return true;
    this.#sender.releaseHeld();
    this.#context.client.push(error);
    this.#fail();
    return false;
  }

  /**
   * A CALL or DO that ends transactions runs outside the block that it was bound in. Answers whether it is dealt with.
   */
  *#committingCall(prepared: Prepared, portal: string): Procedure<boolean> {
    const context = this.#context;
    if (this.#block.state !== 'implicit' || this.#hasExecuted) return false;
    const bind = context.backend.statements.boundBy(portal);
    if (!(yield* this.#sender.cut())) return true;
    const call = yield* examineCall(context, 'extended', { sql: textOf(prepared).bytes, kind: prepared.kind });
    // PostgreSQL ends the procedure's last transaction with the pipeline, and a gate can end it only with the call.
    if (call === undefined || (yield* continuesPipeline(context))) return false;
    this.#sender.releaseHeld();
    yield* rollBack(context, 'extended');
    this.#sender.failed = yield* runCall(context, call, {
      style: 'extended',
      locks: prepared.locks,
      takesLocks: prepared.kind.type === 'locking',
      messages: (sql) => boundStatement(sql, prepared.parameterTypes ?? Buffer.alloc(2), bind),
    });
    this.#block.followServer();
    return true;
  }

  /** Opens the implicit transaction and takes the write lease, as far as the statement needs them. */
  *#ready(prepared: Prepared, demand: Demand = prepared): Procedure {
    const context = this.#context;
    yield* this.#ensureBlock(prepared.kind);
    if (this.#sender.failed || this.#block.state === 'none') return;
    const inBlock = this.#block.state === 'explicit';
    const need = routeLease(context, demand, context.retries.runsAhead && prepared.repeatable, inBlock);
    if (takeLease(context, demand, need)) return;
    const error = yield* awaitLease(context, 'extended', demand, () => this.#sender.cut());
    if (error !== undefined) yield* this.#block.refuse(error);
  }

  /** Opens the implicit transaction before a message that may read or write. */
  *#ensureBlock(kind: StatementKind): Procedure {
    if (this.#block.state !== 'none') return;
    if (!needsTransaction(kind) && !(kind.type === 'job' && this.#followsLocal)) return;
    const context = this.#context;
    if (this.#sender.segment !== undefined) yield* this.#sender.cut();
    if (this.#sender.failed) return;
    const refusal = kind.type === 'write' && kind.certain ? context.commits.refusal() : undefined;
    if (refusal !== undefined) return yield* this.#block.refuse(refusal);
    context.hooks.count('wrapped');
    // The later statements of a pipeline are not known yet.
    openIfNeeded(context, 'extended', isTemporary(kind) || !executesOnce(context));
    if (mayTakeHiddenLocks(context)) yield* beginUnforeseen(context);
    this.#sender.begin = context.injectBegin('extended');
    this.#block.state = 'implicit';
    this.#hasExecuted = false;
    yield* this.#attendReads();
  }

  /** A Sync in between would end the portal of BEGIN once it is there. */
  *#beforeBlock(): Procedure {
    const context = this.#context;
    if (this.#block.state !== 'none' || context.backend.temporary.isOpen || context.ddl.temporaryTables !== true)
      return;
    if (this.#sender.segment !== undefined) yield* this.#sender.cut();
    if (!this.#sender.failed) openTemporarySchema(context, 'extended');
  }

  *#sync(): Procedure {
    yield* this.#conclude();
    if (this.#context.hasLocksToSettle) yield* settleLocks(this.#context, 'extended');
    this.#context.sendReady();
    this.#over = true;
  }

  /** The end of the batch, except ReadyForQuery. */
  *#conclude(): Procedure {
    const context = this.#context;
    const segment = this.#sender.close();
    // Sent along with the client's Sync: answered by an error when the batch failed.
    const commits = this.#block.state === 'implicit' && !this.#sender.failed;
    const probe = commits ? sendProbeAhead(context, 'extended') : undefined;
    if (segment !== undefined) {
      yield* answered(segment);
      this.#sender.finished(segment);
    }
    if (probe !== undefined) yield* answered(probe);
    if (this.#sender.failed) {
      if (this.#block.state === 'implicit') yield* rollBack(context, 'extended');
      return;
    }
    if (commits) {
      const error = yield* commitImplicit(context, 'extended', probe);
      // PostgreSQL has completed the statements when a deferred constraint fails at the Sync.
      if (error !== undefined && isViolation(error)) this.#sender.releaseHeld();
      if (error !== undefined) this.#sender.held = [error];
    }
    this.#sender.releaseHeld();
  }

  *#beginBlock(kind: Extract<StatementKind, { type: 'begin' }>, forward: Forward): Procedure {
    const context = this.#context;
    const addsMode = kind.readWrite !== kind.unchanged;
    const bare = kind.unchanged === 'BEGIN' || kind.unchanged === 'START TRANSACTION';
    if (this.#block.state !== 'none' && bare) {
      if (!(yield* this.#sender.cut())) return;
      // It was prepared with READ WRITE, which would be an error in a block in which a query has run.
      if (context.link.status === 'T') {
        this.#beginInBlock(kind.unchanged);
        return;
      }
    }
    const opens = this.#block.state === 'none';
    if (opens) context.forgetTransaction();
    if (opens && needsHome(context, kind)) yield* leaseForSerializable(context);
    noteModes(context, kind.unchanged);
    const segment = this.#sender.open();
    if (this.#block.state === 'implicit' && segment instanceof ClientSegment) segment.suppressed = IN_TRANSACTION;
    forward();
    if (this.#block.state === 'implicit') {
      if (!(yield* this.#sender.cut())) return;
    }
    this.#block.state = 'explicit';
    // The text says nothing; the client's default does.
    if (!opens || !context.link.clientReadOnly || !addsMode) return;
    yield* this.#sender.cut();
    if (!this.#sender.failed) yield* answered(context.injectFixed('extended', 'SET TRANSACTION READ ONLY'));
  }

  /**
   * What BEGIN does inside a block: nothing but a warning in a block of the client's; an implicit block becomes one.
   */
  #beginInBlock(sql: string): void {
    this.#sender.releaseHeld();
    if (this.#block.state === 'explicit') this.#context.client.push(noticeResponse(ALREADY_IN_TRANSACTION));
    this.#context.sendComplete(sql.startsWith('START') ? 'START TRANSACTION' : 'BEGIN');
    this.#block.state = 'explicit';
    this.#sender.begin = undefined;
  }

  /** Where anything stands in the same transaction, PostgreSQL has an error of its own for most of them. */
  *#job(prepared: Prepared, job: JobStatement, forward: Forward): Procedure {
    if (this.#block.state === 'none') yield* this.#jobOutsideBlock(job, textOf(prepared));
    else if (job.inBlocks) yield* this.#block.ddl(textOf(prepared), forward, job.prelude);
    else forward();
  }

  /** A statement that commits on its way leaves its last transaction open for the rest of the pipeline. */
  *#jobOutsideBlock(job: JobStatement, text: ClientText): Procedure {
    const context = this.#context;
    yield* this.#block.job(job, text, 0);
    if (this.#sender.failed || !commitsOnItsWay(job) || context.stream.peek() === Frontend.sync) return;
    if (job.tag !== 'VACUUM' && (yield* concernsTemporary(context, 'extended', text))) return;
    yield* this.#ensureBlock(MAYBE);
    this.#hasExecuted = true;
  }

  #lock(prepared: Prepared, statement: LockStatement, portal: string, forward: Forward): Procedure {
    const context = this.#context;
    const types = prepared.parameterTypes ?? Buffer.alloc(0);
    return this.#block.lock(statement, {
      forward,
      askForKeys: () =>
        askForKeys(context, 'extended', statement, { bind: context.backend.statements.boundBy(portal), types }),
      runWithout: (denied) => this.#runWithout(denied, forward),
    });
  }

  /** The text is prepared already: it finds in a setting which of its calls the cluster has denied. */
  *#runWithout(denied: ReadonlySet<number>, forward: Forward): Procedure {
    if (denied.size > 0) yield* setDenied(this.#context, denied);
    forward();
    if (denied.size > 0 && (yield* this.#sender.cut())) yield* setDenied(this.#context, new Set());
  }

  *#setReadOnly(kind: Extract<StatementKind, { type: 'set-read-only' }>): Procedure {
    const context = this.#context;
    if (!(yield* this.#sender.cut())) return;
    this.#sender.releaseHeld();
    if (kind.sql !== undefined) {
      const step = context.inject('extended', keepListening(context, kind)?.sql ?? kind.sql);
      yield* answered(step);
      if (step.failed !== undefined) {
        context.client.push(failureOf(context, step.failed));
        this.#fail();
        return;
      }
    }
    context.sendComplete(kind.tag);
    context.link.setReadOnly(kind.value, this.#block.state !== 'none');
  }

  *#write(kind: Extract<StatementKind, { type: 'write' }>, forward: Forward): Procedure {
    const { commits, link } = this.#context;
    const refusal = kind.certain && link.status === 'T' ? commits.refusal() : undefined;
    if (refusal !== undefined) return yield* this.#block.refuse(refusal);
    if (locksTables(kind)) this.#context.takeConflictPriority();
    if (kind.prelude !== undefined && !(yield* this.#block.prelude(kind.prelude))) return;
    if (kind.instead !== undefined) yield* this.#alone(forward);
    else if (kind.asksReadOnly === true) yield* this.#block.withClientsDefault(this.#alone(forward));
    else if (kind.copyIn) yield* this.#copyIn(forward);
    else forward();
  }

  /** In a segment of its own. */
  *#alone(forward: Forward): Procedure {
    if (!(yield* this.#sender.cut())) return;
    forward();
    yield* this.#sender.cut();
  }

  /** While the server takes CopyData it ignores Sync and Flush ("COPY Operations"); so they are left out. */
  *#copyIn(forward: Forward): Procedure {
    if (this.#sender.segment instanceof PassSegment) yield* this.#sender.cut();
    if (this.#sender.failed) return;
    forward();
    const segment = this.#sender.open();
    const { stream, link } = this.#context;
    if (!(segment instanceof ClientSegment)) return;
    while (!segment.copying && segment.failed === undefined && segment.commands === 0 && !segment.done) yield;
    while (segment.copying) {
      if (!stream.next()) {
        yield;
        continue;
      }
      if (stream.type === Frontend.sync || stream.type === Frontend.flush) continue;
      link.toServer.range(stream.bytes, stream.start, stream.end);
      if (stream.type !== Frontend.copyData) segment.copying = false;
    }
  }

  /** Another node's transaction needs what this one holds. */
  *#loseConflict(): Procedure {
    const context = this.#context;
    const lost = context.phase.aborted;
    if (this.#block.state === 'none' || lost === undefined) {
      // First, as the requests go on until then, and what was sent may wait for the client's Sync.
      context.phase.abortEnded();
      yield* uncancelled(context);
      return;
    }
    const isSound = (yield* this.#sender.cut()) && this.#block.state === 'explicit';
    // The client gets the error when it next runs something; see `doomed` in phase.ts.
    if (isSound && this.#hasOnlyPrepared && !runsSomething(context, Frontend.parse))
      return yield* loseConflict(context);
    if (!lost.isReported) {
      this.#sender.held = [];
      context.client.push(errorResponse(lost.error));
      context.phase.reportAbort();
    }
    if (this.#block.state === 'explicit') yield* poison(context);
    else yield* rollBack(context, 'extended');
    yield* uncancelled(context);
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
 * Of the client's own constraints or triggers. After other errors no completion is told, which a client might believe.
 */
const isViolation = (error: Buffer): boolean => /^(2[23]|42|P0)/.test(readSqlState(error));

/** Other nodes are told it. */
function textOf({ kind, text }: Prepared): ClientText {
  if (text === undefined) throw new Error(`the text of a statement of type "${kind.type}" was not kept`);
  return text;
}

/** A batch outside a block, again where it loses a conflict, if it can be run again. */
export function repeatableBatch(context: Context): Procedure {
  const kept = new KeptBatch(context);
  const attempt = (again: boolean): Procedure => {
    if (again) kept.again();
    if (context.retries.runsAhead && !executesOnce(context)) context.retries.requireLease();
    return new Batch(context, undefined, undefined, kept).run(false);
  };
  return repeated(context, attempt, () => kept.persists);
}
