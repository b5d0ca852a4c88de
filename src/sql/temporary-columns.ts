import type { ColumnDef, Constraint, ConstrType, CreateStmt, Node } from '@pgsql/types';
import type { Source } from './source.ts';
import { descendants, isOneOf, stringsOf, tagged, unwrapAll } from './tree.ts';

const KEYS: readonly ConstrType[] = ['CONSTR_PRIMARY', 'CONSTR_UNIQUE'];
const CHECKS: readonly ConstrType[] = ['CONSTR_NULL', 'CONSTR_NOTNULL', 'CONSTR_CHECK'];
const SERIAL = /^(?:small|big)?serial[248]?$/;

/**
 * Returns the subcommands of ALTER TABLE that give a table without columns the definition in CREATE TABLE
 * (catalog/sql/temporary/assembly.sql). `rest` is the text after the table's name. Returns undefined if the two
 * statements could succeed with different results, or if the table needs a sequence.
 */
export function assemblyActions(node: CreateStmt, rest: Source): string | undefined {
  const { tableElts = [], inhRelations, ofTypename, options, tablespacename, accessMethod } = node;
  if ((inhRelations ?? ofTypename ?? options ?? tablespacename ?? accessMethod) !== undefined) return undefined;
  const columns = unwrapAll(tableElts, 'ColumnDef');
  const ofTable = unwrapAll(tableElts, 'Constraint');
  if (columns.length === 0 || columns.length + ofTable.length < tableElts.length) return undefined;
  const constraints = [...descendants(tableElts, 'Constraint')];
  const count = (types: readonly ConstrType[]): number =>
    constraints.filter(({ contype }) => isOneOf(contype, types)).length;
  // CREATE TABLE merges equal keys, and numbers the names of several checks in another order.
  if (count(KEYS) > 1 || count(['CONSTR_CHECK']) > 1) return undefined;
  if (ofTable.some(({ contype }) => contype === 'CONSTR_NOTNULL')) return undefined;
  if (!columns.every(isAddableColumn) || !constraints.every(isAddableConstraint)) return undefined;
  return elementsOf(rest)
    .map((element) => `ADD ${element}`)
    .join(', ');
}

const isAddableColumn = ({ typeName, fdwoptions }: ColumnDef): boolean =>
  fdwoptions === undefined && typeName?.setof !== true && !SERIAL.test(stringsOf(typeName?.names).at(-1) ?? '');

function isAddableConstraint({ contype, raw_expr, indexname, skip_validation }: Constraint): boolean {
  if (isOneOf(contype, KEYS)) return indexname === undefined;
  // CREATE TABLE ignores NOT VALID.
  if (isOneOf(contype, CHECKS)) return skip_validation !== true;
  return contype === 'CONSTR_DEFAULT' && hasNoEffect(raw_expr);
}

/** Whether a default may be evaluated early. ADD COLUMN evaluates it even for an empty table. */
function hasNoEffect(expression: Node | undefined): boolean {
  const { name, node } = tagged(expression);
  if (name === 'TypeCast') return hasNoEffect(node.arg);
  if (name === 'FuncCall') return stringsOf(node.funcname).join() === 'now' && node.args === undefined;
  return name === 'A_Const' || name === 'SQLValueFunction';
}

/** Splits the parenthesized list at the start of a text into its elements. */
function elementsOf(list: Source): string[] {
  const elements: string[] = [];
  for (let at = 1, start = 1, depth = 1; depth > 0 && at < list.tokens.length; at++) {
    if (list.is(at, '(', '[')) depth++;
    else if (list.is(at, ')', ']')) depth--;
    if (depth === 0 || (depth === 1 && list.is(at, ','))) {
      elements.push(list.between(start, at));
      start = at + 1;
    }
  }
  return elements;
}
