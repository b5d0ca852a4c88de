import type { DoStmt, FuncCall, Node, SelectStmt, TypeCast } from '@pgsql/types';
import type { Charset, RawToken } from './grammar.ts';
import type { LockCall, LockStatement, StatementKind } from './kinds.ts';
import { unsupported } from './kinds.ts';
import { tokensOf } from './parser.ts';
import type { RawStatement } from './parser.ts';
import {
  contains,
  descendants,
  hasAnalyze,
  scalarsIn,
  stringOf,
  tagged,
  unwrap,
  unwrapAll,
  type StatementNode,
} from './tree.ts';

const SETTING_HINT =
  'If locks that are valid on only one node suffice, set advisory_locks to local in the configuration of the nodes.';

const refused = (reason: string, hint: string): ReturnType<typeof unsupported> =>
  unsupported(reason, `${hint} ${SETTING_HINT}`);

const PREPARED = refused(
  'PREPARE and cursors cannot take advisory locks in a coordinated database',
  'Call the function in a separate SELECT, such as SELECT pg_advisory_lock(1).',
);

/** What is gone when the statement ends, nobody can claim for it any more. */
export const RELEASED = refused(
  'a statement cannot take an advisory lock for the session and release it in a coordinated database',
  'Use pg_advisory_xact_lock(), or take and release the lock in separate statements.',
);

const BY_OID = refused(
  'the key of an advisory lock cannot be derived from an OID, which differs between nodes',
  "Use the object's name: pg_advisory_lock(hashtext('public.t')).",
);

const FUNCTION = /^pg_(try_)?advisory_(xact_)?(?:(unlock)(_all)?|lock)(_shared)?$/;

/** Every function that is looked for, by name. */
export const LOCK_FUNCTIONS: readonly string[] = [
  ...['', 'try_'].flatMap((how) =>
    ['', 'xact_'].flatMap((until) => ['', '_shared'].map((mode) => `pg_${how}advisory_${until}lock${mode}`)),
  ),
  ...['pg_advisory_unlock', 'pg_advisory_unlock_shared', 'pg_advisory_unlock_all'],
];

/** The same functions by oid, for the FunctionCall message (pg_proc.dat; built-in oids never change). */
export const LOCK_OIDS: ReadonlySet<number> = new Set([
  ...Array.from({ length: 13 }, (_, i) => 2880 + i),
  ...Array.from({ length: 8 }, (_, i) => 3089 + i),
]);

/** Functions that a key may be computed with: the same for the same arguments, whoever asks. */
const SAFE_FUNCTIONS: ReadonlySet<string> = new Set([
  ...['hashtext', 'hashtextextended', 'hashint4', 'hashint8', 'abs', 'mod', 'md5', 'length', 'ascii', 'lower', 'upper'],
  ...['concat', 'left', 'right', 'substring', 'substr', 'current_database', 'current_schema', 'bit_length'],
  ...[
    'crc32',
    'digest',
    'sha224',
    'sha256',
    'sha384',
    'sha512',
    'convert_to',
    'get_byte',
    'format',
    'replace',
    'trim',
    'btrim',
    'decode',
    'encode',
  ],
]);

/** What of a SELECT may stand beside its list. */
const PLAIN_FIELDS: ReadonlySet<string> = new Set<keyof SelectStmt>([
  'targetList',
  'fromClause',
  'limitOption',
  'limitCount',
  'op',
]);

const nameOf = (call: FuncCall | undefined): string => stringOf(call?.funcname?.at(-1));

/** What the catalog knows of functions and views that take advisory locks in their bodies. */
export interface HiddenLocks {
  readonly functions: ReadonlySet<string>;
  readonly relations: ReadonlySet<string>;
  /**
   * Of the functions, those that take one for the session and release it, and those whose keys may be made of object
   * ids.
   */
  readonly releasing: ReadonlySet<string>;
  readonly byOid: ReadonlySet<string>;
  /** Triggers, defaults, rules or the like call one of them, so that any statement may. */
  readonly fires: boolean;
}

const NONE: ReadonlySet<string> = new Set();
export const NOTHING_HIDDEN: HiddenLocks = {
  functions: NONE,
  relations: NONE,
  releasing: NONE,
  byOid: NONE,
  fires: false,
};

