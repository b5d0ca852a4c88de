import type { Node, RangeVar } from '@pgsql/types';
import { stringsOf, tagged, unwrap } from '../text/tree.ts';
import { caselessName } from './schema.ts';
import type { Table } from './tables.ts';
import { caseOf, oneOf, termOf } from './terms.ts';
import type { Row, Term, TermSource } from './terms.ts';
import { LONGEST_LIST } from './values.ts';

/** The rows of a table that a statement selects. */
export interface Selection {
  readonly values: Row;
  /**
   * How well `values` describes the selected rows:
   *
   * - `complete`: the statement has no conditions besides `values`.
   * - `partial`: it has further conditions. If `values` gives a whole unique key, that row still counts as selected.
   * - `loose`: a row that matches `values` may not be selected, even if `values` gives a whole unique key.
   */
  readonly fit: 'complete' | 'partial' | 'loose';
}

export const ANY_ROWS: Selection = { values: new Map(), fit: 'loose' };
const SOME_ROWS: Selection = { values: new Map(), fit: 'partial' };

/** The name by which a statement refers to a FROM item. */
export function aliasOf(item: Node | undefined): string {
  const { name, node } = tagged(item);
  switch (name) {
    case 'RangeVar':
      return node.alias?.aliasname ?? node.relname ?? '';
    case 'JoinExpr':
    case 'JsonTable':
    case 'RangeFunction':
    case 'RangeSubselect':
    case 'RangeTableFunc':
      return node.alias?.aliasname ?? '';
    default:
      return '';
  }
}

/** Returns the equalities that a condition implies for the table that `range` names. */
export function selectionOf(condition: Node | undefined, range: RangeVar, table: Table, source: TermSource): Selection {
  const rangeName = aliasOf({ RangeVar: range });
  const columnOf = (expression: Node | undefined): string | undefined => {
    const call = unwrap(expression, 'FuncCall');
    if (call !== undefined && caseOf(call, source) !== undefined) {
      const caseless = caselessName(columnOf(call.args?.[0]) ?? '');
      return table.caseless.has(caseless) ? caseless : undefined;
    }
    const { schema: own } = table.relation;
    const [name = '', alias = rangeName, schema = own] = stringsOf(unwrap(expression, 'ColumnRef')?.fields).reverse();
    return alias === rangeName && schema === own && table.columns.has(name) ? name : undefined;
  };
  const bound = (left: Node | undefined, term: Term): Selection => {
    const column = columnOf(left);
    if (column === undefined || term.type === 'unknown' || term.type === 'fresh') return SOME_ROWS;
    return { values: new Map([[column, term]]), fit: 'complete' };
  };
  const equal = (left: Node | undefined, right: Node | undefined): Selection => {
    const [lefts, rights] = [left, right].map((side) => unwrap(side, 'RowExpr')?.args ?? []);
    source.budget.spend(1 + lefts.length + rights.length);
    if (lefts.length > 0 && lefts.length === rights.length)
      return allOf(lefts.map((one, at) => equal(one, rights[at])));
    return columnOf(left) !== undefined ? bound(left, termOf(right, source)) : bound(right, termOf(left, source));
  };
  const select = (expression: Node | undefined): Selection => {
    source.budget.spend(1);
    const { name, node } = tagged(expression);
    if (name === undefined) return allOf([]);
    if (name === 'BoolExpr' && node.boolop === 'AND_EXPR') return allOf((node.args ?? []).map(select));
    if (name === 'BoolExpr' && node.boolop === 'OR_EXPR') return anyOf((node.args ?? []).map(select));
    if (name !== 'A_Expr' || !['=', 'pg_catalog.='].includes(stringsOf(node.name).join('.'))) return SOME_ROWS;
    const { kind, lexpr: left, rexpr: right } = node;
    if (kind === 'AEXPR_OP') return equal(left, right);
    const items = unwrap(right, 'List')?.items ?? [];
    if (items.length > LONGEST_LIST) return SOME_ROWS;
    if (kind === 'AEXPR_IN') return anyOf(items.map((item) => equal(left, item)));
    return kind === 'AEXPR_OP_ANY' ? bound(left, termOf(right, source, true)) : SOME_ROWS;
  };
  return range.alias?.colnames ? ANY_ROWS : select(condition);
}

/** Marks a selection as subject to further conditions, such as a join. */
export const narrowed = (selection: Selection): Selection => allOf([selection, SOME_ROWS]);

const worstFit = (parts: readonly Selection[]): Selection['fit'] =>
  (['loose', 'partial'] as const).find((fit) => parts.some((part) => part.fit === fit)) ?? 'complete';

function allOf(parts: readonly Selection[]): Selection {
  const entries = parts.flatMap(({ values }) => [...values]);
  const values = new Map(entries);
  return { values, fit: values.size < entries.length ? 'loose' : worstFit(parts) };
}

function anyOf(parts: readonly Selection[]): Selection {
  if (parts.length === 1) return parts[0];
  const shared = [...parts[0].values.keys()].filter((column) => parts.every(({ values }) => values.has(column)));
  if (shared.length === 0) return SOME_ROWS;
  return {
    values: new Map(shared.map((column) => [column, oneOf(parts.map(({ values }) => values.get(column)!))])),
    // Merging by column loses precision: `(a = 1 AND b = 2) OR (a = 3 AND b = 4)` then also admits a = 1, b = 4.
    fit: parts.some(({ values }) => values.size > 1) ? 'loose' : worstFit(parts),
  };
}

/** Splits a condition at AND, and returns both sides of each `=` and each `IN (SELECT …)`. */
export function equatedIn(condition: Node | undefined): Node[] {
  if (condition === undefined) return [];
  const { name, node } = tagged(condition);
  if (name === 'BoolExpr' && node.boolop === 'AND_EXPR') return (node.args ?? []).flatMap(equatedIn);
  if (name === 'SubLink' && node.subLinkType === 'ANY_SUBLINK')
    return (stringsOf(node.operName).at(-1) ?? '=') === '=' ? [condition] : [];
  if (name !== 'A_Expr' || stringsOf(node.name).at(-1) !== '=') return [];
  return [node.lexpr, node.rexpr].filter((side) => side !== undefined);
}
