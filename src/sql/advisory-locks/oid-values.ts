// Decides whether the value of an expression comes from an OID.
import type { FuncCall, Node, TypeCast } from '@pgsql/types';
import { stringOf, stringsOf, tagged, unwrap, unwrapAll } from '../text/tree.ts';

/**
 * - `number`: an OID, or a value that is computed from one.
 * - `reference`: a value of a type such as regclass, whose text is a name.
 * - `possible`: a value that may be an OID, as after a branch or a call of an unknown function.
 */
export type OidValue = 'number' | 'reference' | 'possible' | undefined;

const REFERENCE_TYPE = /^reg(?:class|proc|procedure|oper|operator|type|role|namespace|collation)$/;
const NUMBER_TYPE = /^(?:oid|int[48]?|integer|bigint)$/;
/** The built-in functions whose result differs if a number among their arguments does. */
const COMPUTING_FUNCTION = new RegExp(
  '^(?:hash\\w+|md5|sha\\d+|crc32c?|digest|abs|mod|int[48]|text|oid|to_hex|concat(?:_ws)?|format|left|right|' +
    'substr(?:ing)?|[lr]pad|lower|upper|replace|encode|decode|convert_to|array_to_string|quote_\\w+)$',
);
const COMPUTING_OPERATOR = /^(?:[-+*/%#&|]|\|\||<<|>>)$/;
/** Stands for an unknown part of a dynamic command. The suffix is the part's `OidValue`. */
const PLACEHOLDER = 'multimaster_part_';
const MAX_TEXT = 16_384;

export const typeOf = ({ typeName }: TypeCast): string => stringOf(typeName?.names?.at(-1));
export const nameOf = (call: FuncCall | undefined): string => stringOf(call?.funcname?.at(-1));

/** Whether a cast gives the OID of a common system catalog, which is the same on every server. */
export function isFixedOid({ arg }: TypeCast): boolean {
  const inner = unwrap(arg, 'TypeCast');
  if (inner !== undefined) return isFixedOid(inner);
  return /^(?:pg_catalog\.)?pg_(?:class|proc|type|namespace)$/.test(unwrap(arg, 'A_Const')?.sval?.sval ?? '');
}

export function converted(value: OidValue, type: string): OidValue {
  if (REFERENCE_TYPE.test(type)) return 'reference';
  if (value === 'reference') return NUMBER_TYPE.test(type) ? 'number' : undefined;
  return value ?? (type === 'oid' ? 'possible' : undefined);
}

/** Returns what is known of a value that is one of several. */
export const oneOf = (values: readonly OidValue[]): OidValue =>
  values.every((value) => value === values[0]) ? values.at(0) : 'possible';

/** Returns the result of a computation. It does not depend on the OID of a reference, whose text it uses. */
const computed = (values: readonly OidValue[]): OidValue =>
  (['number', 'possible'] as const).find((value) => values.includes(value));

type ResultsOf = (call: FuncCall, values: readonly OidValue[]) => readonly OidValue[];

/** The variables and columns that the expressions of one routine can use. */
export class OidScope {
  readonly values = new Map<string, OidValue>([['tg_relid', 'number']]);
  /** The columns of the current query's FROM, with and without their relation's alias. */
  columns = new Map<string, OidValue>();
  /** The results of `textOf` for variables. */
  readonly texts = new Map<string, string>();
  readonly #oidColumns: ReadonlySet<string>;
  readonly #resultsOf: ResultsOf;

  /**
   * A column whose name is in `oidColumns` may be an OID, unless more is known. `resultsOf` returns a result for each
   * user-defined routine that a call can mean.
   */
  constructor(oidColumns: ReadonlySet<string>, resultsOf: ResultsOf) {
    this.#oidColumns = oidColumns;
    this.#resultsOf = resultsOf;
  }

  valueOf(expression: Node | undefined): OidValue {
    const { name, node } = tagged(expression);
    switch (name) {
      case 'ColumnRef':
        return this.#valueOfName(stringsOf(node.fields));
      case 'ParamRef':
        return this.values.get(`$${node.number ?? 0}`);
      case 'A_Const':
        return valueOfPlaceholders(node.sval?.sval ?? '');
      case 'TypeCast':
        return isFixedOid(node) ? undefined : converted(this.valueOf(node.arg), typeOf(node));
      case 'A_Expr':
        if (node.kind === 'AEXPR_NULLIF') return this.valueOf(node.lexpr);
        return COMPUTING_OPERATOR.test(stringOf(node.name?.at(-1)))
          ? computed(this.#valuesOf([node.lexpr, node.rexpr]))
          : undefined;
      case 'CoalesceExpr':
        return this.#valuesOf(node.args).find((value) => value !== undefined);
      case 'MinMaxExpr':
        return oneOf(this.#valuesOf(node.args));
      case 'A_ArrayExpr':
        return oneOf(this.#valuesOf(node.elements));
      case 'CaseExpr':
        return oneOf(this.#valuesOf([...unwrapAll(node.args, 'CaseWhen').map(({ result }) => result), node.defresult]));
      case 'A_Indirection':
      case 'NamedArgExpr':
        return this.valueOf(node.arg);
      case 'SubLink':
        if (node.subLinkType !== 'EXPR_SUBLINK' && node.subLinkType !== 'ARRAY_SUBLINK') return undefined;
        return this.valueOf(unwrap(unwrap(node.subselect, 'SelectStmt')?.targetList?.at(0), 'ResTarget')?.val);
      case 'FuncCall':
        return this.#valueOfCall(node);
      default:
        return undefined;
    }
  }

  /** Returns the text of a dynamic command, with a placeholder for each part that is not constant. */
  textOf(expression: Node | undefined): string {
    const { name, node } = tagged(expression);
    if (name === 'A_Const' && node.sval !== undefined) return node.sval.sval ?? '';
    if (name === 'A_Expr' && stringOf(node.name?.at(-1)) === '||')
      return this.textOf(node.lexpr) + this.textOf(node.rexpr);
    if (name === 'FuncCall' && ['concat', 'format'].includes(nameOf(node))) {
      const parts = (node.args ?? []).map((argument) => this.textOf(argument));
      return nameOf(node) === 'concat' ? parts.join('') : formatted(parts);
    }
    const known = name === 'ColumnRef' ? this.texts.get(stringsOf(node.fields).join('.')) : undefined;
    // A variable that is doubled again and again would have a text of exponential length.
    return known !== undefined && known.length < MAX_TEXT ? known : `${PLACEHOLDER}${this.valueOf(expression) ?? ''}`;
  }

  #valuesOf(expressions: readonly (Node | undefined)[] = []): OidValue[] {
    return expressions.map((expression) => this.valueOf(expression));
  }

  /** A column `oid` of a user's table, as in a trigger's row, has the same value on all nodes. */
  #valueOfName(fields: readonly string[]): OidValue {
    const [name, column] = [fields.join('.'), fields.at(-1) ?? ''];
    if (this.values.has(name)) return this.values.get(name);
    if (this.columns.get(name) !== undefined) return this.columns.get(name);
    if (column === 'tableoid') return 'number';
    if (column === 'oid') return this.#oidColumns.has(column) && !/^(?:new|old)\./.test(name) ? 'number' : undefined;
    return valueOfPlaceholders(name) ?? (this.#oidColumns.has(column) ? 'possible' : undefined);
  }

  #valueOfCall(call: FuncCall): OidValue {
    const name = nameOf(call);
    if (REFERENCE_TYPE.test(name.replace(/^to_/, ''))) return 'reference';
    const values = this.#valuesOf(call.args);
    if (/^(?:(?:hash)?oid|int[48])$/.test(name) && values[0] === 'reference') return 'number';
    const isComputing = COMPUTING_FUNCTION.test(name);
    if (isComputing && values.includes('number')) return 'number';
    const results = this.#resultsOf(call, values);
    if (results.length > 0) return oneOf(results);
    if (isComputing) return computed(values);
    return values.some((value) => value !== undefined) ? 'possible' : undefined;
  }
}

const valueOfPlaceholders = (text: string): OidValue =>
  (['number', 'possible'] as const).find((value) => text.includes(`${PLACEHOLDER}${value}`));

/** Imitates format(). */
function formatted([template = '', ...values]: readonly string[]): string {
  let next = 0;
  return template.replace(/%(?:(\d+)\$)?-?\d*([sIL%])/g, (_, position: string | undefined, type: string) => {
    if (type === '%') return type;
    next = position === undefined ? next + 1 : Number(position);
    const value = values.at(next - 1) ?? '';
    return type === 'L' ? `'${value.replaceAll("'", "''")}'` : value;
  });
}
