import { child, firstEntry, list, text } from '../parser.ts';
import type { Node } from '../parser.ts';
import type { Table } from './tables.ts';
import { namesIn, oneOf, termOf } from './terms.ts';
import type { Row, Term, TermSource } from './terms.ts';
import { LONGEST_LIST } from './values.ts';

/** The rows of a table that a statement selects. */
export interface Selection {
  readonly values: Row;
  /**
   * `complete`: the values are the only conditions. `partial`: there are others. `loose`: not even a whole key among
   * the values is certainly selected.
   */
  readonly fit: 'complete' | 'partial' | 'loose';
}

export const ANY_ROWS: Selection = { values: new Map(), fit: 'loose' };
const SOME_ROWS: Selection = { values: new Map(), fit: 'partial' };

/** The name by which a statement refers to a FROM item. */
export const aliasOf = (item: Node): string => text(child(item, 'alias'), 'aliasname') || text(item, 'relname');

/** The equalities that a condition implies for the table that `range` names. An empty node is no condition. */
export function selectionOf(condition: Node, range: Node, table: Table, source: TermSource): Selection {
  const columnOf = (expression: Node): string | undefined => {
    const { schema: own } = table.relation;
    const [name = '', alias = aliasOf(range), schema = own] = namesIn(
      child(expression, 'ColumnRef'),
      'fields',
    ).reverse();
    return alias === aliasOf(range) && schema === own && table.columns.has(name) ? name : undefined;
  };
  const bound = (left: Node, term: Term): Selection => {
    const column = columnOf(left);
    if (column === undefined || term.type === 'unknown' || term.type === 'fresh') return SOME_ROWS;
    return { values: new Map([[column, term]]), fit: 'complete' };
  };
  const equal = (left: Node, right: Node): Selection => {
    const [lefts, rights] = [left, right].map((side) => list(child(side, 'RowExpr'), 'args'));
    source.budget.spend(1 + lefts.length + rights.length);
    if (lefts.length > 0 && lefts.length === rights.length)
      return allOf(lefts.map((one, at) => equal(one, rights[at])));
    return 'ColumnRef' in left ? bound(left, termOf(right, source)) : bound(right, termOf(left, source));
  };
  const select = (expression: Node): Selection => {
    source.budget.spend(1);
    const [type, node] = firstEntry(expression);
    if (type === '' || node['boolop'] === 'AND_EXPR') return allOf(list(node, 'args').map(select));
    if (node['boolop'] === 'OR_EXPR') return anyOf(list(node, 'args').map(select));
    if (type !== 'A_Expr' || !['=', 'pg_catalog.='].includes(namesIn(node, 'name').join('.'))) return SOME_ROWS;
    const [left, right] = [child(node, 'lexpr'), child(node, 'rexpr')];
    if (node['kind'] === 'AEXPR_OP') return equal(left, right);
    const items = list(child(right, 'List'), 'items');
    if (items.length > LONGEST_LIST) return SOME_ROWS;
    if (node['kind'] === 'AEXPR_IN') return anyOf(items.map((item) => equal(left, item)));
    return node['kind'] === 'AEXPR_OP_ANY' ? bound(left, termOf(right, source, true)) : SOME_ROWS;
  };
  return 'colnames' in child(range, 'alias') ? ANY_ROWS : select(condition);
}

/** The selection under further conditions, such as a join. */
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
    // The lists of several columns admit combinations that no branch has.
    fit: parts.some(({ values }) => values.size > 1) ? 'loose' : worstFit(parts),
  };
}

/** The subqueries and other expressions with which a condition requires columns to be equal. */
export function equatedIn(condition: Node): Node[] {
  const [type, node] = firstEntry(condition);
  if (node['boolop'] === 'AND_EXPR') return list(node, 'args').flatMap(equatedIn);
  if (node['subLinkType'] === 'ANY_SUBLINK')
    return (namesIn(node, 'operName').at(-1) ?? '=') === '=' ? [condition] : [];
  return type === 'A_Expr' && namesIn(node, 'name').at(-1) === '=' ? [child(node, 'lexpr'), child(node, 'rexpr')] : [];
}
