import { plainLiteral, quote } from '../../runtime/sql-text.ts';
import type { Equality, Scope } from '../core/scopes.ts';
import type { ValueKind } from './schema.ts';
import type { Tables } from './tables.ts';
import { Values } from './values.ts';

/** A query that finds a row by one unique key and returns its other unique keys. It needs client_encoding UTF8. */
export interface Lookup {
  readonly sql: string;
  readonly read: (row: readonly (string | null)[]) => Equality[];
}

const constants = (): Values =>
  new Values({ text: '', literals: [], parameters: [] }, [], { encoding: 'UTF8', standardStrings: true }, new Map());

/**
 * If a scope selects one row by a unique key, returns the query for the row's other unique keys. Returns undefined if
 * there are none, or if the table has row security, because the query would run its policies.
 */
export function lookupOf(tables: Tables, scope: Scope): Lookup | undefined {
  const named = tables.named('', scope.table);
  if (scope.mode === 'key' || named.length !== 1 || named[0].relation.hasRowSecurity) return undefined;
  const [{ relation, columns, keys, caseless }] = named;
  const kindOf = (name: string): ValueKind | undefined => (caseless.has(name) ? 'caseless' : columns.get(name)?.kind);
  const given = new Map(scope.equalities.filter(([, values]) => values.length === 1));
  const key = keys.find((one) => one.isExact && one.columns.every((name) => given.has(name) && columns.has(name)));
  const others = [...new Set(keys.flatMap((one) => one.columns))].filter(
    (name) => !given.has(name) && kindOf(name) !== undefined,
  );
  if (key === undefined || others.length === 0) return undefined;
  const conditions = key.columns.map((name) => `${quote(name)} = ${plainLiteral(given.get(name)![0])}`);
  const selected = others.map((name) => quote(caseless.get(name) ?? name));
  const table = `${quote(relation.schema)}.${quote(relation.name)}`;
  return {
    sql: `SELECT ${selected.join(', ')} FROM ${table} WHERE ${conditions.join(' AND ')}`,
    read: (row) =>
      others.flatMap((name, at): Equality[] => {
        const field = row[at];
        if (field === null) return [[name, []]];
        const text = Buffer.from(field).toString('latin1');
        const [value] = constants().of({ type: 'constant', text, kind: kindOf(name) });
        return typeof value === 'string' ? [[name, [value]]] : [];
      }),
  };
}
