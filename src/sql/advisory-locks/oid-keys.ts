// Follows OIDs through the variables and calls of routines, to find a lock key that is computed from one.
import type { FuncCall, Node, TypeCast } from '@pgsql/types';
import { GrammarFailure, LexicalError } from '../text/grammar.ts';
import { parse, scan } from '../text/parser.ts';
import { findWord, splitBody } from '../text/plpgsql.ts';
import { descendants, stringOf, stringsOf, tagged, unwrap, unwrapAll } from '../text/tree.ts';

export interface RoutineSource {
  readonly name: string;
  readonly source: string;
  /** The name and the type of each input parameter. The name may be empty. */
  readonly parameters: readonly (readonly [string, string])[];
}

/** A `number` is an OID or is computed from one. A `reference` has a type such as regclass, whose text is a name. */
type OidValue = 'number' | 'reference' | undefined;

const LOCK_FUNCTION = /^pg_(?:try_)?advisory_(?:xact_)?lock(?:_shared)?$/;
const REFERENCE_TYPE = /^reg(?:class|proc|procedure|oper|operator|type|role|namespace|collation)$/;
const NUMBER_TYPE = /^(?:oid|int[48]?|integer|bigint)$/;
/** The built-in functions whose result differs if a number among their arguments does. */
const COMPUTING_FUNCTION = new RegExp(
  '^(?:hash\\w+|md5|sha\\d+|crc32c?|digest|abs|mod|int[48]|text|oid|to_hex|concat(?:_ws)?|format|left|right|' +
    'substr(?:ing)?|[lr]pad|lower|upper|replace|encode|decode|convert_to|array_to_string)$',
);
const COMPUTING_OPERATOR = /^(?:[-+*/%#&|]|\|\||<<|>>)$/;
const QUERY_WORDS = ['select', 'with', 'insert', 'update', 'delete', 'call'];
const MAX_DEPTH = 4;

/** Whether one of the routines certainly computes the key of an advisory lock from an OID, or has another do so. */
export function computesKeyFromOid(routines: readonly RoutineSource[]): boolean {
  try {
    return routines.some((routine) => new OidFlow(routines, 0).reachesLock(routine, []));
  } catch (error) {
    // Such a body cannot run, or is nested too deeply to be examined.
    if (error instanceof LexicalError || error instanceof GrammarFailure || error instanceof RangeError) return false;
    throw error;
  }
}

function converted(value: OidValue, type: string): OidValue {
  if (REFERENCE_TYPE.test(type)) return 'reference';
  return value === 'reference' && !NUMBER_TYPE.test(type) ? undefined : value && 'number';
}

const typeOf = ({ typeName }: TypeCast): string => stringOf(typeName?.names?.at(-1));
const nameOf = ({ funcname }: FuncCall): string => stringOf(funcname?.at(-1));

/** One pass through a routine's body, in the order of its text. */
class OidFlow {
  readonly #routines: readonly RoutineSource[];
  readonly #depth: number;
  readonly #values = new Map<string, OidValue>([['tg_relid', 'number']]);
  readonly #types = new Map<string, string>();

  constructor(routines: readonly RoutineSource[], depth: number) {
    this.#routines = routines;
    this.#depth = depth;
  }

  reachesLock({ source, parameters }: RoutineSource, passed: readonly OidValue[]): boolean {
    for (const [at, [name, type]] of parameters.entries()) {
      const value = converted(type === 'oid' ? 'number' : passed.at(at), type);
      this.#values.set(name, value).set(`$${at + 1}`, value);
    }
    const words = scan(source).map(({ text }) => (/^\w+$/.test(text) ? text.toLowerCase() : text));
    return splitBody(words).some(({ type, from, to }) => {
      const part = words.slice(from, to);
      return type === 'declaration' || type === 'assignment'
        ? this.#assignment(part, type === 'declaration')
        : this.#statement(part);
    });
  }

  #assignment(words: readonly string[], isDeclaration: boolean): boolean {
    const at = findWord(words, [':=', '=', 'default']);
    if (isDeclaration) this.#types.set(words[0], words[words[1] === 'constant' ? 2 : 1]);
    const target = isDeclaration ? words[0] : words.slice(0, at).join('');
    return this.#query(['select', ...words.slice(at + 1)], [target]);
  }

  #statement(words: readonly string[]): boolean {
    const begin = ['for', 'return'].includes(words[0]) ? findWord(words, QUERY_WORDS) : 0;
    const query = QUERY_WORDS.includes(words[begin]) ? words.slice(begin) : ['select', ...words.slice(1)];
    const into = query[0] === 'select' ? findWord(query, ['into']) : query.length;
    let end = into + (query[into + 1] === 'strict' ? 3 : 2);
    const first = end - 1;
    while (query[end] === ',' || query[end] === '.') end += 2;
    const targets = into === query.length ? [] : query.slice(first, end).join('').split(',');
    return this.#query([...query.slice(0, into), ...query.slice(end)], targets);
  }

  /** Returns whether the query passes an OID to a lock. Otherwise assigns its columns to the variables. */
  #query(words: readonly string[], targets: readonly string[]): boolean {
    const statement = parse(words.join(' '))?.at(0);
    if ([...descendants(statement?.node, 'FuncCall')].some((call) => this.#passesToLock(call))) return true;
    const columns = statement?.name === 'SelectStmt' ? unwrapAll(statement.node.targetList, 'ResTarget') : [];
    for (const [at, target] of targets.entries())
      this.#values.set(target, converted(this.#valueOf(columns.at(at)?.val), this.#types.get(target) ?? 'text'));
    return false;
  }

  #passesToLock(call: FuncCall): boolean {
    const values = (call.args ?? []).map((argument) => this.#valueOf(argument));
    if (values.every((value) => value === undefined)) return false;
    if (LOCK_FUNCTION.test(nameOf(call))) return true;
    const called = this.#depth < MAX_DEPTH ? this.#routines.filter(({ name }) => name === nameOf(call)) : [];
    return called.some((routine) => new OidFlow(this.#routines, this.#depth + 1).reachesLock(routine, values));
  }

  #valueOf(expression: Node | undefined): OidValue {
    const { name, node } = tagged(expression);
    switch (name) {
      case 'ColumnRef':
        return this.#valueOfName(stringsOf(node.fields).join('.'));
      case 'ParamRef':
        return this.#values.get(`$${node.number ?? 0}`);
      case 'TypeCast':
        return converted(this.#valueOf(node.arg), typeOf(node));
      case 'A_Expr':
        return COMPUTING_OPERATOR.test(stringOf(node.name?.at(-1)))
          ? this.#computed([node.lexpr, node.rexpr])
          : undefined;
      case 'CoalesceExpr':
        return this.#computed(node.args);
      case 'SubLink':
        return this.#valueOf(unwrap(unwrap(node.subselect, 'SelectStmt')?.targetList?.at(0), 'ResTarget')?.val);
      case 'FuncCall':
        if (REFERENCE_TYPE.test(nameOf(node).replace(/^to_/, ''))) return 'reference';
        if (/^(?:hash)?oid$/.test(nameOf(node))) return converted(this.#valueOf(node.args?.at(0)), 'oid');
        return COMPUTING_FUNCTION.test(nameOf(node)) ? this.#computed(node.args) : undefined;
      default:
        return undefined;
    }
  }

  /** A column `oid` of a trigger's row belongs to a user's table, and has the same value on all nodes. */
  #valueOfName(name: string): OidValue {
    if (this.#values.has(name)) return this.#values.get(name);
    return /(?:^|\.)tableoid$|^(?!new\.|old\.)(?:.*\.)?oid$/.test(name) ? 'number' : undefined;
  }

  #computed(operands: readonly (Node | undefined)[] = []): OidValue {
    return operands.some((operand) => this.#valueOf(operand) === 'number') ? 'number' : undefined;
  }
}
