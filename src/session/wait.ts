// Every wait of a statement inside the proxy goes through this file. PostgreSQL does not know of such a wait, so cancel
// requests, lock_timeout and statement_timeout are handled here. wait-reasons.ts lists the waits and their rules. A
// coroutine that only waits for a message from the server or the client needs none of this.

import { LEASE_TIMES } from '../commit/core/lease-times.ts';
import type { Timeout } from '../ports/commits.ts';
import { PgError } from '../runtime/errors.ts';
import type { WaitCallbacks } from './activity.ts';
import type { Style } from './backend/injected.ts';
import type { InjectedSegment } from './backend/segments.ts';
import { answeredOrLost, CANCELLED } from './context.ts';
import type { BaseContext, Context, Coroutine } from './context.ts';
import { WAIT_REASONS, type ReasonWith, type WaitReason } from './wait-reasons.ts';

/**
 * The longest delay of one timer, in milliseconds. A timer keeps its session in memory until it fires, even if the
 * session has closed. Longer waits therefore use a series of timers.
 */
const MAX_TIMER_DELAY = 10_000;

interface Wait extends WaitCallbacks {
  /**
   * The condition that ends the wait. It is checked whenever the session handles an event. If the condition depends on
   * the cluster, the code that changes it must call `Context.wake` to trigger a check.
   */
  readonly isOver: () => boolean;
  /**
   * An earlier value of the counter `Activity.cancelRequests`. Every cancel request since that value was read applies
   * to this wait. By default, only the requests that arrive during the wait apply.
   */
  readonly cancelsSince?: number;
  /** A coroutine that runs first, and may send statements to the backend. `isOver` is checked after it returns. */
  readonly meanwhile?: Coroutine | undefined;
  readonly keepActive?: KeepActiveOptions;
  readonly timed?: TimedWait;
}

/**
 * The options of a wait that is subject to lock_timeout and statement_timeout, like a lock wait in PostgreSQL. Such a
 * wait also ends if an earlier statement in the pipeline fails the transaction.
 */
interface TimedWait {
  readonly style: Style;
  /** False if the proxy may run only SHOW during the wait. A query would make a later SET TRANSACTION fail. */
  readonly mayQuery: boolean;
  readonly spent?: TimeSpent | undefined;
  /** Marks the lease request as urgent. Called if the session's timeout is short. */
  readonly hurry?: () => void;
  /**
   * Sends a Sync after the messages forwarded so far and awaits their replies, so that the proxy can run its own SQL.
   */
  readonly awaitReplies?: (() => Coroutine<boolean>) | undefined;
  /**
   * Runs once, when the wait has lasted `LEASE_TIMES.briefWait` and the backend has finished all earlier statements. If
   * it returns an error, the wait ends with that error.
   */
  readonly onIdle?: () => Coroutine<PgError | undefined>;
}

/** The milliseconds of each timeout that a statement has used up in PostgreSQL, before its wait in the proxy. */
export type TimeSpent = Readonly<Record<'lock_timeout' | 'statement_timeout', number>>;

/** The options of `keepActive`, which runs statements in the backend during a wait. */
interface KeepActiveOptions {
  readonly style: Style;
  /** The text that pg_stat_activity shows during the wait. It is put into an SQL comment unescaped. */
  readonly comment: string;
  /**
   * How long the backend stays idle before it starts to run pg_sleep(), in milliseconds. Until then, an occasional SHOW
   * keeps the idle timeouts from expiring.
   */
  readonly idlesFor?: number;
  /** True if the statements that keep the backend active must not take the transaction's snapshot. */
  readonly avoidsSnapshot: boolean;
}

/**
 * The options for one wait reason. `cancel` and `timed` are required if its rules use them, and forbidden otherwise.
 */
type WaitOf<Reason> = Wait &
  (Reason extends ReasonWith<{ cancel: 'delegated' }> ? Required<Pick<Wait, 'cancel'>> : { cancel?: never }) &
  (Reason extends ReasonWith<{ timeout: 'fails' }> ? Required<Pick<Wait, 'timed'>> : { timed?: never });

