// A statement that waits for a lock keeps its scopes, and so delays other nodes' writers of unrelated rows. Under a
// savepoint, such a statement can be undone and can wait in the proxy instead. See docs/internals/lease.md.

import { errorResponse } from '../../../wire/backend-messages.ts';
import { AttemptSegment } from '../../backend/attempt-segment.ts';
import { bindAgain, type Style } from '../../backend/injected.ts';
import { InjectedSegment, type ClientSegment } from '../../backend/segments.ts';
import type { Demand } from '../../backend/statements.ts';
import type { SessionClaim, StepBack } from '../../claim.ts';
import { takeAbort } from '../../commit/rollback.ts';
import { answered, awaitOwnCancel, CANCELLED, settled, type ContextWith, type Coroutine } from '../../context.ts';
import { failTransaction } from '../../query/fail.ts';
import { canStepBack } from '../../query/repeatable.ts';
import { AttemptChecks } from './attempt-checks.ts';
import { awaitLease } from './lease.ts';
import type { LeaseContext } from './scopes.ts';

type StepBackContext = LeaseContext & ContextWith<'sendReady'>;

const SAVEPOINT = 'SAVEPOINT "multimaster statement"';
const RELEASE = `RELEASE ${SAVEPOINT}`;
const UNDO = [`ROLLBACK TO ${SAVEPOINT}`, RELEASE];

interface ContendedStatement {
  readonly style: Style;
  readonly demand: Demand;
  /** A Query, or an Execute and a Sync. */
  readonly messages: readonly Buffer[];
  /** The portal of an Execute. The portal must not have run yet, and its prepared statement must still exist. */
  readonly portal?: string;
  /** The number of characters that precede the statement in the client's Query. */
  readonly offset?: number;
}

/** Whether the statement that has just got its scopes must be run by `runContended`. */
export const isContended = (context: StepBackContext, demand: Demand): boolean =>
  context.transaction.lease.claim?.isContended === true && canStepBack(context, demand);

/**
 * Runs a statement in the open transaction block, and again each time that it steps back. Returns the last attempt,
 * whose CommandComplete is still buffered. If the attempt has failed, so has the block, and the client has the error.
 */
export function runContended(context: StepBackContext, statement: ContendedStatement): Coroutine<ClientSegment> {
  return new Attempts(context, context.transaction.lease.claim!, statement).run();
}

/** Answers a Query in a client's transaction block by `runContended`. */
export function* contendedQuery(context: StepBackContext, demand: Demand, message: Buffer): Coroutine {
  (yield* runContended(context, { style: 'simple', demand, messages: [message] })).release();
  context.sendReady();
}

class Attempts {
  readonly #context: StepBackContext;
  readonly #claim: SessionClaim;
  readonly #statement: ContendedStatement;
  #cancelsSince = 0;
  #segment: AttemptSegment;

  constructor(context: StepBackContext, claim: SessionClaim, statement: ContendedStatement) {
    this.#context = context;
    this.#claim = claim;
    this.#statement = statement;
    this.#segment = this.#newSegment();
  }

  #newSegment(): AttemptSegment {
    return new AttemptSegment(this.#context.client, this.#statement.offset ?? 0, this.#context.retryBytes);
  }

