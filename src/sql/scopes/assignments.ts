import { child, list, text } from '../parser.ts';
import type { Node } from '../parser.ts';
import type { Conflict } from './effects.ts';
import { grouped } from './tables.ts';
import type { Table } from './tables.ts';
import { cast, DEFAULT, namesIn, oneOf, PERHAPS_DEFAULT, termOf, UNKNOWN } from './terms.ts';
import type { Row, Term, TermSource } from './terms.ts';
import { MOST_VALUES } from './values.ts';

export const targetsIn = (node: Node, key: string): Node[] => list(node, key).map((one) => child(one, 'ResTarget'));

/** The values of a SET list. */
export function changesOf(clause: Node, source: TermSource, excluded?: (column: string) => Term): Row {
  const valueOf = (value: Node): Term => {
    source.budget.spend(1);
    const multiple = child(value, 'MultiAssignRef');
    if ('source' in multiple) {
      const values = list(child(child(multiple, 'source'), 'RowExpr'), 'args');
      return values.length === multiple['ncolumns'] ? valueOf(values[Number(multiple['colno']) - 1]) : UNKNOWN;
    }
    const [alias, column = ''] = namesIn(child(value, 'ColumnRef'), 'fields');
    return alias === 'excluded' && excluded !== undefined ? excluded(column) : termOf(value, source);
  };
  return new Map(
    targetsIn(clause, 'targetList').map((target) => [
      text(target, 'name'),
      'indirection' in target ? UNKNOWN : valueOf(child(target, 'val')),
    ]),
  );
}

/** True for `t.*` and `(t).*`, which stand for any number of values. */
const isStar = (value: Node): boolean =>
  [...list(child(value, 'ColumnRef'), 'fields'), ...list(child(value, 'A_Indirection'), 'indirection')].some(
    (field) => 'A_Star' in field,
  );

/** The row that an INSERT, or such a clause of MERGE, makes of `values`. Without them all its values are unknown. */
export function newRowOf(insert: Node, values: readonly Node[] | undefined, table: Table, source: TermSource): Row {
  const targets = targetsIn(insert, 'cols' in insert ? 'cols' : 'targetList');
  const names = targets.length > 0 ? targets.map((target) => text(target, 'name')) : [...table.columns.keys()];
  source.budget.spend(names.length);
  const isUnknown = values === undefined || values.some(isStar) || insert['override'] === 'OVERRIDING_USER_VALUE';
  const termAt = (at: number): Term => {
    if (isUnknown && targets.length === 0) return PERHAPS_DEFAULT;
    if (isUnknown || 'indirection' in (targets.at(at) ?? {})) return UNKNOWN;
    return at < values.length ? termOf(values[at], source) : DEFAULT;
  };
  return new Map(names.map((name, at) => [name, termAt(at)]));
}

/** The rows of an INSERT. They are certain if the statement inserts exactly these. */
export function newRowsOf(insert: Node, table: Table, source: TermSource): { rows: Row[]; isCertain: boolean } {
  const select = child(child(insert, 'selectStmt'), 'SelectStmt');
  if (!('valuesLists' in select)) {
    const values = 'larg' in select ? undefined : targetsIn(select, 'targetList').map((target) => child(target, 'val'));
    return { rows: [newRowOf(insert, values, table, source)], isCertain: !('selectStmt' in insert) };
  }
  const rows = list(select, 'valuesLists').map((row) =>
    newRowOf(insert, list(child(row, 'List'), 'items'), table, source),
  );
  if (rows.length <= MOST_VALUES) return { rows, isCertain: !isLimited(select) };
  const alike = grouped(rows, (row) => [...row.values()].map((term) => term === DEFAULT).join());
  const union = (some: Row[]): Row =>
    new Map([...some[0].keys()].map((name) => [name, oneOf(some.map((row) => row.get(name)!))]));
  return { rows: [...alike.values()].map(union), isCertain: false };
}

export const isLimited = (select: Node): boolean => 'limitCount' in select || 'limitOffset' in select;

export function conflictOf(insert: Node, table: Table, source: TermSource): Conflict | undefined {
  if (!('onConflictClause' in insert)) return undefined;
  const clause = child(insert, 'onConflictClause');
  const infer = child(clause, 'infer');
  const named = list(infer, 'indexElems').map((element) => text(child(element, 'IndexElem'), 'name'));
  // An expression has an empty name.
  const arbiters = table.keys.filter(({ name, columns, inputs, isReferable }) =>
    named.length === 0
      ? name === infer['conname']
      : columns.every((one) => named.includes(one)) &&
        named.every((one) => (one === '' ? !isReferable : inputs.includes(one))),
  );
  const changes = (row: Row): Row =>
    changesOf(clause, source, (name) => cast(row.get(name) ?? UNKNOWN, table.columns.get(name)?.kind));
  return {
    arbiters: arbiters.length > 0 ? arbiters : table.keys,
    changes: clause['action'] === 'ONCONFLICT_UPDATE' ? changes : undefined,
  };
}