/**
 * What a statement has to do with advisory locks; undefined for nothing. `sql` is the whole text that the statement
 * stands in: locations in the tree count its bytes. What it takes is foreseen where that can be (`lock`), else found
 * afterwards (`locking`).
 */
export function classifyLocks(
  statement: RawStatement,
  sql: Buffer,
  charset: Charset,
  hidden: HiddenLocks,
): StatementKind | undefined {
  const { name, node } = statement;
  if (name === 'ExplainStmt' && !hasAnalyze(node)) return undefined;
  const used = new Set(name === 'DoStmt' ? wordsOf(textOfBlock(node)) : calledFunctions(statement, hidden));
  const hides = [...used].filter((one) => hidden.functions.has(one));
  const byOid = hides.some((one) => hidden.byOid.has(one));
  if (hides.some((one) => hidden.releasing.has(one)))
    return name === 'CallStmt' ? { type: 'locking', byOid, releases: true } : RELEASED;
  if (name === 'DoStmt') {
    const body = textOfBlock(node);
    if (releasesWhatItTakes(body)) return RELEASED;
    return mentionsLocks(body) || hides.length > 0
      ? { type: 'locking', byOid: byOid || mayNameByOid(body) }
      : undefined;
  }
  const calls = [...descendants(node, 'FuncCall')].filter((call) => FUNCTION.test(nameOf(call)));
  const isHidden =
    hides.length > 0 || [...descendants(node, 'RangeVar')].some(({ relname = '' }) => hidden.relations.has(relname));
  if (calls.length === 0 && !isHidden) return undefined;
  if (name === 'PrepareStmt' || name === 'DeclareCursorStmt') return PREPARED;
  if (calls.some(namesByOid)) return BY_OID;
  const known =
    name === 'SelectStmt' && !isHidden && isPlain(node)
      ? new LockReader(statement, sql, charset).read(node, calls)
      : undefined;
  if (known !== undefined) return known;
  if (releasesWhatItTakes(calls.map((call) => `${nameOf(call)}(`).join(' '))) return RELEASED;
  return { type: 'locking', byOid: byOid || mayNameByOid(sql.toString('latin1', statement.start, statement.end)) };
}

const textOfBlock = (node: DoStmt): string => scalarsIn(node).join(' ');

/** Whether a text, such as that of a function, names one of the functions. */
export const mentionsLocks = (source: string): boolean => /pg_(?:try_)?advisory_/i.test(source);

/** Whether a definition names one of those, or one of the `functions` that call them. */
export const reachesLocks = (source: string, functions: ReadonlySet<string>): boolean =>
  mentionsLocks(source) || (functions.size > 0 && [...wordsOf(source)].some((word) => functions.has(word)));

export const SESSION_LOCK = /pg_(?:try_)?advisory_lock/i;
export const UNLOCK = /pg_advisory_unlock/i;

/** Whether a text may take a lock for the session and let go of it again. */
export const releasesWhatItTakes = (source: string): boolean => SESSION_LOCK.test(source) && UNLOCK.test(source);

/** Whether a text may compute a key from an object id. */
export const mayNameByOid = (source: string): boolean => /\b(?:\w*oid|(?:to_)?reg[a-z]+|\w*relid)\b/i.test(source);

/** Everything in a text that could be an identifier, as written in quotes or folded. */
export function* wordsOf(body: string): Iterable<string> {
  for (const [word] of body.matchAll(/[\p{L}_][\p{L}\p{N}_$]*/gu)) {
    yield word;
    yield word.toLowerCase();
  }
}

function* calledFunctions({ name, node }: StatementNode, { functions }: HiddenLocks): Iterable<string> {
  if (functions.size === 0) return;
  if (name === 'CallStmt') yield nameOf(node.funccall);
  for (const call of descendants(node, 'FuncCall')) yield nameOf(call);
}

/** One row, made of nothing but its list, or of functions for locks in FROM. */
function isPlain(select: SelectStmt): boolean {
  if (Object.keys(select).some((key) => !PLAIN_FIELDS.has(key))) return false;
  if (select.op !== 'SETOP_NONE' || contains(select, 'SubLink')) return false;
  return (select.fromClause ?? []).every((from) => {
    const functions = unwrapAll(unwrap(from, 'RangeFunction')?.functions, 'List');
    return functions.length === 1 && FUNCTION.test(nameOf(unwrap(functions[0].items?.at(0), 'FuncCall')));
  });
}

