import { PgError } from '../../runtime/errors.ts';
import type { JobStatement } from '../../sql/jobs/jobs.ts';
import type { FinishPrepared, LockStatement } from '../../sql/kinds.ts';
import { commandComplete, errorResponse, noticeResponse } from '../../wire/backend-messages.ts';
import { takeLocks } from '../features/advisory-locks/taking.ts';
import { beginUnforeseen, confirmUnforeseen, recordDefinition } from '../features/advisory-locks/unforeseen.ts';
import { answered } from '../context.ts';
import type { Context, Coroutine } from '../context.ts';
import type { Style } from '../backend/injected.ts';
import type { InjectedSegment } from '../backend/segments.ts';
import type { ClientText, Demand } from '../backend/statements.ts';
import { runDdl } from '../features/schema/ddl.ts';
import { beginChained, commitExplicit, endDoomed, restoreChainedModes } from '../commit/explicit.ts';
import { failureOf, rollBack } from '../commit/rollback.ts';
import { failTransaction, abortBlock } from './fail.ts';
import { refusedDuringRecovery } from '../features/follower.ts';
import { runJob } from '../features/jobs/job.ts';
import { awaitTables, isMigration } from '../features/schema/migrations.ts';
import { finishPrepared, prepareTransaction } from '../features/transactions/two-phase.ts';

const NO_TRANSACTION = new PgError('25P01', 'there is no transaction in progress', { severity: 'WARNING' });
export const ALREADY_IN_TRANSACTION = new PgError('25001', 'there is already a transaction in progress', {
  severity: 'WARNING',
});
/**
 * Returns PostgreSQL's error for a command that is not allowed in an implicit transaction. The proxy must raise it:
 * having received the proxy's BEGIN, the server would accept the command.
 */
export const onlyInBlock = (command: string): PgError =>
  new PgError('25P01', `${command} can only be used in transaction blocks`);
/** The SQLSTATE of the warning that BEGIN raises inside a block, including a block that the proxy has opened. */
export const IN_TRANSACTION = '25001';

/** The operations that `Block` needs from the simple protocol (`Script`) and from the extended protocol (`Batch`). */
export interface Protocol {
  readonly style: Style;
  /**
   * Waits for the replies to all forwarded statements. Returns false if one has failed, so that the rest is skipped.
   */
  awaitReplies(): Coroutine<boolean>;
  /** Sends the client the buffered CommandComplete of the last statement. */
  release(): void;
  /** Drops the buffered CommandComplete, when the proxy fails a statement that the server has completed. */
  discard(): void;
  /** Sends the client an ErrorResponse, and skips the remaining statements. */
  fail(error: Buffer): void;
  /** Called when the transaction has ended, so that a BEGIN that the proxy injected no longer applies. */
  ended?(): void;
}

/** Sends the client's statement to the server, without waiting. */
export type Forward = () => void;

/** The protocol-specific steps for running a statement that takes advisory locks. */
export interface LockSteps {
  readonly forward: Forward;
  readonly queryKeys: () => InjectedSegment;
  /**
   * Runs the statement with each denied advisory lock call replaced by `false`. `denied` contains the positions of
   * those calls among the statement's lock calls.
   */
  readonly runWithout: (denied: ReadonlySet<number>) => Coroutine;
}

/**
 * The transaction block in which a client's statements run. Implements COMMIT, ROLLBACK, schema statements and advisory
 * locks for both protocols. In a failed block these statements are simply forwarded, and PostgreSQL answers them.
 */
export class Block {
  /** 'implicit' is a block that the proxy has opened where PostgreSQL would run an implicit transaction. */
  state: 'none' | 'implicit' | 'explicit' = 'none';
  readonly #context: Context;
  readonly #protocol: Protocol;

  constructor(context: Context, protocol: Protocol) {
    this.#context = context;
    this.#protocol = protocol;
  }

  /**
   * Sets `state` from the server's transaction status. The backend must not be in a block that the proxy has opened.
   */
  syncWithServer(): void {
    this.#protocol.ended?.();
    this.state = this.#context.link.status === 'I' ? 'none' : 'explicit';
  }

