import { plainLiteral, quote } from '../../runtime/sql-text.ts';
import type { Scope } from '../core/scopes.ts';
import { SCHEMA_COLUMN } from './effects.ts';
import type { Tables } from './tables.ts';
import { MAX_VALUES } from './values.ts';

/** The queries for the rows that already have the keys of a `key` scope. They need client_encoding UTF8. */
export interface ExistingRows {
  readonly find: string;
  /** Returns a query that waits for any transaction that is removing a row of the result of `find`. */
  readonly lock: (row: readonly (string | null)[]) => string;
}

/**
 * Returns undefined if the scope does not identify one table and the values of a unique key. Also returns undefined if
 * the table has row security, because the queries would run its policies.
 */
export function existingRowsOf(tables: Tables, scope: Scope): ExistingRows | undefined {
  const given = new Map(scope.equalities);
  const named = (given.get(SCHEMA_COLUMN) ?? ['']).flatMap((schema) => tables.named(schema, scope.table));
  if (named.length !== 1 || named[0].relation.hasRowSecurity) return undefined;
  const [{ relation, columns, keys }] = named;
  const key = keys.find((one) => one.isExact && one.columns.every((name) => given.has(name) && columns.has(name)));
  if (key === undefined) return undefined;
  const conditions = key.columns.map((name) => `${quote(name)} IN (${given.get(name)!.map(plainLiteral).join(', ')})`);
  const from = `FROM ${quote(relation.schema)}.${quote(relation.name)} WHERE ${conditions.join(' AND ')}`;
  return {
    find: `SELECT tableoid, ctid ${from} LIMIT ${MAX_VALUES}`,
    lock: ([table, ctid]) =>
      `SELECT ${from} AND tableoid = ${plainLiteral(table ?? '')} AND ctid = ${plainLiteral(ctid ?? '')} FOR KEY SHARE`,
  };
}
