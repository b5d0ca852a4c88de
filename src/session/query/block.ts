import { PgError } from '../../runtime/errors.ts';
import type { JobStatement } from '../../sql/jobs.ts';
import type { FinishPrepared, LockStatement, StatementKind } from '../../sql/kinds.ts';
import { errorResponse, noticeResponse } from '../../wire/backend-messages.ts';
import { takeLocks } from '../features/advisory-locks/taking.ts';
import { beginUnforeseen, claimUnforeseen, noteDefinition } from '../features/advisory-locks/unforeseen.ts';
import { answered } from '../context.ts';
import type { Context, Procedure } from '../context.ts';
import type { Style } from '../backend/injected.ts';
import type { InjectedSegment } from '../backend/segments.ts';
import type { ClientText } from '../backend/statements.ts';
import { announceDdl, endDdl } from '../features/ddl.ts';
import { beginChained, commitExplicit, endDoomed, keepModes } from '../commit/explicit.ts';
import { failureOf, rollBack } from '../commit/rollback.ts';
import { failTransaction, undo } from './fail.ts';
import { runJob } from '../features/job.ts';
import { awaitTables, isMigration } from '../features/migrations.ts';
import { finishPrepared, prepareTransaction } from '../features/two-phase.ts';

const NO_TRANSACTION = new PgError('25P01', 'there is no transaction in progress', { severity: 'WARNING' });
export const ALREADY_IN_TRANSACTION = new PgError('25001', 'there is already a transaction in progress', {
  severity: 'WARNING',
});
/** PostgreSQL refuses some commands in an implicit block; in the session's real one it would not. */
export const onlyInBlock = (command: string): PgError =>
  new PgError('25P01', `${command} can only be used in transaction blocks`);
/** Raised by BEGIN inside a block, also inside one of the session's making. */
export const IN_TRANSACTION = '25001';

/** How a Query (`Script`) or the messages up to a Sync (`Batch`) wait for the server and tell their client. */
export interface Protocol {
  readonly style: Style;
  /** Waits for the answers to all that was forwarded. False where something has failed: the rest is skipped. */
  cut(): Procedure<boolean>;
  /** Tells the client the completion that was held back. */
  release(): void;
  /** Drops that completion, which has not come true. */
  discard(): void;
  /** Tells the client an ErrorResponse, and skips the rest. */
  fail(error: Buffer): void;
  /** The transaction is over, and with it a BEGIN of the session's own. */
  ended?(): void;
}

/** Sends the client's statement to the server, without waiting. */
export type Forward = () => void;

/** A statement that takes advisory locks, as its protocol sends it. */
export interface LockSteps {
  readonly forward: Forward;
  readonly askForKeys: () => InjectedSegment;
  /** Runs it so that the calls with these numbers answer false. */
  readonly runWithout: (denied: ReadonlySet<number>) => Procedure;
}

/**
 * The transaction block that a client's statements stand in, and what COMMIT, ROLLBACK, schema statements and advisory
 * locks do in it, whichever protocol brought them. In a failed block they are forwarded: PostgreSQL has the answer.
 */
export class Block {
  /** 'implicit': begun by the session, where PostgreSQL would run an implicit transaction. */
  state: 'none' | 'implicit' | 'explicit' = 'none';
  readonly #context: Context;
  readonly #protocol: Protocol;

  constructor(context: Context, protocol: Protocol) {
    this.#context = context;
    this.#protocol = protocol;
  }

  /** Takes the state from the server, which stands in no block of the session's making. */
  followServer(): void {
    this.#protocol.ended?.();
    this.state = this.#context.link.status === 'I' ? 'none' : 'explicit';
  }

  commit(chain: boolean, forward: Forward): Procedure {
    return this.#end(forward, () => this.#commit(chain, 'COMMIT'));
  }

  /** PREPARE TRANSACTION. */
  prepare(name: string, forward: Forward): Procedure {
    return this.#end(forward, () => this.#prepare(name));
  }