/**
 * Waits until `wait.isOver()`, under the rules of `reason`. Returns the error that has ended the wait early, if any.
 * The caller must then fail the statement with that error.
 */
export function waitFor<Reason extends WaitReason>(
  context: BaseContext,
  reason: Reason,
  wait: WaitOf<Reason>,
): Coroutine<PgError | undefined>;
export function* waitFor(context: BaseContext, reason: WaitReason, wait: Wait): Coroutine<PgError | undefined> {
  const { activity, phase } = context;
  const { cancel, conflict } = WAIT_REASONS[reason];
  const { timed, cancelsSince = activity.cancelRequests } = wait;
  const isCancelled = (): boolean => cancel === 'fails' && activity.isCancelledSince(cancelsSince);
  const isAborted = (): boolean => (conflict === 'fails' || conflict === 'ends') && phase.isAborted();
  const isOver = (): boolean =>
    isCancelled() || isAborted() || (timed !== undefined && context.link.status === 'E') || wait.isOver();

  let failure: PgError | undefined;
  activity.beginWait(reason, wait);
  if (wait.meanwhile !== undefined) yield* wait.meanwhile;
  if (timed !== undefined) failure = yield* untilTimeout(context, timed, isOver);
  else if (wait.keepActive !== undefined) failure = yield* keepActive(context, wait.keepActive, isOver);
  else while (!isOver()) yield;
  activity.endWait();

  if (isAborted() && conflict === 'fails') return phase.reportAbort();
  if (isCancelled()) return CANCELLED;
  // A lost conflict also cancels the statements that the proxy runs during the wait. Ignore their error, which would
  // hide the conflict.
  return isAborted() ? undefined : failure;
}

/** Waits for the value of a promise, which must never reject. Only reasons whose waits cannot end early are allowed. */
export function* waitForResult<T>(
  context: BaseContext,
  reason: ReasonWith<{ cancel: 'ignored' | 'coordinator'; timeout: 'ignored'; conflict: 'ignored' | 'refused' }>,
  promise: Promise<T>,
): Coroutine<T> {
  const result = watch(context, promise);
  yield* waitFor(context, reason, result);
  return result.value();
}

/** A promise in the form that a coroutine can poll. */
interface Watched<T> {
  readonly isOver: () => boolean;
  /** Throws unless `isOver()`. */
  readonly value: () => T;
}

/** Makes a promise pollable, and wakes the session when it resolves. The promise must never reject. */
export function watch<T>(context: BaseContext, promise: Promise<T>): Watched<T> {
  let result: { readonly value: T } | undefined;
  void promise.then((value) => {
    result = { value };
    context.wake();
  });
  return {
    isOver: () => result !== undefined,
    value: () => {
      if (result === undefined) throw new Error('a wait has ended without a result');
      return result.value;
    },
  };
}

// ---- cancel requests and conflicts

/** Handles a client's cancel request. Returns false if the request must also be sent to the server. */
export function handleCancel(context: Context): boolean {
  const { activity, phase } = context;
  activity.cancelRequested();
  // During a commit, always pass the cancel request to the coordinator, even if the session is not waiting in the
  // proxy. If the request went to PostgreSQL instead, it could cancel PREPARE TRANSACTION.
  if (phase.isCommitting) {
    phase.interruptCommit(CANCELLED);
    return true;
  }
  const { wait } = activity;
  if (wait === undefined) return false;
  switch (WAIT_REASONS[wait.reason].cancel) {
    case 'fails': {
      const isHandled = !mayRunEarlierStatement(context);
      context.wake();
      return isHandled;
    }
    case 'delegated':
      wait.callbacks.cancel?.();
      return true;
    case 'coordinator':
    case 'ignored':
      return false;
  }
}

/** In a pipeline, a statement can wait in the proxy while the server still runs the previous one. */
const mayRunEarlierStatement = ({ isSettled, transaction, link }: Context): boolean =>
  !isSettled && transaction.hasRun && link.queue.some(({ isFromClient }) => isFromClient);

