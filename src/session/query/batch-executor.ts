import { commitsInternally, type JobStatement } from '../../sql/jobs/jobs.ts';
import {
  rewriteOf,
  isSetting,
  locksTables,
  POSSIBLE_WRITE,
  mayCommit,
  needsTransaction,
  serializesOf,
} from '../../sql/kinds.ts';
import type { LockStatement, StatementKind } from '../../sql/kinds.ts';
import { noticeResponse } from '../../wire/backend-messages.ts';
import { Frontend } from '../../wire/codes.ts';
import { readExecute } from '../../wire/frontend-fields.ts';
import { answered, beginsSerializable, refused } from '../context.ts';
import type { Context, Coroutine } from '../context.ts';
import { queryKeys, setDenied } from '../features/advisory-locks/taking.ts';
import { beginUnforeseen } from '../features/advisory-locks/unforeseen.ts';
import { boundStatement, SYNC } from '../backend/injected.ts';
import { ClientSegment, PassSegment } from '../backend/segments.ts';
import type { BatchSender } from './batch-sender.ts';
import type { ClientText, Demand, Prepared } from '../backend/statements.ts';
import { ALREADY_IN_TRANSACTION, IN_TRANSACTION, onlyInBlock } from './block.ts';
import type { Block, Forward } from './block.ts';
import { examineCall, runCall } from '../features/transactions/call.ts';
import { failureOf, rollBack } from '../commit/rollback.ts';
import { keepListening } from '../features/notifications/listening.ts';
import { runPostponedWaits } from './postponed-waits.ts';
import { awaitReadLevel } from '../features/reads/reads.ts';
import { reportBeforeExecute } from '../features/session-state.ts';
import { becomeSerializable, recordSnapshotImport } from '../features/lease/serializable.ts';
import {
  concernsTemporary,
  recordSessionEffects,
  openIfNeeded,
  openTemporarySchema,
} from '../features/temporary/temporary-tables.ts';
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
import { awaitHeadStarts } from '../features/lease/head-starts.ts';
import { awaitLease, leaseForSerializable, recordModes, takeLease } from '../features/lease/lease.ts';
import { checkOptimistic } from '../features/lease/removed-keys.ts';
import { isContended, runContended } from '../features/lease/step-back.ts';
import { sequencesFor } from '../features/sequences/turns.ts';
import { continuesPipeline, executesOnce, repliesBeforeSync } from './look-ahead.ts';
import { refuseWrite } from '../features/membership/readmission.ts';
import { awaitCurrentData } from '../features/membership/proof.ts';

/**
 * Runs the statements of a batch (the extended-protocol messages up to a Sync), each according to its kind. First opens
 * a transaction and takes the write lease, if needed. `Script` does the same for the statements of a Query.
 */
export class BatchExecutor {
  readonly #context: Context;
  readonly #sender: BatchSender;
  readonly #block: Block;
  /** Sends the client an ErrorResponse, and skips the rest of the batch. */
  readonly #fail: (error: Buffer) => void;
  /** True if a statement has already run in the implicit transaction. */
  #hasExecuted = false;
  /**
   * True if the previous statement, such as a SET, left PostgreSQL's own implicit transaction open. A job cannot follow
   * it, because jobs run outside transactions.
   */
  #followsLocal = false;

  constructor(context: Context, sender: BatchSender, block: Block, fail: (error: Buffer) => void) {
    this.#context = context;
    this.#sender = sender;
    this.#block = block;
    this.#fail = fail;
  }

  get hasExecuted(): boolean {
    return this.#hasExecuted;
  }

