import type { A_Const, FuncCall, Node } from '@pgsql/types';
import { stringOf, stringsOf, tagged, unwrap } from '../text/tree.ts';
import type { Budget } from './budget.ts';
import { FRESH_FUNCTIONS } from './schema.ts';
import type { ValueKind } from './schema.ts';

/** A conversion to `kind`, which may also round the value or change its case. */
export interface Conversion {
  readonly kind: ValueKind;
  readonly scale?: number;
  readonly case?: 'lower' | 'upper';
}

/** A constant or parameter of the statement. */
export type Supplied = {
  /** The kind as which the input is read. Present if the type is known, as from a cast. */
  readonly kind?: ValueKind;
  /** The conversions that follow, in order. */
  readonly conversions?: readonly Conversion[];
  /** True for an unquoted number, which can be read only as an integer or numeric. */
  readonly isNumber?: boolean;
  readonly isArray?: boolean;
  /** True if a long value must not be replaced by its hash. */
  readonly isVerbatim?: boolean;
} & (
  | { readonly type: 'constant'; readonly text: string }
  /**
   * `number` is the position among the statement's literals or parameters, counted from 1. A negative `number` refers
   * to the same literal with a minus sign before it.
   */
  | { readonly type: 'literal' | 'parameter'; readonly number: number }
);

/**
 * A symbolic value, before the statement's constants and parameters are filled in. `fresh` means a newly generated
 * value, as from nextval(), which equals no other value.
 */
export type Term =
  | Supplied
  | { readonly type: 'unknown' | 'fresh' | 'default' | 'null' }
  | { readonly type: 'one of'; readonly terms: readonly Term[] };

/** The symbolic values of a row, by column name. */
export type Row = ReadonlyMap<string, Term>;

export const UNKNOWN: Term = { type: 'unknown' };
export const DEFAULT: Term = { type: 'default' };
/** An unknown value that may be the column's default. */
export const PERHAPS_DEFAULT: Term = { type: 'unknown' };
export const NULL: Term = { type: 'null' };
const FRESH: Term = { type: 'fresh' };

export const oneOf = (terms: readonly Term[]): Term =>
  terms.length > 0 && terms.every((term) => term === terms[0]) ? terms[0] : { type: 'one of', terms };

export const hasAlternatives = (term: Term): boolean =>
  term.type === 'one of' || ('isArray' in term && term.isArray === true);

/** A known value in a routine's body, which refers to it as `$number`, `name` or `qualifier.name`. */
export interface Variable {
  readonly number?: number;
  readonly qualifier?: string;
  readonly name: string | undefined;
  readonly term: Term;
  readonly isArray: boolean;
}

export interface TermSource {
  /**
   * True for a client's statement, which is analyzed with each constant replaced by its ordinal number. False for a
   * routine's body, which keeps its real constants.
   */
  readonly isShape: boolean;
  readonly variables: readonly Variable[];
  readonly budget: Budget;
  readonly kindOf: (typeName: string) => ValueKind | undefined;
  readonly isRoutine: (name: string) => boolean;
}

/** Returns the symbolic value of an expression or, with `isArray`, of the elements of an array expression. */
export function termOf(expression: Node | undefined, source: TermSource, isArray = false): Term {
  source.budget.spend(1);
  const { name: type, node } = tagged(expression);
  switch (type) {
    case 'A_Const':
      return constantOf(node, source.isShape, isArray);
    case 'ParamRef':
      if (source.isShape) return { type: 'parameter', number: node.number ?? 0, isArray };
      return variableOf(source, isArray, ({ number }) => number === (node.number ?? 0));
    case 'ColumnRef': {
      const names = stringsOf(node.fields);
      if (names.length > 2 || names.includes('')) return UNKNOWN;
      return variableOf(source, isArray, ({ qualifier, name }) => name === names.at(-1) && qualifier === names.at(-2));
    }
    case 'CoalesceExpr': {
      // Only variables count, as in COALESCE(NEW.id, OLD.id). The type of a constant depends on the other arguments.
      const terms = (node.args ?? []).map((arg) => (unwrap(arg, 'ColumnRef') ? termOf(arg, source, isArray) : UNKNOWN));
      const possible = terms.filter((term) => term.type !== 'null');
      if (possible.length === 0) return NULL;
      return possible.includes(UNKNOWN) ? UNKNOWN : oneOf(possible);
    }
    case 'SetToDefault':
      return DEFAULT;
    case 'A_ArrayExpr':
      return isArray ? oneOf((node.elements ?? []).map((element) => termOf(element, source))) : UNKNOWN;
    case 'FuncCall': {
      const newCase = caseOf(node, source);
      if (newCase !== undefined && !isArray) {
        const text = cast(termOf(node.args?.[0], source), 'text');
        if (hasAlternatives(text) || text.type === 'fresh') return UNKNOWN;
        return mapSupplied(text, (one) => converted(one, { kind: 'text', case: newCase }));
      }
      const name = stringOf(node.funcname?.at(-1));
      return FRESH_FUNCTIONS.test(name) && !source.isRoutine(name) ? FRESH : UNKNOWN;
    }
    case 'TypeCast': {
      const { names, typmods, arrayBounds } = node.typeName ?? {};
      const isPlain = typmods === undefined && (arrayBounds !== undefined) === isArray;
      const kind = isPlain ? source.kindOf(stringOf(names?.at(-1))) : undefined;
      const term = termOf(node.arg, source, isArray);
      if (term.type === 'one of') source.budget.spend(term.terms.length);
      return cast(term, kind);
    }
    default:
      return UNKNOWN;
  }
}

