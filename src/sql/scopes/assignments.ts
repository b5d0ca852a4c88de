import type { InsertStmt, MergeWhenClause, Node, ResTarget, SelectStmt } from '@pgsql/types';
import { stringsOf, unwrap, unwrapAll } from '../text/tree.ts';
import type { Conflict } from './effects.ts';
import { grouped } from './tables.ts';
import type { Table } from './tables.ts';
import { cast, DEFAULT, oneOf, PERHAPS_DEFAULT, termOf, UNKNOWN } from './terms.ts';
import type { Row, Term, TermSource } from './terms.ts';
import { MAX_VALUES } from './values.ts';

export const targetsIn = (list: readonly Node[] | undefined): ResTarget[] => unwrapAll(list, 'ResTarget');

/** Returns the values that a SET list assigns, by column. `excluded` resolves EXCLUDED.column in ON CONFLICT. */
export function changesOf(
  targetList: readonly Node[] | undefined,
  source: TermSource,
  excluded?: (column: string) => Term,
): Row {
  const valueOf = (value: Node | undefined): Term => {
    source.budget.spend(1);
    const multiple = unwrap(value, 'MultiAssignRef');
    if (multiple?.colno !== undefined) {
      const values = unwrap(multiple.source, 'RowExpr')?.args ?? [];
      return values.length === multiple.ncolumns ? valueOf(values[multiple.colno - 1]) : UNKNOWN;
    }
    const [alias, column = ''] = stringsOf(unwrap(value, 'ColumnRef')?.fields);
    return alias === 'excluded' && excluded !== undefined ? excluded(column) : termOf(value, source);
  };
  return new Map(
    targetsIn(targetList).map(({ name = '', indirection, val }) => [name, indirection ? UNKNOWN : valueOf(val)]),
  );
}

/** True for `t.*` and `(t).*`, which stand for any number of values. */
function isStar(value: Node | undefined): boolean {
  const fields = unwrap(value, 'ColumnRef')?.fields ?? unwrap(value, 'A_Indirection')?.indirection;
  return unwrapAll(fields, 'A_Star').length > 0;
}

/** Returns the row that INSERT, or an INSERT clause of MERGE, builds. Without `values`, its values are unknown. */
export function newRowOf(
  insert: InsertStmt & MergeWhenClause,
  values: readonly (Node | undefined)[] | undefined,
  table: Table,
  source: TermSource,
): Row {
  const targets = targetsIn(insert.cols ?? insert.targetList);
  const names = targets.length > 0 ? targets.map(({ name = '' }) => name) : [...table.columns.keys()];
  source.budget.spend(names.length);
  const isUnknown = values === undefined || values.some(isStar) || insert.override === 'OVERRIDING_USER_VALUE';
  const termAt = (at: number): Term => {
    if (isUnknown && targets.length === 0) return PERHAPS_DEFAULT;
    if (isUnknown || targets.at(at)?.indirection !== undefined) return UNKNOWN;
    return at < values.length ? termOf(values[at], source) : DEFAULT;
  };
  return new Map(names.map((name, at) => [name, termAt(at)]));
}

/** Returns the rows of an INSERT. `isCertain` means that the statement inserts exactly these rows. */
export function newRowsOf(insert: InsertStmt, table: Table, source: TermSource): { rows: Row[]; isCertain: boolean } {
  const select = unwrap(insert.selectStmt, 'SelectStmt');
  if (select?.valuesLists === undefined) {
    const values = select?.larg ? undefined : targetsIn(select?.targetList).map(({ val }) => val);
    return { rows: [newRowOf(insert, values, table, source)], isCertain: insert.selectStmt === undefined };
  }
  const rows = unwrapAll(select.valuesLists, 'List').map(({ items = [] }) => newRowOf(insert, items, table, source));
  if (rows.length <= MAX_VALUES) return { rows, isCertain: !isLimited(select) };
  const alike = grouped(rows, (row) => [...row.values()].map((term) => term === DEFAULT).join());
  const union = (some: Row[]): Row =>
    new Map([...some[0].keys()].map((name) => [name, oneOf(some.map((row) => row.get(name)!))]));
  return { rows: [...alike.values()].map(union), isCertain: false };
}

export const isLimited = ({ limitCount, limitOffset }: SelectStmt): boolean =>
  limitCount !== undefined || limitOffset !== undefined;

export function conflictOf(insert: InsertStmt, table: Table, source: TermSource): Conflict | undefined {
  const clause = insert.onConflictClause;
  if (clause === undefined) return undefined;
  const named = unwrapAll(clause.infer?.indexElems, 'IndexElem').map(({ name = '' }) => name);
  // In `named`, an index expression appears as an empty name.
  const arbiters = table.keys.filter(({ name, columns, inputs, isReferable }) =>
    named.length === 0
      ? name === clause.infer?.conname
      : columns.every((one) => named.includes(table.caseless.has(one) ? '' : one)) &&
        named.every((one) => (one === '' ? !isReferable : inputs.includes(one))),
  );
  const changes = (row: Row): Row =>
    changesOf(clause.targetList, source, (name) => cast(row.get(name) ?? UNKNOWN, table.columns.get(name)?.kind));
  return {
    arbiters: arbiters.length > 0 ? arbiters : table.keys,
    changes: clause.action === 'ONCONFLICT_UPDATE' ? changes : undefined,
  };
}
