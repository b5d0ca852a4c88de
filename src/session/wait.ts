// The one way for a statement to wait inside the proxy. PostgreSQL knows nothing of such a wait, so this file does for
// it what the server would: it handles cancel requests, lock_timeout and statement_timeout. wait-reasons.ts lists the
// waits and their rules. A procedure that only waits for a message from the server or the client needs none of this.

import { LEASE_TIMES } from '../commit/core/lease-times.ts';
import type { Timeout } from '../ports/commits.ts';
import { PgError } from '../runtime/errors.ts';
import type { WaitCallbacks } from './activity.ts';
import type { Style } from './backend/injected.ts';
import type { InjectedSegment } from './backend/segments.ts';
import { answeredOrLost, CANCELLED } from './context.ts';
import type { Context, Procedure } from './context.ts';
import { WAIT_REASONS, type ReasonWith, type WaitReason } from './wait-reasons.ts';

/** A timer keeps a closed session in memory, so longer delays are divided. */
const LONGEST_TIMER = 10_000;

interface Wait extends WaitCallbacks {
  /** Checked after every event. An event from the cluster must call `Context.wake`. */
  readonly isOver: () => boolean;
  /** An earlier value of `Activity.cancelRequests`, if requests from before the wait also count. */
  readonly cancelsSince?: number;
  /** The session's own statements, sent at the beginning of the wait. */
  readonly meanwhile?: Procedure | undefined;
  readonly keepActive?: ActiveBackend;
  readonly timed?: TimedWait;
}

/** A wait that the timeouts end, like a wait for a lock in PostgreSQL. It also ends if an earlier statement fails. */
interface TimedWait {
  readonly style: Style;
  /** False if the backend must run nothing but SHOW, because SET TRANSACTION may follow. */
  readonly mayQuery: boolean;
  /** Makes the request urgent. */
  readonly hurry: () => void;
  /** Ends the batch in progress, so that the session can send its own statements. */
  readonly cut?: (() => Procedure<boolean>) | undefined;
  /** Runs once, when the wait is not brief and earlier statements have ended. An error ends the wait. */
  readonly onIdle?: () => Procedure<PgError | undefined>;
}

interface ActiveBackend {
  readonly style: Style;
  /** What pg_stat_activity shows meanwhile. It must not be able to end a comment. */
  readonly comment: string;
  /** For so long the backend only gets a short statement now and then, against the idle timeouts. */
  readonly idlesFor?: number;
  /** True if the transaction must not get its snapshot from this wait. */
  readonly sparesSnapshot: boolean;
}

/** The compiler checks that each wait supplies what the rules of its reason need. */
type WaitOf<Reason> = Wait &
  (Reason extends ReasonWith<{ cancel: 'delegated' }> ? Required<Pick<Wait, 'cancel'>> : { cancel?: never }) &
  (Reason extends ReasonWith<{ timeout: 'fails' }> ? Required<Pick<Wait, 'timed'>> : { timed?: never });

/** Returns the error that has ended the wait, if any. The caller must then fail the statement with it. */
export function waitFor<Reason extends WaitReason>(
  context: Context,
  reason: Reason,
  wait: WaitOf<Reason>,
): Procedure<PgError | undefined>;
export function* waitFor(context: Context, reason: WaitReason, wait: Wait): Procedure<PgError | undefined> {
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
  // An abort cancels the session's own statements, whose error would hide the conflict.
  return isAborted() ? undefined : failure;
}

/** Waits for a promise that never rejects, for a reason that nothing ends early. */
export function* waitForResult<T>(
  context: Context,
  reason: ReasonWith<{ cancel: 'ignored' | 'coordinator'; timeout: 'ignored'; conflict: 'ignored' | 'refused' }>,
  promise: Promise<T>,
): Procedure<T> {
  const result = watch(context, promise);
  yield* waitFor(context, reason, result);
  return result.value();
}

/** A promise in the form that a procedure can poll. */
interface Watched<T> {
  readonly isOver: () => boolean;
  /** Throws unless `isOver()`. */
  readonly value: () => T;
}