function variableOf({ variables, budget }: TermSource, isArray: boolean, matches: (one: Variable) => boolean): Term {
  const term = variables.find((one) => one.isArray === isArray && matches(one))?.term ?? UNKNOWN;
  budget.spend(variables.length);
  // Recursive calls can multiply the size of a term.
  if (term.type === 'one of') budget.spendOn(JSON.stringify(term));
  return term;
}

/** Returns the function's name if a call is of the built-in lower() or upper(). */
export function caseOf({ funcname, args }: FuncCall, source: TermSource): Conversion['case'] {
  const [name, schema = 'pg_catalog'] = stringsOf(funcname).reverse();
  if (name !== 'lower' && name !== 'upper') return undefined;
  return schema === 'pg_catalog' && args?.length === 1 && !source.isRoutine(name) ? name : undefined;
}

function constantOf({ isnull, boolval, ival, fval, sval }: A_Const, isShape: boolean, isArray: boolean): Term {
  if (isnull) return NULL;
  if (boolval !== undefined) return { type: 'constant', kind: 'boolean', text: String(boolval.boolval ?? false) };
  if (fval !== undefined && !isShape) return { type: 'constant', text: fval.fval ?? '', isNumber: true, isArray };
  if (ival === undefined && sval === undefined) return UNKNOWN;
  const isNumber = ival !== undefined;
  const value = ival ? String(ival.ival ?? 0) : (sval?.sval ?? '');
  if (isShape) return { type: 'literal', number: Number(value), isNumber, isArray };
  return /^[ -~]*$/.test(value) ? { type: 'constant', text: value, isNumber, isArray } : UNKNOWN;
}

/** The conversions whose result follows from the canonical spelling, and which are also valid in a comparison. */
const CONVERTIBLE: Partial<Record<ValueKind, readonly ValueKind[]>> = {
  integer: ['numeric'],
  numeric: ['integer'],
  text: ['char', 'caseless'],
};
/** Limits the growth of a term in a cycle of foreign keys or calls. */
const MAX_CONVERSIONS = 6;

export const isConvertible = (from: ValueKind, to: ValueKind): boolean =>
  from === to || CONVERTIBLE[from]?.includes(to) === true;

function mapSupplied(term: Term, change: (supplied: Supplied) => Term): Term {
  if (term.type === 'one of') return oneOf(term.terms.map((one) => mapSupplied(one, change)));
  return 'text' in term || 'number' in term ? change(term) : term;
}

function converted(term: Supplied, conversion: Conversion): Term {
  // A caseless value does not depend on an earlier lower() or upper().
  const earlier = (term.conversions ?? []).filter((one) => one.case === undefined || conversion.kind !== 'caseless');
  if (JSON.stringify(earlier.at(-1)) === JSON.stringify(conversion)) return term;
  return earlier.length < MAX_CONVERSIONS ? { ...term, conversions: [...earlier, conversion] } : UNKNOWN;
}

/** Casts a symbolic value. Most casts between kinds, such as text to integer, give UNKNOWN. */
export function cast(term: Term, kind: ValueKind | undefined): Term {
  if (kind === undefined) return term.type === 'null' ? term : UNKNOWN;
  return mapSupplied(term, (one) => {
    const from = one.conversions?.at(-1)?.kind ?? one.kind;
    if (from === undefined)
      return one.isNumber === true && !isConvertible('numeric', kind) ? UNKNOWN : { ...one, kind };
    if (from === kind) return one;
    return isConvertible(from, kind) ? converted(one, { kind }) : UNKNOWN;
  });
}

/** Returns the value that a column with a type modifier stores. A comparison with the column does not round. */
export const roundedTo = (term: Term, kind: ValueKind, scale: number): Term =>
  mapSupplied(cast(term, kind), (one) => converted(one, { kind, scale }));
