import type { SelectStmt } from '@pgsql/types';
import { quote } from '../../runtime/sql-text.ts';
import type { StatementKind } from '../kinds.ts';
import { parse } from '../text/parser.ts';
import type { RawStatement } from '../text/parser.ts';
import { descendants, stringsOf, unwrap, unwrapAll } from '../text/tree.ts';

export const SUBENABLED = 'subenabled';
const REFERENCE = /^(?:(?:"[^"]*"|\w+)\s*\.\s*)*(?:"subenabled"|subenabled)/i;

/**
 * Rewrites a SELECT whose only table is pg_subscription, such as psql's \dRs, so that `subenabled` shows whether the
 * subscription is enabled in the cluster. The catalog lists every subscription as disabled, because the proxies run
 * subscriptions in place of PostgreSQL. Returns undefined for other statements.
 */
export function withEnabledSubscriptions(
  { name, node }: RawStatement,
  textOf: () => string,
): StatementKind | undefined {
  const table = name === 'SelectStmt' ? onlySubscriptions(node) : undefined;
  if (table === undefined) return undefined;
  let sql = Buffer.from(textOf());
  const query = parse(sql.toString())?.at(0);
  if (query?.name !== 'SelectStmt') return undefined;
  const unnamed = unwrapAll(query.node.targetList, 'ResTarget')
    .filter((target) => target.name === undefined)
    .map(({ val }) => unwrap(val, 'ColumnRef')?.location);
  const places = [...descendants(query.node, 'ColumnRef')]
    .filter((reference) => stringsOf(reference.fields).at(-1) === SUBENABLED)
    .map(({ location = 0 }) => location);
  if (places.length === 0) return undefined;
  for (const at of places.sort((a, b) => b - a)) {
    const written = REFERENCE.exec(sql.toString('utf8', at))?.[0];
    if (written === undefined) return undefined;
    const call = `multimaster.is_enabled(${table}.oid, ${written})${unnamed.includes(at) ? ` AS ${SUBENABLED}` : ''}`;
    sql = Buffer.concat([sql.subarray(0, at), Buffer.from(call), sql.subarray(at + Buffer.byteLength(written))]);
  }
  return { type: 'write', certain: false, copyIn: false, instead: { sql: sql.toString() } };
}

/** Returns the quoted name or alias of pg_subscription, if it is the only FROM item of a plain, non-locking SELECT. */
function onlySubscriptions(select: SelectStmt): string | undefined {
  const table = select.fromClause?.length === 1 ? unwrap(select.fromClause[0], 'RangeVar') : undefined;
  if (table?.relname !== 'pg_subscription') return undefined;
  if (select.intoClause || select.lockingClause || select.withClause) return undefined;
  return quote(table.alias?.aliasname ?? table.relname);
}