  /** `laterReplies` returns the replies to the rest of the request, or undefined if they are not known. */
  commit(chain: boolean, forward: Forward, laterReplies: () => readonly Buffer[] | undefined): Coroutine {
    return this.#end(forward, () => {
      const { router } = this.#context;
      const later = router === undefined || chain ? undefined : laterReplies();
      if (later !== undefined) router?.willReply([commandComplete('COMMIT'), ...later]);
      return this.#commit(chain, 'COMMIT');
    });
  }

  /** Runs the client's PREPARE TRANSACTION. */
  prepare(name: string, forward: Forward): Coroutine {
    if (this.#context.commits.isFollower) return this.refuse(refusedDuringRecovery('PREPARE TRANSACTION'));
    return this.#end(forward, () => this.#prepare(name));
  }

  /**
   * Handles COMMIT or PREPARE TRANSACTION. Calls `end` if a transaction block is open and has not failed. Otherwise
   * forwards the statement to the server, unless a lost conflict has yet to be reported.
   */
  *#end(forward: Forward, end: () => Coroutine): Coroutine {
    const context = this.#context;
    const protocol = this.#protocol;
    // Do not call `awaitReplies` first: outside a block, its Sync would destroy the statement's portal.
    if (this.state === 'none') return yield* this.#leaveToServer(forward);
    if (!(yield* protocol.awaitReplies())) return;
    protocol.release();
    if (context.phase.doomed?.isReported === false && context.link.status === 'E') {
      protocol.fail(yield* endDoomed(context, protocol.style, context.phase.doomed.error));
      return;
    }
    if (context.link.status !== 'T') return yield* this.#leaveToServer(forward);
    yield* end();
  }

  *#commit(chain: boolean, tag: string): Coroutine {
    const context = this.#context;
    const protocol = this.#protocol;
    if (this.state === 'implicit') {
      if (chain) return yield* this.#refuseChain('COMMIT');
      context.client.push(noticeResponse(NO_TRANSACTION));
    } else if (protocol.style === 'extended') {
      context.hooks.count('explicit');
    }
    const { error, modes } = yield* commitExplicit(context, protocol.style, chain);
    if (error === undefined) {
      if (modes !== undefined) yield* beginChained(context, protocol.style, modes);
      context.sendComplete(tag);
    } else {
      protocol.fail(error);
    }
    this.syncWithServer();
  }

  *#prepare(name: string): Coroutine {
    const { style } = this.#protocol;
    if (this.state === 'implicit') {
      // Imitate PREPARE TRANSACTION without BEGIN. In the simple protocol, PostgreSQL prepares the implicit
      // transaction. In the extended protocol, it commits the transaction but reports the tag ROLLBACK.
      if (style === 'extended') return yield* this.#commit(false, 'ROLLBACK');
      this.#context.client.push(noticeResponse(NO_TRANSACTION));
    }
    const error = yield* prepareTransaction(this.#context, style, name);
    if (error === undefined) this.#context.sendComplete('PREPARE TRANSACTION');
    else this.#protocol.fail(error);
    this.syncWithServer();
  }

  /**
   * Runs COMMIT PREPARED or ROLLBACK PREPARED. Not called inside a transaction block, where PostgreSQL refuses both.
   */
  *finish(statement: FinishPrepared): Coroutine {
    const protocol = this.#protocol;
    if (!(yield* protocol.awaitReplies())) return;
    protocol.release();
    if (this.#context.router !== undefined) yield* this.#context.router.announceEffect();
    const error = yield* finishPrepared(this.#context, protocol.style, statement);
    if (error === undefined) this.#context.sendComplete(statement.tag);
    else protocol.fail(error);
  }

  *rollback(chain: boolean, forward: Forward): Coroutine {
    const context = this.#context;
    const protocol = this.#protocol;
    if (this.state !== 'implicit') {
      // Before ROLLBACK AND CHAIN, wait for the replies to earlier statements. The modes of the next transaction depend
      // on whether one of those statements has failed.
      if (chain && this.state === 'explicit' && !(yield* protocol.awaitReplies())) return;
      return yield* this.#leaveToServer(forward);
    }
    if (chain) return yield* this.#refuseChain('ROLLBACK');
    if (!(yield* protocol.awaitReplies())) return;
    protocol.release();
    context.client.push(noticeResponse(NO_TRANSACTION));
    yield* rollBack(context, protocol.style);
    context.sendComplete('ROLLBACK');
    this.syncWithServer();
  }

  /**
   * Refuses AND CHAIN in an implicit transaction. In the simple protocol, the caller rolls back right afterwards. In
   * the extended protocol the transaction lasts until the Sync, and so must be put into the failed state.
   */
  *#refuseChain(command: string): Coroutine {
    const error = onlyInBlock(`${command} AND CHAIN`);
    if (this.#protocol.style === 'simple') this.#protocol.fail(errorResponse(error));
    else yield* this.refuse(error);
  }

  /** Forwards a transaction control statement, and updates `state` from the resulting transaction status. */
  *#leaveToServer(forward: Forward): Coroutine {
    const context = this.#context;
    const before = context.link.status;
    forward();
    if (yield* this.#protocol.awaitReplies()) yield* restoreChainedModes(context, this.#protocol.style, before);
    context.resetTransaction();
    this.syncWithServer();
  }

  /**
   * If the statement is a migration, waits for the transactions that use the tables it will lock. Returns false if the
   * statement must not run.
   */
  *tables(demand: Demand): Coroutine<boolean> {
    const context = this.#context;
    if (this.state === 'none' || !isMigration(context, demand.kind)) return true;
    if (!(yield* this.#protocol.awaitReplies())) return false;
    const error = context.link.status === 'E' ? undefined : yield* awaitTables(context, this.#protocol.style, demand);
    if (error === undefined) return true;
    this.#protocol.release();
    yield* this.#fail(error);
    return false;
  }

  /** Runs a schema statement, and announces it so that the other nodes replay it. */
  *ddl(text: ClientText, forward: Forward, prelude?: string): Coroutine {
    const context = this.#context;
    const protocol = this.#protocol;
    if (!(yield* this.prelude(prelude)) || !(yield* protocol.awaitReplies())) return;
    if (context.link.status === 'E') {
      forward();
      return;
    }
    yield* recordDefinition(context, text.bytes, 'transaction');
    const failure = yield* runDdl(context, protocol.style, text, () => {
      forward();
      return protocol.awaitReplies();
    });
    if (failure === undefined) return;
    if (!failure.hasRun) return yield* this.#fail(failure.error);
    protocol.discard();
    protocol.fail(failure.error);
  }

  /** Runs a job statement outside a transaction. `offset` is the number of characters that precede it in its Query. */
  *job(job: JobStatement, text: ClientText, offset: number): Coroutine {
    const protocol = this.#protocol;
    if (!(yield* protocol.awaitReplies())) return;
    protocol.release();
    if (this.#context.router !== undefined) yield* this.#context.router.announceEffect();
    const error = yield* runJob(this.#context, protocol.style, { job, text, offset });
    if (error === undefined) this.#context.sendComplete(job.tag);
    else protocol.fail(error);
  }

  /**
   * Runs a statement that takes advisory locks whose keys can be computed before it runs. The locks are acquired from
   * the cluster first.
   */
  *lock(statement: LockStatement, steps: LockSteps): Coroutine {
    const context = this.#context;
    const protocol = this.#protocol;
    const { advisory } = context;
    if (!(yield* protocol.awaitReplies())) return;
    if (context.link.status === 'E') {
      steps.forward();
      return;
    }
    const wasDirty = advisory.dirty;
    const taken = yield* takeLocks(context, statement, steps.queryKeys());
    if ('error' in taken) {
      protocol.release();
      return yield* this.#fail(taken.error);
    }
    advisory.markDirty();
    yield* steps.runWithout(taken.denied);
    if (!(yield* protocol.awaitReplies())) return;
    if (wasDirty || !statement.onlyTakes) advisory.markDirty();
    else advisory.markClean();
  }

  /**
   * Runs a statement whose advisory locks are known only after it has run. Its CommandComplete stays buffered until the
   * cluster has confirmed those locks.
   */
  *locking(text: Buffer | undefined, run: Coroutine): Coroutine {
    const context = this.#context;
    const protocol = this.#protocol;
    if (!(yield* protocol.awaitReplies())) return;
    if (context.link.status !== 'E') yield* beginUnforeseen(context);
    yield* run;
    if (!(yield* protocol.awaitReplies()) || context.link.status === 'E') {
      context.advisory.markDirty();
      return;
    }
    const error = yield* confirmUnforeseen(context, protocol.style, text);
    if (error === undefined) return;
    protocol.discard();
    if (this.state === 'explicit') yield* abortBlock(context, error);
    protocol.fail(errorResponse(error));
  }

  /**
   * Runs a query that reads default_transaction_read_only. The proxy keeps that setting on, so that an autocommit
   * statement that it treats as a read cannot write. This query must see the client's own value, so SET LOCAL applies
   * that value temporarily.
   */
  *withClientsDefault(run: Coroutine): Coroutine {
    const { link } = this.#context;
    if (!(yield* this.#protocol.awaitReplies())) return;
    if (link.clientReadOnly || link.status === 'E') return yield* run;
    if (!(yield* this.#setDefault('off'))) return;
    yield* run;
    if (yield* this.#protocol.awaitReplies()) yield* this.#setDefault('on');
  }

  #setDefault(value: 'on' | 'off'): Coroutine<boolean> {
    const sql = `SET LOCAL default_transaction_read_only = ${value}`;
    return this.#succeeds(this.#context.injectFixed(this.#protocol.style, sql));
  }

  /** Runs the proxy's `sql`, if any, before the client's statement. Returns false if the latter must not run. */
  *prelude(sql: string | undefined): Coroutine<boolean> {
    if (sql === undefined) return true;
    if (!(yield* this.#protocol.awaitReplies())) return false;
    if (this.#context.link.status === 'E') return true;
    this.#protocol.release();
    return yield* this.#succeeds(this.#context.inject(this.#protocol.style, sql));
  }

  *#succeeds(own: InjectedSegment): Coroutine<boolean> {
    yield* answered(own);
    if (own.failed === undefined) return true;
    this.#protocol.discard();
    this.#protocol.fail(failureOf(this.#context, own.failed));
    return false;
  }

  /** Refuses a statement with an error from the proxy. Like an error from the server, it fails the open transaction. */
  *refuse(error: PgError): Coroutine {
    const protocol = this.#protocol;
    if (!(yield* protocol.awaitReplies())) return;
    protocol.release();
    this.#context.hooks.count('refused');
    yield* this.#fail(errorResponse(error));
  }

  *#fail(error: Buffer): Coroutine {
    yield* failTransaction(this.#context, this.#protocol.style);
    this.#protocol.fail(error);
  }
}
