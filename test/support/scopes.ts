import pg from 'pg';
import type { Scope } from '../../src/sql/core/scopes.ts';

export const shown = ({ table, mode, index, equalities, isExact, policy, isOptional, isDeferred }: Scope): string =>
  [
    table === '' || isExact ? table : `~${table}`,
    index === undefined ? mode : `${mode}(${index})`,
    ...equalities.map(([column, values]) => `${column}=${values.join()}`),
    policy,
    isOptional && 'optional',
    isDeferred && 'deferred',
  ]
    .filter(Boolean)
    .join(' ');

export const hex = (digits: string): Buffer => Buffer.from(digits, 'hex');
export const int32s = (...numbers: number[]): Buffer =>
  hex(numbers.map((one) => (one >>> 0).toString(16).padStart(8, '0')).join(''));

/** A Bind message with one parameter, which is binary if it is a Buffer. */
export function bindOf(value: string | Buffer | null): Buffer {
  const bytes = Buffer.from(value ?? '');
  const head = hex(`00000001000${Buffer.isBuffer(value) ? 1 : 0}0001`);
  const body = Buffer.concat([head, int32s(value === null ? -1 : bytes.length), bytes, hex('0000')]);
  return Buffer.concat([Buffer.from('B'), int32s(body.length + 4), body]);
}

export async function attempt(client: pg.Client, sql: string): Promise<'done' | 'blocked' | 'violation'> {
  try {
    await client.query(`BEGIN; SET LOCAL lock_timeout = 1; ${sql}`);
    return 'done';
  } catch (error) {
    if (error instanceof pg.DatabaseError && error.code === '55P03') return 'blocked';
    if (error instanceof pg.DatabaseError && error.code?.startsWith('23') === true) return 'violation';
    throw error;
  }
}