  *run(): Coroutine<ClientSegment> {
    const context = this.#context;
    yield* settled(context);
    this.#cancelsSince = context.activity.cancelRequests;
    const error = yield* this.#repeat();
    this.#claim.endAttempt();
    if (error !== undefined) {
      this.#segment.discard();
      this.#segment.sendNotices();
      this.#segment.failed = error;
      context.client.push(error);
    }
    if (this.#segment.failed !== undefined) yield* failTransaction(context, this.#statement.style);
    return this.#segment;
  }

  /** Returns an error that the client has yet to get. */
  *#repeat(): Coroutine<Buffer | undefined> {
    const context = this.#context;
    const beganAt = performance.now();
    while (context.link.status === 'T' && this.#claim.isContended) {
      const saved = context.injectFixed(this.#statement.style, SAVEPOINT);
      if (context.phase.isAborted()) return yield* this.#finish(saved);
      const checks = new AttemptChecks(context, this.#statement);
      const stepBack = yield* this.#attempt(checks);
      if (stepBack === undefined) return yield* this.#finish(saved);
      const error =
        (yield* this.#inject(UNDO)) ??
        (yield* checks.verifyUndone()) ??
        (yield* this.#awaitBlockers(stepBack, beganAt));
      if (error !== undefined) return error;
      // PostgreSQL ignores a cancel request that arrives between two of the proxy's statements.
      if (context.activity.isCancelledSince(this.#cancelsSince)) return errorResponse(CANCELLED);
      context.hooks.count('repeated');
      this.#segment = this.#newSegment();
    }
    this.#segment.reveal();
    yield* answered(context.link.add(this.#segment, ...this.#statement.messages));
    return undefined;
  }

  /** Runs the statement once. If it has to step back, cancels it and drops its reply, whatever that reply is. */
  *#attempt(checks: AttemptChecks): Coroutine<StepBack | undefined> {
    const context = this.#context;
    const claim = this.#claim;
    const segment = context.link.add(this.#segment, ...this.#statement.messages);
    claim.beginAttempt();
    while (!segment.done && claim.stepBack === undefined) yield;
    const { stepBack } = claim;
    if (segment.hasResult || !checks.allowStepBack || context.phase.isAborted()) {
      segment.reveal();
      claim.endAttempt();
      yield* answered(segment);
      return undefined;
    }
    segment.discard();
    context.backend.interrupt(() => !segment.done && !context.backend.isLost, context.wake);
    // A lost conflict may replace `ownCancel` while this request is in flight.
    yield* answered(segment, context.backend.ownCancel!);
    return stepBack;
  }

  /** Removes the savepoint. An error must also release the locks of earlier statements, as it does without one. */
  *#finish(saved: InjectedSegment): Coroutine<Buffer | undefined> {
    if (this.#segment.failed === undefined) return yield* this.#inject([RELEASE]);
    // The client has the statement's error, and the block fails whether or not the rollback succeeds.
    if (saved.failed === undefined && !this.#context.phase.isAborted()) yield* this.#inject(UNDO);
    return undefined;
  }

  /** Gives up the statement's scopes, waits until they are granted again, and recreates the statement's portal. */
  *#awaitBlockers(stepBack: StepBack, beganAt: number): Coroutine<Buffer | undefined> {
    const context = this.#context;
    const { style, demand, portal } = this.#statement;
    if (context.activity.isCancelledSince(this.#cancelsSince)) return errorResponse(CANCELLED);
    this.#claim.steppedBack(stepBack);
    const spent = { lock_timeout: stepBack.waited, statement_timeout: performance.now() - beganAt };
    const error = yield* awaitLease(context, style, demand, undefined, spent);
    if (error !== undefined) return errorResponse(error);
    context.transaction.searchPath.willRun();
    if (portal === undefined || context.phase.isAborted()) return takeAbort(context);
    const bind = bindAgain(portal, context.backend.statements.bindMessageOf(portal));
    return yield* this.#errorOf([context.link.add(new InjectedSegment(), bind)]);
  }

  *#inject(statements: readonly string[]): Coroutine<Buffer | undefined> {
    const context = this.#context;
    yield* awaitOwnCancel(context);
    while (context.backend.clientCancels > 0) yield;
    return yield* this.#errorOf(statements.map((sql) => context.injectFixed(this.#statement.style, sql)));
  }

  *#errorOf(own: readonly InjectedSegment[]): Coroutine<Buffer | undefined> {
    yield* answered(...own);
    return takeAbort(this.#context) ?? own.find(({ failed }) => failed !== undefined)?.failed;
  }
}
