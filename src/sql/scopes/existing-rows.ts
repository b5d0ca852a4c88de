import { plainLiteral, quote } from '../../runtime/sql-text.ts';
import type { Scope } from '../core/scopes.ts';
import { SCHEMA_COLUMN } from './effects.ts';
import { NULL_VALUE } from './plan.ts';
import type { Tables } from './tables.ts';
import { MAX_VALUES } from './values.ts';

/** Qualified, so that the queries call no operator that another role has put on the client's search_path. */
const EQUALS = 'OPERATOR(pg_catalog.=)';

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
  const [{ relation, columns, keys, caseless }] = named;
  const key = keys.find((one) => one.isExact && one.columns.every((name) => given.has(name)));
  if (key === undefined) return undefined;
  const conditions = key.columns.map((name) => {
    const [values, folded] = [given.get(name)!, caseless.get(name)];
    // The operator of citext is in the extension's schema.
    if (folded === undefined)
      return isAmong(quote(name), values, columns.get(name)?.kind === 'caseless' ? '=' : EQUALS);
    // The index may be on either function.
    const [text, upper] = [`${quote(folded)}::pg_catalog.text`, values.map((one) => one.toUpperCase())];
    return `${isAmong(`pg_catalog.lower(${text})`, values)} AND ${isAmong(`pg_catalog.upper(${text})`, upper)}`;
  });
  // A unique index covers partitions, but not the children of plain inheritance.
  const only = relation.kind === 'partitioned' ? '' : 'ONLY ';
  const from = `FROM ${only}${quote(relation.schema)}.${quote(relation.name)} WHERE ${conditions.join(' AND ')}`;
  return {
    find: `SELECT tableoid, ctid ${from} LIMIT ${MAX_VALUES}`,
    lock: ([table, ctid]) =>
      `SELECT ${from} AND tableoid ${EQUALS} ${plainLiteral(table ?? '')}
       AND ctid ${EQUALS} ${plainLiteral(ctid ?? '')} FOR KEY SHARE`,
  };
}

/** Builds the condition for a scope's values. The hash of a long value is valid input, but finds no row. */
function isAmong(expression: string, values: readonly string[], operator: string = EQUALS): string {
  const elements = values.filter((one) => one !== NULL_VALUE).map((one) => `"${one.replaceAll(/["\\]/g, '\\$&')}"`);
  const listed = `${expression} ${operator} ANY (${plainLiteral(`{${elements.join()}}`)})`;
  return values.includes(NULL_VALUE) ? `(${listed} OR ${expression} IS NULL)` : listed;
}