/** Cuts the calls out of a statement's text. */
class LockReader {
  readonly #statement: RawStatement;
  /** The statement alone, to which the places of its words refer. */
  readonly #bytes: Buffer;
  readonly #charset: Charset;
  readonly #tokens: readonly RawToken[];
  readonly #parameters: number[] = [];

  constructor(statement: RawStatement, sql: Buffer, charset: Charset) {
    this.#statement = statement;
    this.#bytes = sql.subarray(statement.start, statement.end);
    this.#charset = charset;
    this.#tokens = tokensOf(this.#bytes, charset);
  }

  /** Undefined where a key is not to be known before the statement runs. */
  read(select: SelectStmt, nodes: readonly FuncCall[]): StatementKind | undefined {
    const inFrom = new Set(
      [...descendants(select, 'RangeFunction')].flatMap((from) => [...descendants(from, 'FuncCall')]),
    );
    const calls: LockCall[] = [];
    for (const node of nodes) {
      const call = this.#call(node);
      // The answer of a `try` can't be put in its place in FROM.
      if (call === undefined || (call.effect === 'try' && inFrom.has(node))) return undefined;
      calls.push(call);
    }
    calls.sort((a, b) => a.start - b.start);
    const isBare = unwrapAll(select.targetList, 'ResTarget').every(({ val }) => tagged(val).name === 'FuncCall');
    const onlyTakes = isBare && select.limitCount === undefined && calls.every(({ effect }) => effect === 'lock');
    return { type: 'lock', locks: { calls, parameters: this.#parameters, onlyTakes } };
  }

  #call(node: FuncCall): LockCall | undefined {
    const name = nameOf(node);
    const [, tries, xact, unlock, all, shared] = (FUNCTION.exec(name) ?? []) as (string | undefined)[];
    const nodes = node.args ?? [];
    const count = all !== undefined ? 0 : nodes.length;
    const isCall = nodes.length === count && (all !== undefined || count === 1 || count === 2);
    const hasModifier = node.func_variadic === true || node.over !== undefined || node.agg_filter !== undefined;
    if (!isCall || hasModifier || !nodes.every(isKnown)) return undefined;
    const range = this.#arguments((node.location ?? 0) - this.#statement.start);
    if (range?.args.length !== count) return undefined;
    return {
      effect: all !== undefined ? 'unlock all' : unlock !== undefined ? 'unlock' : tries !== undefined ? 'try' : 'lock',
      shared: shared !== undefined,
      transaction: xact !== undefined,
      name,
      key: range.args,

      start: this.#offset(range.start),
      end: this.#offset(range.end),
    };
  }

  /** From the function's name to the closing parenthesis, in bytes. */
  #arguments(location: number): { start: number; end: number; args: string[] } | undefined {
    const args: string[] = [];
    let depth = 0;
    let current = '';
    for (const { start, end, text: word } of this.#tokens.slice(
      this.#tokens.findIndex((one) => one.start === location),
    )) {
      if (word === ')' || word === ']') depth--;
      if (depth === 0 && word === ')') {
        if (current !== '') args.push(current);
        return { start: location, end, args };
      }
      if (depth === 1 && word === ',') {
        args.push(current);
        current = '';
      } else if (depth > 0) current = `${current} ${this.#renumbered(start, end)}`.trim();
      if (word === '(' || word === '[') depth++;
    }
    return undefined;
  }

  #renumbered(start: number, end: number): string {
    const word = this.#bytes.toString(this.#charset, start, end);
    const number = /^\$(\d+)$/.exec(word)?.[1];
    if (number === undefined) return word;
    const known = this.#parameters.indexOf(Number(number));
    return `$${known === -1 ? this.#parameters.push(Number(number)) : known + 1}`;
  }

  #offset(byte: number): number {
    return this.#bytes.toString(this.#charset, 0, byte).length;
  }
}

/**
 * Types whose values are OIDs: the same object has another one on each node, so two nodes would take two locks for it.
 */
const OID_TYPE = /^(?:oid|reg[a-z]+)$/;