  /** Ends the block by `end`, if there is one and it has not failed. */
  *#end(forward: Forward, end: () => Procedure): Procedure {
    const context = this.#context;
    const protocol = this.#protocol;
    // A cut outside a block would end the statement's portal.
    if (this.state === 'none') return yield* this.#leaveToServer(forward);
    if (!(yield* protocol.cut())) return;
    protocol.release();
    if (context.phase.doomed?.isReported === false && context.link.status === 'E') {
      protocol.fail(yield* endDoomed(context, protocol.style, context.phase.doomed.error));
      return;
    }
    if (context.link.status !== 'T') return yield* this.#leaveToServer(forward);
    yield* end();
  }

  *#commit(chain: boolean, tag: string): Procedure {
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
    this.followServer();
  }

  *#prepare(name: string): Procedure {
    const { style } = this.#protocol;
    if (this.state === 'implicit') {
      // PostgreSQL prepares the implicit block of a Query; that of a batch it commits, with this tag.
      if (style === 'extended') return yield* this.#commit(false, 'ROLLBACK');
      this.#context.client.push(noticeResponse(NO_TRANSACTION));
    }
    const error = yield* prepareTransaction(this.#context, style, name);
    if (error === undefined) this.#context.sendComplete('PREPARE TRANSACTION');
    else this.#protocol.fail(error);
    this.followServer();
  }

  /** COMMIT PREPARED or ROLLBACK PREPARED, where there is no block. In one, PostgreSQL has the error. */
  *finish(statement: FinishPrepared): Procedure {
    const protocol = this.#protocol;
    if (!(yield* protocol.cut())) return;
    protocol.release();
    const error = yield* finishPrepared(this.#context, protocol.style, statement);
    if (error === undefined) this.#context.sendComplete(statement.tag);
    else protocol.fail(error);
  }

  *rollback(chain: boolean, forward: Forward): Procedure {
    const context = this.#context;
    const protocol = this.#protocol;
    if (this.state !== 'implicit') {
      // What AND CHAIN begins depends on the status, which must be known.
      if (chain && this.state === 'explicit' && !(yield* protocol.cut())) return;
      return yield* this.#leaveToServer(forward);
    }
    if (chain) return yield* this.#refuseChain('ROLLBACK');
    if (!(yield* protocol.cut())) return;
    protocol.release();
    context.client.push(noticeResponse(NO_TRANSACTION));
    yield* rollBack(context, protocol.style);
    context.sendComplete('ROLLBACK');
    this.followServer();
  }

  /** A Query's implicit block is rolled back at once; that of a batch lasts until its Sync, and has to fail. */
  *#refuseChain(command: string): Procedure {
    const error = onlyInBlock(`${command} AND CHAIN`);
    if (this.#protocol.style === 'simple') this.#protocol.fail(errorResponse(error));
    else yield* this.refuse(error);
  }

  /** Lets the server run transaction control, and looks where that leaves it. */
  *#leaveToServer(forward: Forward): Procedure {
    const context = this.#context;
    const before = context.link.status;
    forward();
    if (yield* this.#protocol.cut()) yield* keepModes(context, this.#protocol.style, before);
    context.forgetTransaction();
    this.followServer();
  }

  /** Waits for the users of the tables that a statement will lock. False where the statement is not to follow. */
  *tables(kind: StatementKind): Procedure<boolean> {
    const context = this.#context;
    if (this.state === 'none' || !isMigration(context, kind)) return true;
    if (!(yield* this.#protocol.cut())) return false;
    const error = context.link.status === 'E' ? undefined : yield* awaitTables(context, this.#protocol.style, kind);
    if (error === undefined) return true;
    this.#protocol.release();
    yield* this.#fail(error);
    return false;
  }

  /** A schema statement, which the other nodes are told. */
  *ddl(text: ClientText, forward: Forward, prelude?: string): Procedure {
    const context = this.#context;
    const protocol = this.#protocol;
    if (!(yield* this.prelude(prelude)) || !(yield* protocol.cut())) return;
    if (context.link.status === 'E') {
      forward();
      return;
    }
    yield* noteDefinition(context, text.bytes, 'transaction');
    const error = yield* announceDdl(context, protocol.style, text);
    if (error !== undefined) return yield* this.#fail(error);
    forward();
    yield* protocol.cut();
    const late = yield* endDdl(context, protocol.style);
    if (late === undefined) return;
    protocol.discard();
    protocol.fail(late);
  }

  /** A statement that takes no transaction, and stands in none. `offset`: characters of the Query before it. */
  *job(job: JobStatement, text: ClientText, offset: number): Procedure {
    const protocol = this.#protocol;
    if (!(yield* protocol.cut())) return;
    protocol.release();
    const error = yield* runJob(this.#context, protocol.style, { job, text, offset });
    if (error === undefined) this.#context.sendComplete(job.tag);
    else protocol.fail(error);
  }

  /** Advisory locks that the text shows are taken from the cluster before the statement runs. */
  *lock(statement: LockStatement, steps: LockSteps): Procedure {
    const context = this.#context;
    const protocol = this.#protocol;
    const { advisory } = context;
    if (!(yield* protocol.cut())) return;
    if (context.link.status === 'E') {
      steps.forward();
      return;
    }
    const wasDirty = advisory.dirty;
    const taken = yield* takeLocks(context, statement, steps.askForKeys());
    if ('error' in taken) {
      protocol.release();
      return yield* this.#fail(taken.error);
    }
    advisory.dirty = true;
    yield* steps.runWithout(taken.denied);
    if (yield* protocol.cut()) advisory.dirty = wasDirty || !statement.onlyTakes;
  }

  /** Other advisory locks show when the statement has run: its client must not hear of it before the cluster agrees. */
  *locking(byOid: boolean, run: Procedure): Procedure {
    const context = this.#context;
    const protocol = this.#protocol;
    if (!(yield* protocol.cut())) return;
    if (context.link.status !== 'E') yield* beginUnforeseen(context);
    yield* run;
    if (!(yield* protocol.cut()) || context.link.status === 'E') {
      context.advisory.dirty = true;
      return;
    }
    const error = yield* claimUnforeseen(context, protocol.style, byOid);
    if (error === undefined) return;
    protocol.discard();
    if (this.state === 'explicit') yield* undo(context, error);
    protocol.fail(errorResponse(error));
  }

  /** Lets a query see the client's default_transaction_read_only. SET LOCAL can't reach a read that is passed on. */
  *withClientsDefault(run: Procedure): Procedure {
    const { link } = this.#context;
    if (!(yield* this.#protocol.cut())) return;
    if (link.clientReadOnly || link.status === 'E') return yield* run;
    if (!(yield* this.#setDefault('off'))) return;
    yield* run;
    if (yield* this.#protocol.cut()) yield* this.#setDefault('on');
  }

  #setDefault(value: 'on' | 'off'): Procedure<boolean> {
    const sql = `SET LOCAL default_transaction_read_only = ${value}`;
    return this.#succeeds(this.#context.injectFixed(this.#protocol.style, sql));
  }

  /** Runs what a statement needs before it, if anything. False where the statement is not to follow. */
  *prelude(sql: string | undefined): Procedure<boolean> {
    if (sql === undefined) return true;
    if (!(yield* this.#protocol.cut())) return false;
    if (this.#context.link.status === 'E') return true;
    this.#protocol.release();
    return yield* this.#succeeds(this.#context.inject(this.#protocol.style, sql));
  }

  *#succeeds(own: InjectedSegment): Procedure<boolean> {
    yield* answered(own);
    if (own.failed === undefined) return true;
    this.#protocol.discard();
    this.#protocol.fail(failureOf(this.#context, own.failed));
    return false;
  }

  /** An error of the session's own, with the effect that one of the server's has. */
  *refuse(error: PgError): Procedure {
    const protocol = this.#protocol;
    if (!(yield* protocol.cut())) return;
    protocol.release();
    this.#context.hooks.count('refused');
    yield* this.#fail(errorResponse(error));
  }

  *#fail(error: Buffer): Procedure {
    yield* failTransaction(this.#context, this.#protocol.style);
    this.#protocol.fail(error);
  }
}