/** Wakes the session when the promise resolves. It must never reject. */
export function watch<T>(context: Context, promise: Promise<T>): Watched<T> {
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
  // This also covers the statements between the waits of a commit, such as PREPARE TRANSACTION.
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
  !isSettled && transaction.hasRun && link.queue.some(({ ofClient }) => ofClient);

export const refusesAbort = ({ activity: { wait } }: Context): boolean =>
  wait !== undefined && WAIT_REASONS[wait.reason].conflict === 'refused';

// ---- timeouts

const TIMEOUTS = [
  ['lock_timeout', new PgError('55P03', 'canceling statement due to lock timeout')],
  ['statement_timeout', new PgError('57014', 'canceling statement due to statement timeout')],
] as const;

const MILLISECONDS: Readonly<Partial<Record<string, number>>> = { s: 1e3, min: 6e4, h: 36e5, d: 864e5 };

/** True if the backend is in a transaction block that can run the session's own statements. */
export const isInUsableBlock = ({ link, gate }: Context): boolean => link.status === 'T' && gate === undefined;

/** Waits in stages, each of which costs more than the previous one and is reached by fewer waits. */
function* untilTimeout(context: Context, wait: TimedWait, isOver: () => boolean): Procedure<PgError | undefined> {
  const { style } = wait;
  const began = performance.now();
  yield* within(context, LEASE_TIMES.briefWait, isOver);
  if (!isOver() && wait.cut !== undefined) yield* wait.cut();
  while (!isOver() && !context.isSettled) yield;
  if (isOver()) return undefined;

  const error = wait.onIdle === undefined ? undefined : yield* onServer(context, wait.onIdle());
  if (error !== undefined) return error;
  yield* within(context, isInUsableBlock(context) ? LEASE_TIMES.readTimeoutsAfter : Infinity, isOver);
  if (isOver()) return undefined;

  const idleTimeout = context.injectFixed(style, 'SHOW idle_in_transaction_session_timeout');
  const timeout = yield* readTimeout(context, style);
  if (context.link.status === 'E') return timeout?.error ?? CANCELLED;
  const limit = timeout?.after ?? Infinity;
  if (limit < LEASE_TIMES.shortTimeout) wait.hurry();
  const activeAfter = wait.mayQuery ? LEASE_TIMES.backendActiveAfter : Infinity;
  const mayIdle = idleTimeout.rows.at(0)?.[0] === '0';
  if (mayIdle) yield* within(context, began + Math.min(limit, activeAfter) - performance.now(), isOver);

  const backend: ActiveBackend = {
    style,
    comment: 'waiting for a transaction on another node',
    sparesSnapshot: !context.transaction.hasRun,
    idlesFor: mayIdle ? 0 : activeAfter,
  };
  const failure = yield* keepActive(context, backend, () => isOver() || performance.now() - began >= limit);
  return failure ?? (isOver() ? undefined : timeout?.error);
}

/** Suspends the wait for statements that may block in PostgreSQL, so that cancel requests are sent there. */
function* onServer<T>({ activity }: Context, statements: Procedure<T>): Procedure<T> {
  const { wait } = activity;
  activity.endWait();
  const result = yield* statements;
  if (wait !== undefined) activity.beginWait(wait.reason, wait.callbacks);
  return result;
}

/** Waits for a condition, or until the milliseconds have passed. */
function* within(context: Context, milliseconds: number, isOver: () => boolean): Procedure {
  const end = performance.now() + milliseconds;
  for (let left = milliseconds; left > 0 && !isOver(); left = end - performance.now()) {
    const timer = setTimeout(context.wake, Math.min(Math.ceil(left), LONGEST_TIMER)).unref();
    yield;
    clearTimeout(timer);
  }
}

/** True for a timeout, a cancel request and a deadlock. */
export const endsWait = ({ sqlstate }: PgError): boolean => ['55P03', '57014', '40P01'].includes(sqlstate);

/** Returns the timeout that would end a wait for a lock first, if any. SHOW takes no snapshot. */
export function* readTimeout(context: Context, style: Style): Procedure<Timeout | undefined> {
  const shown = TIMEOUTS.map(([name]) => context.injectFixed(style, `SHOW ${name}`));
  yield* answeredOrLost(context, ...shown);
  const timeouts = TIMEOUTS.map(([, error], i) => ({ after: toMilliseconds(shown[i].rows.at(0)?.[0]), error }));
  return timeouts.filter(({ after }) => after > 0).sort((a, b) => a.after - b.after)[0];
}

/** Returns Infinity if lock_timeout is disabled. */
export function* readLockTimeout(context: Context, style: Style): Procedure<number> {
  const shown = context.injectFixed(style, 'SHOW lock_timeout');
  yield* answeredOrLost(context, shown);
  return toMilliseconds(shown.rows.at(0)?.[0]) || Infinity;
}

function toMilliseconds(shown: string | null | undefined): number {
  const [, number = '0', unit = ''] = /^(\d+)(\w*)$/.exec(shown ?? '') ?? [];
  return Number(number) * (MILLISECONDS[unit] ?? 1);
}

// ---- the backend during a wait

const SLEEP = `SELECT pg_catalog.pg_sleep(${LEASE_TIMES.backendSleep / 1000})`;
const ISOLATION = 'SHOW transaction_isolation';
const MAY_SLEEP = `SELECT pg_catalog.has_function_privilege('pg_catalog.pg_sleep(pg_catalog.float8)', 'EXECUTE')`;

/**
 * Keeps the backend active while its session waits in the proxy. An idle backend would ignore pg_cancel_backend(), and
 * would be ended by the idle timeouts. Returns the error that has ended the wait, if any.
 */
function* keepActive(
  context: Context,
  options: ActiveBackend,
  isWaitOver: () => boolean,
): Procedure<PgError | undefined> {
  const sent: InjectedSegment[] = [];
  const send = (sql: string): InjectedSegment => context.inject(options.style, `/* ${options.comment} */ ${sql}`);
  const isOver = (): boolean => isWaitOver() || context.backend.isLost || sent.some(hasFailed);
  function* ask(sql: string): Procedure<string | null | undefined> {
    if (isOver()) return undefined;
    sent[0] = send(sql);
    yield* answeredOrLost(context, ...sent);
    return sent[0].rows.at(0)?.[0];
  }

  yield* within(context, LEASE_TIMES.backendSleep, isOver);
  for (let left = options.idlesFor ?? 0; left > 0 && !isOver(); left -= LEASE_TIMES.backendSleep) {
    yield* ask(ISOLATION);
    yield* within(context, LEASE_TIMES.backendSleep, isOver);
  }
  const mayQuery = !options.sparesSnapshot || (yield* ask(ISOLATION)) === 'read committed';
  const maySleep = mayQuery && (yield* ask(MAY_SLEEP)) === 't';
  while (!isOver()) {
    if (!maySleep) {
      yield* within(context, LEASE_TIMES.backendSleep, isOver);
      yield* ask(ISOLATION);
    } else if (sent.at(0)?.done === true) sent.shift();
    // With the next statement already sent, the backend is never idle.
    else if (sent.length < 2) sent.push(send(SLEEP));
    else yield;
  }
  yield* answeredOrLost(context, ...sent);
  return sent.find(hasFailed)?.error;
}

const hasFailed = ({ failed }: InjectedSegment): boolean => failed !== undefined;
