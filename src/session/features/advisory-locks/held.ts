import type { HeldLock } from '../../../ports/locks.ts';
import type { PgError } from '../../../runtime/errors.ts';
import type { InjectedSegment } from '../../backend/segments.ts';
import type { BaseContext } from '../../context.ts';

/** An SQL expression that formats an advisory lock, the row `l` of pg_locks, as text. */
export const LOCK_TEXT = `pg_catalog.concat_ws(' ', l.classid, l.objid, l.objsubid, l.mode)`;

/** Selects the backend's advisory locks as one comma-separated text, or NULL if it holds none. */
export const HELD_SQL = `SELECT ${heldExpression()}`;

/** Returns the subquery of `HELD_SQL`, for use in other queries. */
export function heldExpression(): string {
  return `(SELECT pg_catalog.string_agg(${LOCK_TEXT}, ',') FROM pg_catalog.pg_locks l
    WHERE l.locktype OPERATOR(pg_catalog.=) 'advisory' AND l.granted
      AND l.pid OPERATOR(pg_catalog.=) pg_catalog.pg_backend_pid())`;
}

/**
 * Parses the result of `HELD_SQL`. In pg_locks, classid and objid are the halves of a bigint key if objsubid is 1, and
 * two integer keys otherwise.
 */
export function heldLocks(text: string | null): HeldLock[] {
  return (text ?? '')
    .split(',')
    .filter((one) => one !== '')
    .map((one) => {
      const [high, low, kind, mode] = one.split(' ');
      const [first, second] = [BigInt(high), BigInt(low)];
      const key =
        kind === '1'
          ? String(BigInt.asIntN(64, (first << 32n) | second))
          : [first, second].map((half) => BigInt.asIntN(32, half)).join();
      return { key, shared: mode === 'ShareLock' };
    });
}

/** Returns the error of a query that checks new locks. A lost conflict is reported elsewhere. */
export const errorOfCheck = ({ phase }: BaseContext, query: InjectedSegment): PgError | undefined =>
  phase.isAborted() ? undefined : query.error;