export const refusesAbort = ({ activity: { wait } }: Context): boolean =>
  wait !== undefined && WAIT_REASONS[wait.reason].conflict === 'refused';

// ---- timeouts

const TIMEOUTS = [
  ['lock_timeout', new PgError('55P03', 'canceling statement due to lock timeout')],
  ['statement_timeout', new PgError('57014', 'canceling statement due to statement timeout')],
] as const;

const MILLISECONDS: Readonly<Partial<Record<string, number>>> = { s: 1e3, min: 6e4, h: 36e5, d: 864e5 };

/** True if the backend is in a transaction block that has not failed, and is not inside a procedure that commits. */
export const isInUsableBlock = ({ link, gate }: BaseContext): boolean => link.status === 'T' && gate === undefined;

/**
 * Waits until `isOver`, or until lock_timeout or statement_timeout expires. Most waits are brief, so the costly steps
 * come in stages: first `onIdle`, then reading the timeouts, and last keeping the backend active.
 *
 * The timeouts differ from those of a single server in two ways:
 * - They are read only after about 100 ms (`briefWait` plus `readTimeoutsAfter`), so a smaller value expires late.
 * - They start again from zero when the statement reaches PostgreSQL, which does not count the time spent here.
 */
function* untilTimeout(context: BaseContext, wait: TimedWait, isOver: () => boolean): Coroutine<PgError | undefined> {
  const { style } = wait;
  const began = performance.now();
  yield* within(context, LEASE_TIMES.briefWait, isOver);
  if (!isOver() && wait.awaitReplies !== undefined) yield* wait.awaitReplies();
  while (!isOver() && !context.isSettled) yield;
  if (isOver()) return undefined;

  const error = wait.onIdle === undefined ? undefined : yield* onServer(context, wait.onIdle());
  if (error !== undefined) return error;
  yield* within(context, isInUsableBlock(context) ? LEASE_TIMES.readTimeoutsAfter : Infinity, isOver);
  if (isOver()) return undefined;

  const idleTimeout = context.injectFixed(style, 'SHOW idle_in_transaction_session_timeout');
  const timeout = yield* readTimeout(context, style, wait.spent);
  if (context.link.status === 'E') return timeout?.error ?? CANCELLED;
  const limit = timeout?.after ?? Infinity;
  if (limit < LEASE_TIMES.shortTimeout) wait.hurry?.();
  const activeAfter = wait.mayQuery ? LEASE_TIMES.backendActiveAfter - (wait.spent?.statement_timeout ?? 0) : Infinity;
  const mayIdle = idleTimeout.rows.at(0)?.[0] === '0';
  if (mayIdle) yield* within(context, began + Math.min(limit, activeAfter) - performance.now(), isOver);

  const backend: KeepActiveOptions = {
    style,
    comment: 'waiting for a transaction on another node',
    avoidsSnapshot: !context.transaction.hasRun,
    idlesFor: mayIdle ? 0 : activeAfter,
  };
  const failure = yield* keepActive(context, backend, () => isOver() || performance.now() - began >= limit);
  return failure ?? (isOver() ? undefined : timeout?.error);
}

/**
 * Runs statements that may block in PostgreSQL. The session leaves the state `waiting` meanwhile, so that a client's
 * cancel request is forwarded to the server.
 */
function* onServer<T>({ activity }: BaseContext, statements: Coroutine<T>): Coroutine<T> {
  const { wait } = activity;
  activity.endWait();
  const result = yield* statements;
  if (wait !== undefined) activity.beginWait(wait.reason, wait.callbacks);
  return result;
}

/** Waits for a condition, or until the milliseconds have passed. */
export function* within(context: BaseContext, milliseconds: number, isOver: () => boolean): Coroutine {
  const end = performance.now() + milliseconds;
  for (let left = milliseconds; left > 0 && !isOver(); left = end - performance.now()) {
    const timer = setTimeout(context.wake, Math.min(Math.ceil(left), MAX_TIMER_DELAY)).unref();
    yield;
    clearTimeout(timer);
  }
}

