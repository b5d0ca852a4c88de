import type { A_Const, Node } from '@pgsql/types';
import { stringOf, tagged } from '../tree.ts';
import type { Budget } from './budget.ts';
import { FRESH_FUNCTIONS } from './schema.ts';
import type { ValueKind } from './schema.ts';

/** A constant or parameter of the statement. `kind` is present if its type is known, as from a cast. */
export type Supplied = { readonly kind?: ValueKind; readonly isArray?: boolean } & (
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

export interface TermSource {
  /**
   * True for a client's statement, which is analyzed with each constant replaced by its ordinal number. False for a
   * routine's body, which keeps its real constants. The values of a routine's parameters are unknown.
   */
  readonly isShape: boolean;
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
      return source.isShape ? { type: 'parameter', number: node.number ?? 0, isArray } : UNKNOWN;
    case 'SetToDefault':
      return DEFAULT;
    case 'A_ArrayExpr':
      return isArray ? oneOf((node.elements ?? []).map((element) => termOf(element, source))) : UNKNOWN;
    case 'FuncCall': {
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

function constantOf({ isnull, boolval, ival, sval }: A_Const, isShape: boolean, isArray: boolean): Term {
  if (isnull) return NULL;
  if (boolval !== undefined) return { type: 'constant', kind: 'boolean', text: String(boolval.boolval ?? false) };
  if (ival === undefined && sval === undefined) return UNKNOWN;
  const kind = ival ? 'integer' : undefined;
  const value = ival ? String(ival.ival ?? 0) : (sval?.sval ?? '');
  if (isShape) return { type: 'literal', number: Number(value), kind, isArray };
  return /^[ -~]*$/.test(value) ? { type: 'constant', text: value, kind, isArray } : UNKNOWN;
}

/** Casts a symbolic value. A cast between kinds, such as text to integer, may change the value, so it gives UNKNOWN. */
export function cast(term: Term, kind: ValueKind | undefined): Term {
  if (term.type === 'null') return term;
  if (kind === undefined) return UNKNOWN;
  if (term.type === 'one of') return oneOf(term.terms.map((one) => cast(one, kind)));
  if (!('text' in term || 'number' in term)) return term;
  return (term.kind ?? kind) === kind ? { ...term, kind } : UNKNOWN;
}