/** Functions that give one. */
const OID_FUNCTION =
  /^(?:(?:to_)?reg(?:class|proc|procedure|oper|operator|type|role|namespace|collation)|oid|pg_typeof|pg_relation_filenode)$/;

function namesByOid(call: FuncCall): boolean {
  const casts = [...descendants(call, 'TypeCast')];
  // As text it is a name.
  const named = new Set(casts.filter((cast) => TEXT_TYPE.test(typeOf(cast))).map(({ arg }) => tagged(arg).node));
  if ([...descendants(call, 'FuncCall')].some((one) => OID_FUNCTION.test(nameOf(one)) && !named.has(one))) return true;
  if (casts.some((cast) => OID_TYPE.test(typeOf(cast)) && !named.has(cast))) return true;
  return [...descendants(call, 'ColumnRef')].some(({ fields }) => /^(?:table)?oid$/.test(stringOf(fields?.at(-1))));
}

const TEXT_TYPE = /^(?:text|varchar|bpchar)$/;

const typeOf = ({ typeName }: TypeCast): string => stringOf(typeName?.names?.at(-1));

/** An expression that is the same wherever and whenever it is computed, and reads no row. */
function isKnown(expression: Node | undefined): boolean {
  const { name, node } = tagged(expression);
  switch (name) {
    case undefined:
    case 'A_Const':
    case 'ParamRef':
      return true;
    case 'TypeCast':
      return isKnown(node.arg);
    case 'A_Expr':
      return isKnown(node.lexpr) && isKnown(node.rexpr);
    case 'CoalesceExpr':
      return (node.args ?? []).every(isKnown);
    case 'FuncCall':
      return SAFE_FUNCTIONS.has(nameOf(node)) && (node.args ?? []).every(isKnown);
    default:
      return false;
  }
}

/** Where the session leaves the numbers of calls that the cluster denies, as `,1,3,`. */
export const DENIED_SETTING = 'multimaster.denied_locks';

/**
 * The statement with each try_ function behind a question of the session's: a lock that another node holds is free in
 * this PostgreSQL. A sub-select, since that keeps the name of the column.
 */
export function withDenials(sql: string, { calls }: LockStatement): string {
  return replaceCalls(sql, calls, (call, number) =>
    call.effect === 'try'
      ? `CASE WHEN pg_catalog.strpos(pg_catalog.current_setting('${DENIED_SETTING}', true), ',${number},') > 0 THEN false ELSE ${sql.slice(call.start, call.end)} END`
      : undefined,
  );
}

/** The statement with `false` in the place of the calls of these numbers. */
export function withoutCalls(sql: string, { calls }: LockStatement, denied: ReadonlySet<number>): string {
  return replaceCalls(sql, calls, (_call, number) => (denied.has(number) ? 'false' : undefined));
}

function replaceCalls(
  sql: string,
  calls: readonly LockCall[],
  instead: (call: LockCall, number: number) => string | undefined,
): string {
  let result = '';
  let at = 0;
  calls.forEach((call, number) => {
    const value = instead(call, number);
    if (value === undefined) return;
    result += `${sql.slice(at, call.start)}(SELECT ${value} AS ${call.name})`;
    at = call.end;
  });
  return result + sql.slice(at);
}

/**
 * Asks PostgreSQL for the keys: per call one value or two, then idle_in_transaction_session_timeout as it is set, three
 * other timeouts in milliseconds, and the process id. The types of the keys are those that the functions take.
 */
export function keysSql({ calls }: LockStatement): string {
  const keys = calls.flatMap(({ key }) =>
    key.map((sql) => `(${sql})::pg_catalog.${key.length === 1 ? 'int8' : 'int4'}`),
  );
  const timeouts = ['lock_timeout', 'statement_timeout', 'deadlock_timeout'].map(
    (name) =>
      `pg_catalog.date_part('epoch', pg_catalog.current_setting('${name}')::pg_catalog.interval) OPERATOR(pg_catalog.*) 1000`,
  );
  const idle = `pg_catalog.current_setting('idle_in_transaction_session_timeout')`;
  return `SELECT ${[...keys, idle, ...timeouts, 'pg_catalog.pg_backend_pid()'].join(', ')}`;
}