/** True for a timeout, a cancel request and a deadlock. */
export const endsWait = ({ sqlstate }: PgError): boolean => ['55P03', '57014', '40P01'].includes(sqlstate);

/** Returns the shorter of lock_timeout and statement_timeout, if either is set. Uses SHOW, which takes no snapshot. */
export function* readTimeout(context: BaseContext, style: Style, spent?: TimeSpent): Coroutine<Timeout | undefined> {
  const shown = TIMEOUTS.map(([name]) => context.injectFixed(style, `SHOW ${name}`));
  yield* answeredOrLost(context, ...shown);
  const timeouts = TIMEOUTS.flatMap(([name, error], i) => {
    const limit = toMilliseconds(shown[i].rows.at(0)?.[0]);
    return limit > 0 ? { after: limit - (spent?.[name] ?? 0), error } : [];
  });
  return timeouts.sort((a, b) => a.after - b.after)[0];
}

/** Returns lock_timeout in milliseconds, or Infinity if it is disabled. */
export function* readLockTimeout(context: Context, style: Style): Coroutine<number> {
  const shown = context.injectFixed(style, 'SHOW lock_timeout');
  yield* answeredOrLost(context, shown);
  return toMilliseconds(shown.rows.at(0)?.[0]) || Infinity;
}

/** Converts the value of a setting as SHOW returns it, such as `2min`. */
export function toMilliseconds(shown: string | null | undefined): number {
  const [, number = '0', unit = ''] = /^(\d+)(\w*)$/.exec(shown ?? '') ?? [];
  return Number(number) * (MILLISECONDS[unit] ?? 1);
}

// ---- the backend during a wait

/** The cast keeps pg_stat_statements from counting this as a client's call of pg_sleep(). */
const SLEEP = `SELECT pg_catalog.pg_sleep(${LEASE_TIMES.backendSleep / 1000}::pg_catalog.float4)`;
const ISOLATION = 'SHOW transaction_isolation';
const MAY_SLEEP = `SELECT pg_catalog.has_function_privilege('pg_catalog.pg_sleep(pg_catalog.float8)', 'EXECUTE')`;

/**
 * Keeps the backend active while its session waits in the proxy. An idle backend would ignore pg_cancel_backend(), and
 * would be ended by the idle timeouts. Returns the error that has ended the wait, if any.
 */
function* keepActive(
  context: BaseContext,
  options: KeepActiveOptions,
  isWaitOver: () => boolean,
): Coroutine<PgError | undefined> {
  const sent: InjectedSegment[] = [];
  const send = (sql: string): InjectedSegment => context.inject(options.style, `/* ${options.comment} */ ${sql}`);
  const isOver = (): boolean => isWaitOver() || context.backend.isLost || sent.some(hasFailed);
  function* query(sql: string): Coroutine<string | null | undefined> {
    if (isOver()) return undefined;
    sent[0] = send(sql);
    yield* answeredOrLost(context, ...sent);
    return sent[0].rows.at(0)?.[0];
  }

  yield* within(context, LEASE_TIMES.backendSleep, isOver);
  for (let left = options.idlesFor ?? 0; left > 0 && !isOver(); left -= LEASE_TIMES.backendSleep) {
    yield* query(ISOLATION);
    yield* within(context, LEASE_TIMES.backendSleep, isOver);
  }
  const mayQuery = !options.avoidsSnapshot || (yield* query(ISOLATION)) === 'read committed';
  const maySleep = mayQuery && (yield* query(MAY_SLEEP)) === 't';
  while (!isOver()) {
    if (!maySleep) {
      yield* within(context, LEASE_TIMES.backendSleep, isOver);
      yield* query(ISOLATION);
    } else if (sent.at(0)?.done === true) sent.shift();
    // Keep a second pg_sleep() queued, so that the backend is not idle between two of them.
    else if (sent.length < 2) sent.push(send(SLEEP));
    else yield;
  }
  yield* answeredOrLost(context, ...sent);
  return sent.find(hasFailed)?.error;
}

const hasFailed = ({ failed }: InjectedSegment): boolean => failed !== undefined;
