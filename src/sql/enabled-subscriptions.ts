import { quote } from '../runtime/sql-text.ts';
import type { StatementKind } from './kinds.ts';
import { child, descendants, list, parse, text } from './parser.ts';
import type { Node, RawStatement } from './parser.ts';
import { stringsOf } from './temporary-tables.ts';

export const SUBENABLED = 'subenabled';
const REFERENCE = /^(?:(?:"[^"]*"|\w+)\s*\.\s*)*(?:"subenabled"|subenabled)/i;

/**
 * PostgreSQL takes every subscription for disabled (catalog/sql/streams/subscriptions.sql). A query of pg_subscription
 * alone, as psql's \dRs is, gets the cluster's answer for that column. Undefined for any other statement.
 */
export function withEnabledSubscriptions(
  { name, node }: RawStatement,
  textOf: () => string,
): StatementKind | undefined {
  const table = name === 'SelectStmt' ? onlySubscriptions(node) : undefined;
  if (table === undefined) return undefined;
  let sql = Buffer.from(textOf());
  const query = parse(sql.toString())?.at(0)?.node ?? {};
  const placeOf = (reference: Node): number => Number(reference['location'] ?? 0);
  const unnamed = list(query, 'targetList')
    .map((target) => child(target, 'ResTarget'))
    .filter((target) => text(target, 'name') === '')
    .map((target) => placeOf(child(child(target, 'val'), 'ColumnRef')));
  const places = [...descendants(query, 'ColumnRef')]
    .filter((reference) => stringsOf(list(reference, 'fields')).at(-1) === SUBENABLED)
    .map(placeOf);
  if (places.length === 0) return undefined;
  for (const at of places.sort((a, b) => b - a)) {
    const written = REFERENCE.exec(sql.toString('utf8', at))?.[0];
    if (written === undefined) return undefined;
    const call = `multimaster.is_enabled(${table}.oid, ${written})${unnamed.includes(at) ? ` AS ${SUBENABLED}` : ''}`;
    sql = Buffer.concat([sql.subarray(0, at), Buffer.from(call), sql.subarray(at + Buffer.byteLength(written))]);
  }
  return { type: 'write', certain: false, copyIn: false, instead: { sql: sql.toString() } };
}

/** What the query calls pg_subscription, if that is all it has behind FROM, and it gives rows and locks none. */
function onlySubscriptions(node: Node): string | undefined {
  const from = list(node, 'fromClause');
  const table = child(from.at(0) ?? {}, 'RangeVar');
  if (from.length !== 1 || text(table, 'relname') !== 'pg_subscription') return undefined;
  if (['intoClause', 'lockingClause', 'withClause'].some((clause) => clause in node)) return undefined;
  return quote(text(child(table, 'alias'), 'aliasname') || 'pg_subscription');
}
