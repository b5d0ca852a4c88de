import { plainLiteral, quote } from '../../runtime/sql-text.ts';
import type { Equality, Scope } from '../core/scopes.ts';
import type { Tables } from './tables.ts';
import { Values } from './values.ts';

/** A query for the other unique keys of the row that a scope selects. The session's encoding must be UTF8. */
export interface Lookup {
  readonly sql: string;
  readonly read: (row: readonly (string | null)[]) => Equality[];
}

const constants = (): Values => new Values([], [], { encoding: 'UTF8', standardStrings: true }, new Map());

/**
 * Returns the lookup for a scope that selects one row of a table with other unique keys. Returns undefined otherwise,
 * and for a table with row security, whose policies the query would run.
 */
export function lookupOf(tables: Tables, scope: Scope): Lookup | undefined {
  const named = tables.named('', scope.table);
  if (scope.mode === 'key' || named.length !== 1 || named[0].relation.hasRowSecurity) return undefined;
  const [{ relation, columns, keys }] = named;
  const given = new Map(scope.equalities.filter(([, values]) => values.length === 1));
  const key = keys.find((one) => one.isExact && one.columns.every((name) => given.has(name)));
  const others = [...new Set(keys.flatMap((one) => one.columns))].filter(
    (name) => !given.has(name) && columns.get(name)?.kind !== undefined,
  );
  if (key === undefined || others.length === 0) return undefined;
  const conditions = key.columns.map((name) => `${quote(name)} = ${plainLiteral(given.get(name)![0])}`);
  const table = `${quote(relation.schema)}.${quote(relation.name)}`;
  return {
    sql: `SELECT ${others.map(quote).join(', ')} FROM ${table} WHERE ${conditions.join(' AND ')}`,
    read: (row) =>
      others.flatMap((name, at): Equality[] => {
        const field = row[at];
        if (field === null) return [[name, []]];
        const text = Buffer.from(field).toString('latin1');
        const [value] = constants().of({ type: 'constant', text, kind: columns.get(name)?.kind });
        return typeof value === 'string' ? [[name, [value]]] : [];
      }),
  };
}
