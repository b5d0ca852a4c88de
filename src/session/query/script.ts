import { IN_SINGLE_REQUEST } from '../../catalog/sql/constants.ts';
import { PgError } from '../../runtime/errors.ts';
import { withoutCalls } from '../../sql/advisory-locks/advisory.ts';
import type { Statement } from '../../sql/classify.ts';
import { countCharacters } from '../../sql/text/encodings.ts';
import type { JobStatement } from '../../sql/jobs/jobs.ts';
import {
  changesReads,
  rewriteOf,
  isPlain,
  isSetting,
  locksTables,
  mayCommit,
  switchesChecks,
  takesSnapshot,
} from '../../sql/kinds.ts';
import type { LockStatement, StatementKind } from '../../sql/kinds.ts';
import type { WordHashes } from '../../sql/side-effects.ts';
import { errorResponse, textRow } from '../../wire/backend-messages.ts';
import { maySkipChecks } from '../backend/replication-role.ts';
import { beginsSerializable, refused, settled } from '../context.ts';
import type { Context, Coroutine } from '../context.ts';
import { recordSnapshotImport } from '../features/lease/serializable.ts';
import { queryKeys, reconcileLocks } from '../features/advisory-locks/taking.ts';
import { beginUnforeseen } from '../features/advisory-locks/unforeseen.ts';
import { queryMessage, queryParts } from '../backend/injected.ts';
import type { ClientSegment } from '../backend/segments.ts';
import type { ClientText, Demand } from '../backend/statements.ts';
import { Block, IN_TRANSACTION, onlyInBlock } from './block.ts';
import { endsInQuery } from './client-request.ts';
import { examineCall, runCall } from '../features/transactions/call.ts';
import { commitImplicit } from '../commit/explicit.ts';
import { rollBack, takeOwnFailure, type CommitError } from '../commit/rollback.ts';
import { endIfSkipped } from '../features/schema/skipped.ts';
import { exclusive } from '../features/schema/exclusive.ts';
import { statementWords } from './effects.ts';
import { failTransaction } from './fail.ts';
import { keepListening } from '../features/notifications/listening.ts';
import { awaitReadLevel } from '../features/reads/reads.ts';
import { runPostponedWaits } from './postponed-waits.ts';
import { withCopyData } from './wrapped.ts';
import { recordSkippedChecks, reportBeforeChange, reportBeforeReset } from '../features/session-state.ts';
import { recordSessionEffects, openIfNeeded } from '../features/temporary/temporary-tables.ts';
import { isTemporary, mayTakeHiddenLocks, routeLease } from './route.ts';
import {
  leaseFor,
  leaseForSerializable,
  mayEndReadOnly,
  recordAccessMode,
  recordModes,
} from '../features/lease/lease.ts';
import { isContended, runContended } from '../features/lease/step-back.ts';
import { sequencesFor } from '../features/sequences/turns.ts';

const IN_FAILED_TRANSACTION = new PgError(
  '25P02',
  'current transaction is aborted, commands ignored until end of transaction block',
);

/** Consecutive statements of the client's Query that are sent to the server together. */
interface Part {
  /** The kind of the statement that needs most from the proxy. That is a write, or else a read, or else a SET. */
  kind: StatementKind;
  /** The kind of the last statement in this part that may write, or of the first statement if none may. */
  writer: StatementKind;
  /** True if the part's last statement may change a setting such as multimaster.read_level. */
  setsReads: boolean;
  /** The number of characters that precede the part in the Query, if known. */
  readonly before: number | undefined;
  readonly start: number;
  end: number;
  locks: boolean;
  /** True if the part contains only SET and RESET. */
  onlySets: boolean;
}

/**
 * Runs a Query statement by statement, because it contains transaction control, schema statements, or statements that
 * the proxy answers itself. Follows "Multiple Statements in a Simple Query" in PostgreSQL's manual:
 * - Statements outside a block form an implicit block, which BEGIN turns into an explicit one.
 * - COMMIT and ROLLBACK end either kind of block.
 * - After an error, the remaining statements are skipped.
 */
