import type { Timeout } from '../../ports/commits.ts';
import { PgError } from '../../runtime/errors.ts';
import { Needle } from '../../runtime/needle.ts';
import type { Style } from '../backend/injected.ts';
import { answeredOrLost } from '../context.ts';
import type { Context, Procedure } from '../context.ts';

const TIMEOUTS = [
  ['lock_timeout', new PgError('55P03', 'canceling statement due to lock timeout')],
  ['statement_timeout', new PgError('57014', 'canceling statement due to statement timeout')],
] as const;

const MILLISECONDS: Readonly<Partial<Record<string, number>>> = { s: 1e3, min: 6e4, h: 36e5, d: 864e5 };

const SUFFIXES = ['_timeout', '_TIMEOUT'].map((suffix) => new Needle(suffix));
/** Bytes on each side of a suffix that are examined. */
const AROUND = 100;
const SETS_LOCALLY = /(?:\blocal\s+"?|set_config\s*\(\s*')(?:lock|statement)_timeout/i;

/** True if a text may set one of the timeouts for its transaction only. */
export const setsLocalTimeout = (bytes: Buffer, start: number, end: number): boolean =>
  SUFFIXES.some((suffix) => {
    for (let at = suffix.find(bytes, start, end); at >= 0; at = suffix.find(bytes, at + 1, end))
      if (SETS_LOCALLY.test(bytes.toString('latin1', Math.max(start, at - AROUND), Math.min(end, at + AROUND))))
        return true;
    return false;
  });

/** True for a timeout, a cancel request and a deadlock. */
export const endsWait = ({ sqlstate }: PgError): boolean => ['55P03', '57014', '40P01'].includes(sqlstate);

/** Returns the timeout that would end a wait for a lock first, if any. SHOW takes no snapshot. */
export function* readTimeout(context: Context, style: Style): Procedure<Timeout | undefined> {
  const shown = TIMEOUTS.map(([name]) => context.injectFixed(style, `SHOW ${name}`));
  yield* answeredOrLost(context, ...shown);
  const timeouts = TIMEOUTS.map(([, error], i) => ({ after: toMilliseconds(shown[i].rows.at(0)?.[0]), error }));
  return timeouts.filter(({ after }) => after > 0).sort((a, b) => a.after - b.after)[0];
}

function toMilliseconds(shown: string | null | undefined): number {
  const [, number = '0', unit = ''] = /^(\d+)(\w*)$/.exec(shown ?? '') ?? [];
  return Number(number) * (MILLISECONDS[unit] ?? 1);
}
