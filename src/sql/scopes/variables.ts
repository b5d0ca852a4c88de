/** The values that a routine's body gets from its caller: the arguments, or NEW and OLD. */
import type { Alias, Node, RangeVar } from '@pgsql/types';
import { unwrap, unwrapAll } from '../text/tree.ts';
import type { Budget } from './budget.ts';
import type { Body } from './routines.ts';
import type { Routine, ValueKind } from './schema.ts';
import type { Table, Tables } from './tables.ts';
import { cast, NULL, termOf, UNKNOWN } from './terms.ts';
import type { Row, Term, TermSource, Variable } from './terms.ts';
import { ELEMENT_TYPES } from './values.ts';

const SYSTEM_COLUMNS = ['tableoid', 'ctid', 'xmin', 'xmax', 'cmin', 'cmax'];
/** The fields of a parse tree that introduce columns whose names the schema does not have. */
const DERIVED_COLUMNS = new Set(['RangeSubselect', 'RangeFunction', 'RangeTableFunc', 'JsonTable', 'ctes', 'colnames']);

/** A generated value counts as unknown, because a body may copy it into a table whose keys have other sources too. */
const isKnown = ({ type }: Term): boolean => type !== 'unknown' && type !== 'fresh';

/** Returns the variables of a routine that is called with `args`, except those that its body may assign. */
export function argumentsOf(
  { name: routineName, language, parameters }: Routine,
  { changed }: Body,
  args: readonly Node[],
  source: TermSource,
  kinds: ReadonlyMap<number, ValueKind>,
): Variable[] {
  source.budget.spend(parameters.length * args.length);
  const named = unwrapAll(args, 'NamedArgExpr');
  const positional = args.slice(0, args.length - named.length);
  // PL/pgSQL also numbers the output parameters.
  const numbered = parameters.filter(({ isInput }) => isInput || language === 'plpgsql');
  const passed = parameters
    .filter(({ isPassed }) => isPassed)
    .map((parameter, at) => {
      const arg = positional.at(at) ?? named.find(({ name }) => name === parameter.name)?.arg;
      const element = ELEMENT_TYPES[parameter.type];
      const [kind, isArray] = [kinds.get(element ?? parameter.type), element !== undefined];
      const term = parameter.isInput ? cast(termOf(arg, source, isArray), kind) : UNKNOWN;
      return { parameter, arg, isArray, term, isString: kind === 'text' || kind === 'char' || kind === 'caseless' };
    });
  // The collation of one argument applies to all parameters, and may be nondeterministic.
  const mayCollate = passed.some(
    ({ isString, term, arg }) => isString && term.type === 'unknown' && arg !== undefined && !unwrap(arg, 'A_Const'),
  );
  return passed.flatMap(({ parameter, term, isArray, isString }): Variable[] => {
    const { name } = parameter;
    const number = numbered.indexOf(parameter) + 1;
    if (!isKnown(term) || (isString && mayCollate)) return [];
    if (changed.has(name) || changed.has(`$${number}`) || changed.has(routineName)) return [];
    return [
      { number, name },
      { qualifier: routineName, name },
    ].map((names) => ({ ...names, term, isArray }));
  });
}

/** Returns the fields of NEW or OLD that a trigger function reads and never assigns. Without `row`, they are NULL. */
export function fieldsOfRow(qualifier: 'new' | 'old', row: Row | undefined, table: Table, body: Body): Variable[] {
  return [...table.columns.values()].flatMap(({ name, kind, generatedFrom }): Variable[] => {
    if (body.assigns?.includes(name) !== false || !body.fields.has(name) || generatedFrom !== undefined) return [];
    const term = row === undefined ? NULL : cast(row.get(name) ?? UNKNOWN, kind);
    return isKnown(term) ? [{ qualifier, name, term, isArray: false }] : [];
  });
}

/** Removes the names of variables that may instead mean a column or table somewhere in `tree`. */
export function unshadowed(variables: readonly Variable[], tree: object, tables: Tables, budget: Budget): Variable[] {
  if (variables.length === 0) return [];
  const ranges = new Set<string | undefined>(['excluded']);
  const used: Table[] = [];
  let hasUnknownColumns = false;
  const nodes = [tree];
  for (const node of nodes) {
    const { schemaname = '', relname, aliasname }: RangeVar & Alias = node;
    if (aliasname !== undefined) ranges.add(aliasname);
    if (relname !== undefined) {
      const named = tables.named(schemaname, relname);
      budget.spend(named.length);
      ranges.add(relname);
      used.push(...named);
      hasUnknownColumns ||= named.length === 0;
    }
    for (const [key, value] of Object.entries(node as Record<string, unknown>)) {
      hasUnknownColumns ||= DERIVED_COLUMNS.has(key);
      if (typeof value === 'object' && value !== null) nodes.push(value);
    }
  }
  budget.spend(nodes.length + variables.length * (1 + used.length));
  const isShadowed = ({ qualifier, name = '' }: Variable): boolean =>
    ranges.has(qualifier ?? name) ||
    (qualifier === undefined &&
      (hasUnknownColumns || SYSTEM_COLUMNS.includes(name) || used.some(({ columns }) => columns.has(name))));
  return variables.map((variable) => (isShadowed(variable) ? { ...variable, name: undefined } : variable));
}
