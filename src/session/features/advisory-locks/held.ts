import type { HeldLock } from '../../../ports/locks.ts';

/** One advisory lock `l` of pg_locks, as text. */
export const LOCK_TEXT = `pg_catalog.concat_ws(' ', l.classid, l.objid, l.objsubid, l.mode)`;

/** This backend's advisory locks in one text, NULL for none. */
export const HELD_SQL = `SELECT ${heldExpression()}`;

/** The same as an expression. */
export function heldExpression(): string {
  return `(SELECT pg_catalog.string_agg(${LOCK_TEXT}, ',') FROM pg_catalog.pg_locks l
    WHERE l.locktype OPERATOR(pg_catalog.=) 'advisory' AND l.granted
      AND l.pid OPERATOR(pg_catalog.=) pg_catalog.pg_backend_pid())`;
}

/** Reads such texts, with commas between them ("pg_locks": the halves of a bigint key, or two keys). */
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
