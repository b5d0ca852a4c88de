import { errorResponse, readSqlState } from '../../wire/backend-messages.ts';
import { Frontend } from '../../wire/codes.ts';
import { readBind, readExecute, readParse, readStatementName } from '../../wire/frontend-fields.ts';
import { answered, settled, uncancelled } from '../context.ts';
import type { Context, Procedure } from '../context.ts';
import { settleLocks } from '../features/advisory-locks/taking.ts';
import { announceLater } from './parse-message.ts';
import type { Segment } from '../backend/segments.ts';
import { BatchSender } from './batch-sender.ts';
import type { Repetition } from './batch-sender.ts';
import { boundDemand } from '../backend/statements.ts';
import { Block } from './block.ts';
import { commitImplicit } from '../commit/explicit.ts';
import { sendProbeAhead } from '../commit/probe.ts';
import { rollBack } from '../commit/rollback.ts';
import { loseConflict, poison } from './fail.ts';
import { KeptBatch } from './kept-batch.ts';
import { repeated } from './repeated.ts';
import { executesOnce, isPreparatory, runsSomething } from './look-ahead.ts';
import { BatchExecutor } from './batch-executor.ts';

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
  readonly #executor: BatchExecutor;
  #over = false;
  /** True while the batch has only prepared, described and closed statements. */
  #hasOnlyPrepared: boolean;

  /** `open`: messages of this batch that were passed on before it needed attention. `kept`: what is told of each. */
  constructor(context: Context, open: Segment | undefined, repetition?: Repetition, kept?: KeptBatch) {
    this.#context = context;
    this.#sender = new BatchSender(context, open, repetition?.skip);
    this.#repetition = repetition;
    this.#kept = kept;
    this.#hasOnlyPrepared = open === undefined;
    const fail = (error: Buffer): void => {
      context.client.push(error);
      this.#fail();
    };
    this.#block = new Block(context, {
      style: 'extended',
      cut: () => this.#sender.cut(),
      release: () => this.#sender.releaseHeld(),
      discard: () => {
        this.#sender.held = [];
      },
      fail,
      ended: () => {
        this.#sender.begin = undefined;
      },
    });
    this.#executor = new BatchExecutor(context, this.#sender, this.#block, fail);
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
    yield* this.#executor.attendReads();
    if (this.#hasFailed) return;
    switch (type) {
      case Frontend.parse:
        return yield* this.#parse(bytes, start, end);
      case Frontend.bind: {
        const names = readBind(bytes, start, end);
        const prepared = statements.find(names?.statement ?? '');
        if (prepared.kind.type === 'begin') yield* this.#executor.beforeBlock();
        yield* this.#executor.ready(prepared, boundDemand(prepared, bytes.subarray(start, end)));
        if (this.#sender.failed) return;
        statements.bind(names?.portal ?? '', prepared, bytes, start, end);
        break;
      }
      case Frontend.execute:
        return yield* this.#executor.execute(statements.portal(readExecute(bytes, start, end)), bytes, start, end);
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

  *#parse(bytes: Buffer, start: number, end: number): Procedure {
    const fields = readParse(bytes, start, end);
    const known = this.#repetition?.acknowledged;
    if (fields !== undefined && fields.name !== '' && known?.delete(fields.name) === true) {
      if (this.#repetition !== undefined) this.#repetition.skip.left--;
      return;
    }
    const { prepared, replacement } = yield* announceLater(this.#context, bytes, start, end);
    yield* this.#executor.ready(prepared);
    if (this.#sender.failed) {
      this.#context.backend.statements.withdraw(prepared);
      return;
    }
    this.#sender.open().parses.push(prepared);
    if (replacement === undefined) this.#sender.forward(bytes, start, end);
    else this.#context.link.toServer.push(replacement);
    this.#sender.setFlushing(false);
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
