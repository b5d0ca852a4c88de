import type { PgError } from '../../runtime/errors.ts';
import type { Style } from '../backend/injected.ts';
import type { InjectedSegment } from '../backend/segments.ts';
import { answeredOrLost } from '../context.ts';
import type { Context, Procedure } from '../context.ts';

/** Milliseconds of one statement. */
const SLICE = 100;

const SLEEP = `SELECT pg_catalog.pg_sleep(${SLICE / 1000})`;
const ISOLATION = 'SHOW transaction_isolation';
const MAY_SLEEP = `SELECT pg_catalog.has_function_privilege('pg_catalog.pg_sleep(pg_catalog.float8)', 'EXECUTE')`;

/** Waits for a condition, or until the milliseconds have passed. */
export function* within(context: Context, milliseconds: number, isOver: () => boolean): Procedure {
  const state = { isLate: false };
  const end = (): void => {
    state.isLate = true;
    context.wake();
  };
  const timer = milliseconds === Infinity ? undefined : setTimeout(end, Math.max(0, milliseconds)).unref();
  while (!isOver() && !state.isLate) yield;
  clearTimeout(timer);
}

export interface ActiveWait {
  readonly style: Style;
  /** What pg_stat_activity shows meanwhile. It must not be able to end a comment. */
  readonly comment: string;
  /** Milliseconds during which the backend only gets a short statement now and then, against the idle timeouts. */
  readonly idlesFor?: number;
  /** True if the transaction must not get its snapshot from this wait. */
  readonly sparesSnapshot: boolean;
  readonly isOver: () => boolean;
}

/**
 * Keeps the backend active while its session waits in the proxy. An idle backend would ignore pg_cancel_backend(), and
 * would be ended by the idle timeouts. Returns the error that has ended the wait, if any.
 */
export function* waitActively(context: Context, wait: ActiveWait): Procedure<PgError | undefined> {
  const sent: InjectedSegment[] = [];
  const send = (sql: string): InjectedSegment => context.inject(wait.style, `/* ${wait.comment} */ ${sql}`);
  const isOver = (): boolean => wait.isOver() || context.backend.isLost || sent.some(hasFailed);
  function* ask(sql: string): Procedure<string | null | undefined> {
    if (isOver()) return undefined;
    sent[0] = send(sql);
    yield* answeredOrLost(context, ...sent);
    return sent[0].rows.at(0)?.[0];
  }

  yield* within(context, SLICE, isOver);
  for (let left = wait.idlesFor ?? 0; left > 0 && !isOver(); left -= SLICE) {
    yield* ask(ISOLATION);
    yield* within(context, SLICE, isOver);
  }
  const mayQuery = !wait.sparesSnapshot || (yield* ask(ISOLATION)) === 'read committed';
  const maySleep = mayQuery && (yield* ask(MAY_SLEEP)) === 't';
  while (!isOver()) {
    if (!maySleep) {
      yield* within(context, SLICE, isOver);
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