export class Script {
  readonly #context: Context;
  readonly #text: Buffer;
  readonly #request: ClientText;
  readonly #parts: Part[];
  /** The index of the part that is running. */
  #at = 0;
  readonly #isSingle: boolean;
  readonly #block: Block;
  /** The statement that was sent to the server, until `#awaitReplies` collects its reply. */
  #running: ClientSegment | undefined;
  /** The last finished statement, whose CommandComplete is still buffered. */
  #last: ClientSegment | undefined;
  #failed = false;

  constructor(context: Context, text: Buffer, statements: readonly Statement[]) {
    this.#context = context;
    this.#text = text;
    this.#request = context.clientText(text);
    this.#parts = joinPlain(statements);
    this.#isSingle = statements.length === 1;
    this.#block = new Block(context, {
      style: 'simple',
      awaitReplies: () => this.#awaitReplies(),
      release: () => this.#last?.release(),
      discard: () => {
        this.#last = undefined;
      },
      fail: (error) => {
        context.client.push(error);
        this.#failed = true;
      },
    });
  }

  /** `isBlockOpen` is true if the proxy has already opened a block for the implicit transaction. */
  *run(isBlockOpen = false): Coroutine {
    const context = this.#context;
    yield* settled(context);
    if (mayTakeHiddenLocks(context)) yield* beginUnforeseen(context);
    this.#block.syncWithServer();
    if (isBlockOpen) this.#block.state = 'implicit';
    const mayCreateTemporary = this.#parts.some(({ kind }) => kind.type === 'begin' || isTemporary(kind));
    if (this.#block.state === 'none') openIfNeeded(context, 'simple', mayCreateTemporary);
    if (this.#isExclusive) {
      const [part] = this.#parts;
      const { kind, locks } = part;
      const source = { text: this.#sql(part) };
      const [text, offset] = [this.#sqlToRun(part), this.#offsetOf(part)];
      yield* exclusive(context, { text, kind, offset, locks, source, request: this.#request });
    } else if (!(yield* this.#committingCall())) {
      yield* this.#each(isBlockOpen);
    }
    context.sendReady();
  }

  /**
   * Runs the Query if it is a CALL or DO that commits or rolls back internally, which is allowed only for a single
   * statement outside a block. Returns false for any other Query.
   */
  *#committingCall(): Coroutine<boolean> {
    const [part] = this.#parts;
    if (this.#block.state !== 'none' || !this.#isSingle || !mayCommit(part.kind)) return false;
    const call = yield* examineCall(this.#context, 'simple', this.#sql(part));
    if (call === undefined) return false;
    const takesLocks = part.kind.type === 'locking';
    yield* runCall(this.#context, call, {
      style: 'simple',
      text: this.#sql(part),
      messages: queryMessage,
      locks: part.locks,
      takesLocks,
    });
    return true;
  }

  /**
   * True if the Query is a single autocommit statement that locks whole tables. False in a read-only session, where the
   * statement is left for PostgreSQL to refuse.
   */
  get #isExclusive(): boolean {
    return (
      this.#block.state === 'none' &&
      this.#parts.length === 1 &&
      locksTables(this.#parts[0].kind) &&
      !this.#context.link.clientReadOnly
    );
  }

  *#each(isBlockOpen: boolean): Coroutine {
    for (const [at, part] of this.#parts.entries()) {
      this.#at = at;
      this.#last?.release();
      this.#last = undefined;
      yield* this.#part(part);
      if (!(yield* this.#awaitReplies())) break;
    }
    yield* this.#end(isBlockOpen);
  }

  #commitImplicit(): Coroutine<CommitError> {
    const context = this.#context;
    context.router?.willReply(this.#last?.buffered ?? []);
    context.transaction.endedBy = this.#request;
    return commitImplicit(context, 'simple');
  }

  *#end(isBlockOpen: boolean): Coroutine {
    const context = this.#context;
    if (this.#block.state !== 'implicit') {
      yield* reconcileLocks(context, 'simple');
      this.#last?.release();
      return;
    }
    if (this.#failed) {
      yield* rollBack(context, 'simple');
      yield* reconcileLocks(context, 'simple');
      return;
    }
    const isSkipped = !isBlockOpen && (yield* endIfSkipped(context, 'simple', this.#parts.length));
    const error = isSkipped ? undefined : yield* this.#commitImplicit();
    yield* reconcileLocks(context, 'simple');
    if (error === undefined) this.#last?.release();
    else context.client.push(error);
  }

  *#part(part: Part): Coroutine {
    const { kind } = part;
    const { reads } = this.#context;
    if (this.#context.postponedWaits !== undefined && takesSnapshot(kind)) {
      const refusal = yield* runPostponedWaits(this.#context, 'simple');
      const error = this.#context.phase.isAborted() ? this.#context.phase.reportAbort() : refusal;
      if (error !== undefined) return yield* this.#block.refuse(error);
    }
    // An earlier statement of this Query has changed a setting such as multimaster.read_level. Wait until this node's
    // data is as current as the new value requires.
    if (reads.changed && takesSnapshot(kind)) {
      const error = yield* awaitReadLevel(this.#context, 'simple');
      if (error !== undefined) {
        yield* failTransaction(this.#context, 'simple');
        this.#fail(error);
        return;
      }
    }
    if (part.setsReads) reads.expectChange();
    else if (!isPlain(kind)) reads.expectTransactionControl();
    if (!(yield* this.#lease(part))) return;
    const demand = { kind, locks: part.locks, source: { text: this.#sql(part) } };
    if (!(yield* this.#block.tables(demand))) return;
    const cancelled = yield* sequencesFor(this.#context, 'simple', demand);
    if (cancelled !== undefined) return yield* this.#block.refuse(cancelled);
    switch (kind.type) {
      case 'begin':
        if (this.#block.state === 'none' && beginsSerializable(this.#context, kind)) {
          const error = yield* leaseForSerializable(this.#context);
          if (error !== undefined) return yield* this.#block.refuse(error);
        }
        recordModes(this.#context, kind.unchanged);
        return yield* this.#begin(kind.readWrite, kind.unchanged);
      case 'commit':
        this.#context.transaction.endedBy = this.#request;
        return yield* this.#block.commit(
          kind.chain,
          () => this.#forwardControl(part),
          () => (part === this.#parts.at(-1) ? [] : undefined),
        );
      case 'rollback':
        return yield* this.#block.rollback(kind.chain, () => this.#forwardControl(part));
      case 'prepare-transaction':
        this.#context.transaction.endedBy = this.#request;
        return yield* this.#block.prepare(kind.name, () => this.#forwardControl(part));
      case 'finish-prepared':
        return yield* this.#block.state === 'none' && this.#isSingle ? this.#block.finish(kind) : this.#plain(part);
      case 'ddl':
        return yield* this.#ddl(part);
      case 'job':
        return yield* this.#job(part, kind.job);
      case 'unsupported':
        return yield* this.#block.refuse(refused(kind.reason, kind.hint, kind.sqlstate));
      case 'set-read-only':
        this.#context.transaction.searchPath.discard();
        return yield* this.#setReadOnly(kind);
      case 'show-read-only':
        if (kind.name === 'transaction_read_only' && this.#block.state !== 'none') return yield* this.#plain(part);
        {
          this.#show(kind.name);
          return;
        }
      case 'savepoint':
        if (this.#block.state !== 'explicit') {
          this.#ensureBlock();
          this.#fail(onlyInBlock(kind.command));
          return;
        }
        this.#context.savepoint(kind.command);
        return yield* this.#plain(part);
      case 'lock':
        return yield* this.#lock(part, kind.locks);
      case 'locking':
        return yield* this.#locking(part);
      case 'write':
      case 'read':
        return yield* this.#mayLockUnseen(kind) ? this.#locking(part) : this.#plain(part);
      case 'local':
        return yield* this.#plain(part);
    }
  }

  /** An earlier statement of this Query may have defined a function that takes advisory locks. */
  #mayLockUnseen(kind: StatementKind): boolean {
    const { classifier, transaction } = this.#context;
    return transaction.advisory.definesLocks || (kind.type === 'write' && classifier.firesAdvisoryLocks);
  }

  /** Waits for the write lease if the statements in `part` need it. Returns false if that ends in an error. */
  *#lease(part: Part): Coroutine<boolean> {
    const demand = this.#demandOf(part);
    if (routeLease(this.#context, demand, this.#context.retries.isOptimistic) === 'nothing') return true;
    this.#ensureBlock();
    const error = yield* leaseFor(this.#context, 'simple', demand);
    if (error !== undefined) yield* this.#block.refuse(error);
    return error === undefined;
  }

  #demandOf(part: Part): Demand {
    return { kind: part.writer, locks: part.locks, source: { text: this.#sql(part) } };
  }

  #sql({ start, end }: Part): Buffer {
    return this.#text.subarray(start, end);
  }

  #words({ kind, start, end }: Part): WordHashes | undefined {
    return statementWords(this.#context, kind, this.#text, start, end);
  }

  #sqlToRun(part: Part): Buffer {
    const rewrite = rewriteOf(part.kind);
    return rewrite === undefined ? this.#sql(part) : this.#context.encode(rewrite.sql);
  }

  /** Returns the number of characters that precede `part` in the client's Query, for correcting error positions. */
  #offsetOf({ before, start }: Part): number {
    return before ?? countCharacters(this.#text, 0, start, this.#context.link.encoding);
  }

  /** Runs statements that need no special handling. Sends BEGIN first if no transaction is open. */
  *#plain(part: Part): Coroutine {
    this.#ensureBlock();
    if (switchesChecks(part.kind)) reportBeforeChange(this.#context, this.#sql(part));
    else if (maySkipChecks(this.#sql(part))) recordSkippedChecks(this.#context);
    recordSnapshotImport(this.#context, part.kind);
    if (part.onlySets) recordModes(this.#context, this.#sql(part));
    else if (mayEndReadOnly(this.#context)) recordAccessMode(this.#context, this.#sql(part));
    this.#context.willRun(part.locks, part.onlySets, this.#words(part));
    if (locksTables(part.kind) && this.#context.link.status !== 'E') this.#context.takeConflictPriority();
    if ('prelude' in part.kind && !(yield* this.#block.prelude(part.kind.prelude))) return;
    const segment = this.#segment(part);
    if (part.kind.type === 'write') yield* recordSessionEffects(this.#context, part.kind, this.#sql(part));
    if (isContended(this.#context, this.#demandOf(part))) return yield* this.#contended(part);
    if (part.kind.type === 'local') segment.willForget(part.kind.forgets);
    const run = this.#send(segment, this.#sqlToRun(part));
    yield* 'asksReadOnly' in part.kind ? this.#block.withClientsDefault(run) : run;
    if (part.kind.type === 'local' && part.kind.forgets.what === 'everything') this.#context.advisory.expectRelease();
  }

  *#contended(part: Part): Coroutine {
    const segment = yield* runContended(this.#context, {
      style: 'simple',
      demand: this.#demandOf(part),
      messages: queryParts(this.#sql(part)),
      offset: this.#offsetOf(part),
    });
    if (segment.failed !== undefined) this.#failed = true;
    else this.#last = segment;
  }

  *#lock(part: Part, statement: LockStatement): Coroutine {
    const context = this.#context;
    this.#ensureBlock();
    context.willRun(part.locks, false, this.#words(part));
    yield* this.#block.lock(statement, {
      forward: () => this.#forward(this.#segment(part), this.#sql(part)),
      queryKeys: () => queryKeys(context, 'simple', statement),
      runWithout: (denied) => {
        const sql = withoutCalls(context.decode(this.#text, part.start, part.end), statement, denied);
        return this.#send(this.#segment(part), context.encode(sql));
      },
    });
  }

  *#locking(part: Part): Coroutine {
    if (this.#context.link.status === 'E') return yield* this.#plain(part);
    this.#ensureBlock();
    yield* this.#block.locking(this.#sql(part), this.#plain(part));
  }

  #segment(part: Part): ClientSegment {
    const segment = this.#context.clientSegment({ offset: this.#offsetOf(part) });
    segment.rewrite = rewriteOf(part.kind);
    return segment;
  }

  #forward(segment: ClientSegment, sql: Buffer | string): void {
    segment.closed = true;
    this.#running = this.#context.link.add(segment, ...queryParts(sql));
  }

  #forwardControl(part: Part): void {
    this.#forward(this.#context.clientSegment(), this.#sql(part));
  }

  *#awaitReplies(): Coroutine<boolean> {
    const segment = this.#running;
    this.#running = undefined;
    if (segment !== undefined) {
      yield* withCopyData(this.#context, segment);
      if (segment.failed !== undefined) this.#failed = true;
      else this.#last = segment;
    }
    return !this.#failed;
  }

  *#send(segment: ClientSegment, sql: Buffer | string): Coroutine {
    this.#forward(segment, sql);
    yield* this.#awaitReplies();
  }

  #ensureBlock(): void {
    if (this.#block.state !== 'none') return;
    this.#context.injectBegin('simple', endsInQuery(this.#parts, this.#at));
    this.#block.state = 'implicit';
  }

  *#begin(readWrite: string, unchanged: string): Coroutine {
    const segment = this.#context.clientSegment();
    if (this.#block.state === 'implicit') segment.suppressed = IN_TRANSACTION;
    // The proxy normally adds READ WRITE to BEGIN, because the backend's default is read-only. Inside a transaction
    // block, send BEGIN unchanged, because READ WRITE can fail once a query has run.
    yield* this.#send(
      segment,
      this.#context.link.clientReadOnly || this.#block.state !== 'none' ? unchanged : readWrite,
    );
    if (!this.#failed && this.#block.state === 'none' && endsInQuery(this.#parts, this.#at))
      this.#context.injectFixed('simple', IN_SINGLE_REQUEST);
    if (!this.#failed || this.#block.state === 'none') this.#block.state = 'explicit';
  }

  *#ddl(part: Part, prelude?: string): Coroutine {
    this.#ensureBlock();
    this.#context.willRun(part.locks);
    const sql = this.#sqlToRun(part);
    yield* this.#block.ddl(this.#context.clientText(sql), () => this.#forward(this.#segment(part), sql), prelude);
  }

  /**
   * Runs a job statement. Most are not allowed in a block or with other statements in one Query, and are then forwarded
   * for PostgreSQL to refuse.
   */
  *#job(part: Part, job: JobStatement): Coroutine {
    const context = this.#context;
    if (this.#block.state !== 'none' || this.#parts.length > 1)
      return yield* job.inBlocks ? this.#ddl(part, job.prelude) : this.#plain(part);
    yield* this.#block.job(job, context.clientText(this.#sql(part)), this.#offsetOf(part));
  }

  *#setReadOnly(kind: Extract<StatementKind, { type: 'set-read-only' }>): Coroutine {
    const { link } = this.#context;
    if (link.status === 'E') {
      this.#context.client.push(takeOwnFailure(this.#context) ?? errorResponse(IN_FAILED_TRANSACTION));
      this.#failed = true;
      return;
    }
    if (this.#parts.length > 1) this.#ensureBlock();
    reportBeforeReset(this.#context, kind);
    if (kind.sql !== undefined) {
      const segment = this.#context.clientSegment();
      segment.rewrite = keepListening(this.#context, kind);
      yield* this.#send(segment, segment.rewrite?.sql ?? kind.sql);
      if (this.#failed) return;
      segment.release();
      this.#last = undefined;
    } else {
      this.#context.sendComplete(kind.tag);
    }
    link.setReadOnly(kind.value, this.#block.state !== 'none');
  }

  #show(name: string): void {
    const { description, row } = textRow(name, this.#context.link.clientReadOnly ? 'on' : 'off');
    this.#context.client.push(description, row);
    this.#context.sendComplete('SHOW');
  }

  #fail(error: PgError): void {
    this.#context.client.push(errorResponse(error));
    this.#failed = true;
  }
}

/** Joins adjacent statements that need no special handling into one part, including the text between them. */
function joinPlain(statements: readonly Statement[]): Part[] {
  const parts: Part[] = [];
  for (const statement of statements) {
    const { kind, before, start, end, locks } = statement;
    const setsReads = statement.setsReads || changesReads(kind);
    const last = parts.at(-1);
    // Do not join a statement to one that changes a setting such as multimaster.read_level. The proxy must apply the
    // new value between the two.
    if (last !== undefined && isPlain(kind) && isPlain(last.kind) && !last.setsReads) {
      last.end = end;
      last.setsReads = setsReads;
      if (last.onlySets || (kind.type === 'write' && last.kind.type !== 'write')) last.kind = kind;
      if (kind.type === 'write') last.writer = kind;
      last.locks ||= locks;
      last.onlySets &&= isSetting(kind);
    } else parts.push({ kind, writer: kind, setsReads, before, start, end, locks, onlySets: isSetting(kind) });
  }
  return parts;
}