  /** `isNewPortal` is true if the portal has not run yet, and repeating its Bind would create the same portal. */
  *execute(prepared: Prepared, bytes: Buffer, start: number, end: number, isNewPortal: boolean): Coroutine {
    const { kind } = prepared;
    this.#sender.setFlushing(false);
    const demand = this.#context.backend.statements.demandOf(readExecute(bytes, start, end));
    yield* this.ensureBlockAndLease(prepared, demand);
    if (this.#hasFailed()) return;
    const cancelled = yield* sequencesFor(this.#context, 'extended', demand, () => this.#sender.awaitReplies());
    if (cancelled !== undefined) return yield* this.#block.refuse(cancelled);
    if (this.#hasFailed()) return;
    if (mayCommit(kind) && (yield* this.#committingCall(prepared, readExecute(bytes, start, end)))) return;
    if (this.#block.state !== 'none' && needsSettingsReport(this.#context, prepared)) {
      if (!(yield* this.#sender.awaitReplies())) return;
      if (this.#context.link.status === 'T') reportBeforeExecute(this.#context, prepared);
    }
    if (kind.tables !== undefined && !(yield* this.#block.tables(prepared))) return;
    recordDefaultLevel(this.#context, kind);
    if (makesSerializable(prepared) || serializesOf(kind) === 'reader') this.#context.transaction.isSerializable = true;
    if (makesSerializable(prepared) && !(yield* this.#becomeSerializable())) return;
    this.#hasExecuted = true;
    this.#followsLocal = kind.type === 'local' && kind.forgets.what !== 'everything';
    recordSnapshotImport(this.#context, kind);
    this.#context.willRun(prepared.locks, isSetting(kind), prepared.words);
    if (prepared.setsReads) this.#context.reads.expectChange();
    else if (!needsTransaction(kind)) this.#context.reads.expectTransactionControl();
    const forward = (): void => this.#sender.forward(bytes, start, end, rewriteOf(kind));
    switch (kind.type) {
      case 'commit':
        this.#context.transaction.endedBy = prepared.text;
        return yield* this.#block.commit(kind.chain, forward, () => repliesBeforeSync(this.#context));
      case 'rollback':
        return yield* this.#block.rollback(kind.chain, forward);
      case 'begin':
        return yield* this.#beginBlock(kind, forward);
      case 'prepare-transaction':
        this.#context.transaction.endedBy = prepared.text;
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
        return yield* this.#block.locking(
          prepared.source?.text,
          this.#write({ type: 'write', certain: false, copyIn: false }, forward),
        );
      case 'unsupported':
        return yield* this.#block.refuse(refused(kind.reason, kind.hint, kind.sqlstate));
      case 'set-read-only':
        return yield* this.#setReadOnly(kind);
      case 'write':
        if (concernsSession(kind)) yield* recordSessionEffects(this.#context, kind, textOf(prepared).bytes);
        if (
          isNewPortal &&
          isContended(this.#context, demand) &&
          this.#context.commits.refusal(this.#context.database) === undefined
        )
          return yield* this.#contended(bytes.subarray(start, end));
        if (!this.#context.classifier.firesAdvisoryLocks) return yield* this.#write(kind, forward);
        return yield* this.#block.locking(prepared.source?.text, this.#write(kind, forward));
      case 'local':
        this.#sender.open().willForget(kind.forgets);
        if (kind.forgets.what === 'everything') this.#context.advisoryIfUsed?.expectRelease();
        break;
      case 'savepoint':
        if (this.#block.state === 'implicit') return yield* this.#block.refuse(onlyInBlock(kind.command));
        this.#context.savepoint(kind.command);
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

  /** Gets the lease for a transaction that is about to become SERIALIZABLE. Returns false if the batch has failed. */
  *#becomeSerializable(): Coroutine<boolean> {
    if (!(yield* this.#sender.awaitReplies())) return false;
    const error = yield* becomeSerializable(this.#context, 'extended');
    if (error === undefined) return true;
    this.#sender.sendBuffered();
    this.#fail(error);
    return false;
  }

  /**
   * Runs a CALL or DO that commits or rolls back internally. The proxy sent BEGIN before the Bind, and a procedure
   * cannot commit inside a transaction block, so that block is rolled back first. Returns false if the caller must
   * execute the statement in the ordinary way.
   */
  *#committingCall(prepared: Prepared, portal: string): Coroutine<boolean> {
    const context = this.#context;
    if (this.#block.state !== 'implicit' || this.#hasExecuted) return false;
    const bind = context.backend.statements.bindMessageOf(portal);
    if (!(yield* this.#sender.awaitReplies())) return true;
    const call = yield* examineCall(context, 'extended', textOf(prepared).bytes);
    // A gate works only if the procedure's last transaction ends when the call returns. That rules out a pipeline with
    // more statements before its Sync, because PostgreSQL would keep the transaction open for them.
    if (call === undefined || (yield* continuesPipeline(context))) return false;
    this.#sender.sendBuffered();
    yield* rollBack(context, 'extended');
    this.#sender.failed = yield* runCall(context, call, {
      style: 'extended',
      text: textOf(prepared).bytes,
      locks: prepared.locks,
      takesLocks: prepared.kind.type === 'locking',
      messages: (sql) => boundStatement(sql, prepared.parameterTypes ?? Buffer.alloc(2), bind),
    });
    this.#block.syncWithServer();
    return true;
  }

  #hasFailed(): boolean {
    return this.#sender.failed;
  }

  /** Opens the implicit transaction and takes the write lease, if the statement needs them. */
  *ensureBlockAndLease(prepared: Prepared, demand: Demand = prepared): Coroutine {
    const context = this.#context;
    yield* this.#ensureBlock(prepared.kind);
    if (this.#sender.failed || this.#block.state === 'none') return;
    const cancelled = context.retries.isOptimistic ? yield* checkOptimistic(context, demand) : undefined;
    if (cancelled !== undefined) return yield* this.#block.refuse(cancelled);
    const inBlock = this.#block.state === 'explicit';
    const need = routeLease(context, demand, context.retries.isOptimistic && prepared.repeatable, inBlock);
    if (takeLease(context, demand, need)) return;
    const awaitReplies = (): Coroutine<boolean> => this.#sender.awaitReplies();
    const error = yield* need === 'head starts'
      ? awaitHeadStarts(context, demand)
      : awaitLease(context, 'extended', demand, awaitReplies);
    if (error !== undefined) yield* this.#block.refuse(error);
  }

  /** Opens the implicit transaction before a message that may read or write. */
  *#ensureBlock(kind: StatementKind): Coroutine {
    if (this.#block.state !== 'none') return;
    if (!needsTransaction(kind) && !(kind.type === 'job' && this.#followsLocal)) return;
    const context = this.#context;
    if (this.#sender.segment !== undefined) yield* this.#sender.awaitReplies();
    if (this.#sender.failed) return;
    const refusal = kind.type === 'write' && kind.certain ? refuseWrite(context) : undefined;
    if (refusal !== undefined) return yield* this.#block.refuse(refusal);
    context.hooks.count('wrapped');
    // Create the temporary schema before BEGIN if the transaction may need it. The later statements of a pipeline are
    // not known yet, so assume that they do.
    openIfNeeded(context, 'extended', isTemporary(kind) || !executesOnce(context));
    if (mayTakeHiddenLocks(context)) yield* beginUnforeseen(context);
    this.#sender.begin = context.injectBegin('extended');
    this.#block.state = 'implicit';
    this.#hasExecuted = false;
    yield* this.applyReadLevel();
  }

  /**
   * Sets up the temporary schema before the Bind of the client's BEGIN. It cannot wait until the Execute, because the
   * setup sends a Sync, which would destroy the bound portal.
   */
  *beforeBlock(): Coroutine {
    const context = this.#context;
    if (this.#block.state !== 'none' || context.backend.temporary.isOpen || context.ddl.temporaryTables !== true)
      return;
    if (this.#sender.segment !== undefined) yield* this.#sender.awaitReplies();
    if (!this.#sender.failed) openTemporarySchema(context, 'extended');
  }

  /**
   * If an earlier statement has changed a setting such as multimaster.read_level, waits until this node's data is as
   * current as the new value requires.
   */
  *applyReadLevel(): Coroutine {
    if (!this.#context.reads.changed || this.#block.state === 'none') return;
    yield* this.#sender.awaitReplies();
    const error = this.#sender.failed ? undefined : yield* awaitReadLevel(this.#context, 'extended');
    if (error !== undefined) yield* this.#block.refuse(error);
  }

  /** Waits until a statement in an open transaction cannot read stale data in silence. */
  *awaitCurrentData(): Coroutine {
    const context = this.#context;
    if (!(yield* this.#sender.awaitReplies())) return;
    const refusal = yield* context.postponedWaits === undefined
      ? awaitCurrentData(context)
      : runPostponedWaits(context, 'extended');
    const error = context.phase.isAborted() ? context.phase.reportAbort() : refusal;
    if (error !== undefined) yield* this.#block.refuse(error);
  }

  *#beginBlock(kind: Extract<StatementKind, { type: 'begin' }>, forward: Forward): Coroutine {
    const context = this.#context;
    const addsMode = kind.readWrite !== kind.unchanged;
    const bare = kind.unchanged === 'BEGIN' || kind.unchanged === 'START TRANSACTION';
    if (this.#block.state !== 'none' && bare) {
      if (!(yield* this.#sender.awaitReplies())) return;
      // At Parse, the proxy rewrote this BEGIN to BEGIN READ WRITE, which can fail in a transaction that has already
      // run a query. Answer the client without executing the statement.
      if (context.link.status === 'T') {
        this.#beginInBlock(kind.unchanged);
        return;
      }
    }
    const opens = this.#block.state === 'none';
    if (opens) context.resetTransaction();
    if (opens && beginsSerializable(context, kind)) {
      const error = yield* leaseForSerializable(context);
      if (error !== undefined) return yield* this.#block.refuse(error);
    }
    recordModes(context, kind.unchanged);
    const segment = this.#sender.open();
    if (this.#block.state === 'implicit' && segment instanceof ClientSegment) segment.suppressed = IN_TRANSACTION;
    forward();
    if (this.#block.state === 'implicit') {
      if (!(yield* this.#sender.awaitReplies())) return;
    }
    this.#block.state = 'explicit';
    // If the proxy added READ WRITE although the client's default is read-only, restore that default.
    if (!opens || !context.link.clientReadOnly || !addsMode) return;
    yield* this.#sender.awaitReplies();
    if (!this.#sender.failed) yield* answered(context.injectFixed('extended', 'SET TRANSACTION READ ONLY'));
  }

  /**
   * Emulates BEGIN inside a transaction block. If the client opened the block, it gets a warning. If the proxy opened
   * it for an implicit transaction, the block becomes the client's.
   */
  #beginInBlock(sql: string): void {
    this.#sender.sendBuffered();
    if (this.#block.state === 'explicit') this.#context.client.push(noticeResponse(ALREADY_IN_TRANSACTION));
    this.#context.sendComplete(sql.startsWith('START') ? 'START TRANSACTION' : 'BEGIN');
    this.#block.state = 'explicit';
    this.#sender.begin = undefined;
  }

  /**
   * Runs a job statement. Inside a transaction most jobs are not allowed, and are forwarded for PostgreSQL to refuse.
   */
  *#job(prepared: Prepared, job: JobStatement, forward: Forward): Coroutine {
    if (this.#block.state === 'none') yield* this.#jobOutsideBlock(job, textOf(prepared));
    else if (job.inBlocks) yield* this.#block.ddl(textOf(prepared), forward, job.prelude);
    else forward();
  }

  /**
   * Runs a job on every node. Some jobs, such as VACUUM, consist of several transactions, and PostgreSQL would leave
   * the last one open until the Sync. To match that, the proxy opens a transaction if more messages follow.
   */
  *#jobOutsideBlock(job: JobStatement, text: ClientText): Coroutine {
    const context = this.#context;
    yield* this.#block.job(job, text, 0);
    if (this.#sender.failed || !commitsInternally(job) || context.stream.peek() === Frontend.sync) return;
    if (job.tag !== 'VACUUM' && (yield* concernsTemporary(context, 'extended', text)) === true) return;
    yield* this.#ensureBlock(POSSIBLE_WRITE);
    this.#hasExecuted = true;
  }

  #lock(prepared: Prepared, statement: LockStatement, portal: string, forward: Forward): Coroutine {
    const context = this.#context;
    const types = prepared.parameterTypes ?? Buffer.alloc(0);
    return this.#block.lock(statement, {
      forward,
      queryKeys: () =>
        queryKeys(context, 'extended', statement, { bind: context.backend.statements.bindMessageOf(portal), types }),
      runWithout: (denied) => this.#runWithout(denied, forward),
    });
  }

  /**
   * Runs the statement so that the advisory lock calls in `denied` return false. Its text is already prepared and
   * cannot change, so it reads the list of denied calls from a setting.
   */
  *#runWithout(denied: ReadonlySet<number>, forward: Forward): Coroutine {
    if (denied.size > 0) yield* setDenied(this.#context, denied);
    forward();
    if (denied.size > 0 && (yield* this.#sender.awaitReplies())) yield* setDenied(this.#context, new Set());
  }

  *#setReadOnly(kind: Extract<StatementKind, { type: 'set-read-only' }>): Coroutine {
    const context = this.#context;
    if (!(yield* this.#sender.awaitReplies())) return;
    this.#sender.sendBuffered();
    if (kind.sql !== undefined) {
      const step = context.inject('extended', keepListening(context, kind)?.sql ?? kind.sql);
      yield* answered(step);
      if (step.failed !== undefined) {
        this.#fail(failureOf(context, step.failed));
        return;
      }
    }
    context.sendComplete(kind.tag);
    context.link.setReadOnly(kind.value, this.#block.state !== 'none');
  }

  *#write(kind: Extract<StatementKind, { type: 'write' }>, forward: Forward): Coroutine {
    const refusal = kind.certain && this.#context.link.status === 'T' ? refuseWrite(this.#context) : undefined;
    if (refusal !== undefined) return yield* this.#block.refuse(refusal);
    if (locksTables(kind)) this.#context.takeConflictPriority();
    if (kind.prelude !== undefined && !(yield* this.#block.prelude(kind.prelude))) return;
    if (kind.instead !== undefined) yield* this.#inOwnSegment(forward);
    else if (kind.asksReadOnly === true) yield* this.#block.withClientsDefault(this.#inOwnSegment(forward));
    else if (kind.copyIn) yield* this.#copyIn(forward);
    else forward();
  }

  *#contended(execute: Buffer): Coroutine {
    if (!(yield* this.#sender.awaitReplies())) return;
    this.#sender.sendBuffered();
    const portal = readExecute(execute, 0, execute.length);
    const demand = this.#context.backend.statements.demandOf(portal);
    const messages = [execute, SYNC];
    this.#sender.finished(yield* runContended(this.#context, { style: 'extended', demand, messages, portal }));
  }

  /** Runs the statement between two Syncs, so that its replies are separate from those of other statements. */
  *#inOwnSegment(forward: Forward): Coroutine {
    if (!(yield* this.#sender.awaitReplies())) return;
    forward();
    yield* this.#sender.awaitReplies();
  }

  /**
   * Runs COPY FROM STDIN, and forwards the client's data. Sync and Flush are dropped, because the server ignores them
   * in copy-in mode (see "COPY Operations" in PostgreSQL's manual).
   */
  *#copyIn(forward: Forward): Coroutine {
    if (this.#sender.segment instanceof PassSegment) yield* this.#sender.awaitReplies();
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
}

/**
 * Returns the text of a prepared statement. The text is kept only for some kinds of statement, such as DDL. Throws for
 * the other kinds.
 */
function textOf({ kind, text }: Prepared): ClientText {
  if (text === undefined) throw new Error(`the text of a statement of type "${kind.type}" was not kept`);
  return text;
}
