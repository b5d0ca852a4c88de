/**
 * Finds the queries that return the system columns xmin or ctid, or compare them with a client's value. Each server has
 * its own values; see catalog/sql/monitoring/row-versions.sql.
 */
import type { Node } from '@pgsql/types';
import { literal } from '../runtime/sql-text.ts';
import { contains, descendants, fieldsOf, quotedName, stringsOf, unwrap, type StatementNode } from './text/tree.ts';

export const ROW_VERSION_COLUMNS = ['xmin', 'ctid'];
const WRITES = ['InsertStmt', 'UpdateStmt', 'DeleteStmt', 'MergeStmt'] as const;
const MENTION = new RegExp(ROW_VERSION_COLUMNS.join('|'), 'i');

/** Returns the SQL that must run before a query, if it uses one of the columns in either way. */
export function rowVersionCheck(statement: StatementNode, text: string, isUtf8: boolean): string | undefined {
  if (!MENTION.test(text) || definesNamesake(statement.node)) return undefined;
  const { relation, returningClause } = fieldsOf(statement);
  const results = statement.name === 'SelectStmt' ? statement.node : returningClause;
  const returns = [...descendants(results, 'ResTarget')].some(({ val }) => yieldsColumn(val));
  const compares = [...operandsOf(statement.node)].some(
    ([left, right]) => (isColumn(left) && isGiven(right)) || (isColumn(right) && isGiven(left)),
  );
  // The parser does not mark the target of a statement as a RangeVar.
  const nested = WRITES.flatMap((type) => [...descendants(statement.node, type)]);
  const targets = [{ relation }, ...nested].flatMap((one) => one.relation ?? []);
  const names = [...targets, ...descendants(statement.node, 'RangeVar')].map((one) => quotedName(one));
  const tables = [...new Set(names)]
    .filter((name) => isUtf8 || /^[ -~]*$/.test(name))
    .map((name) => `pg_catalog.to_regclass(${literal(name)})`);
  if (!(returns || compares) || tables.length === 0) return undefined;
  return `SELECT multimaster.use_row_versions(ARRAY[${tables.join(', ')}], ${compares}, ${returns})`;
}

function withoutCasts(node: Node | undefined): Node | undefined {
  const cast = unwrap(node, 'TypeCast');
  return cast === undefined ? node : withoutCasts(cast.arg);
}

const isColumn = (node: Node | undefined): boolean =>
  ROW_VERSION_COLUMNS.includes(stringsOf(unwrap(withoutCasts(node), 'ColumnRef')?.fields).at(-1) ?? '');

/** Whether a result column has the values themselves, rather than their age or their number. */
function yieldsColumn(node: Node | undefined): boolean {
  const { funcname, args = [] } = unwrap(withoutCasts(node), 'FuncCall') ?? {};
  return isColumn(node) || (!/^(?:age|count)$/.test(stringsOf(funcname).at(-1) ?? '') && args.some(isColumn));
}

/** Whether a query gives one of the names to another value, as in `ST_XMin(geom) AS xmin`. */
const definesNamesake = (query: object): boolean =>
  [...descendants(query, 'ResTarget')].some(
    ({ name = '', val }) => ROW_VERSION_COLUMNS.includes(name) && !yieldsColumn(val),
  );

function* operandsOf(query: object): Generator<readonly [Node | undefined, Node | undefined]> {
  for (const { lexpr, rexpr } of descendants(query, 'A_Expr')) yield [lexpr, rexpr];
  for (const { testexpr, subselect } of descendants(query, 'SubLink')) yield [testexpr, subselect];
}

/** Whether an operand consists of constants and parameters. */
const isGiven = (node: Node | undefined): boolean =>
  contains(node, 'A_Const', 'ParamRef') &&
  !contains(node, 'ColumnRef') &&
  [...descendants(node, 'FuncCall')].every(({ funcname }) => stringsOf(funcname).at(-1) === 'unnest');
