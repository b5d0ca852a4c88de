import type { DoStmt, FuncCall, Node, SelectStmt } from '@pgsql/types';
import type { Charset, RawToken } from '../text/grammar.ts';
import type { LockCall, LockStatement, StatementKind } from '../kinds.ts';
import { unsupported } from '../kinds.ts';
import { findOidKeys } from './oid-keys.ts';
import { isFixedOid, nameOf, typeOf } from './oid-values.ts';
import { tokensOf } from '../text/parser.ts';
import type { RawStatement } from '../text/parser.ts';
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
} from '../text/tree.ts';

const SETTING_HINT =
  'If locks that are valid on only one node suffice, set advisory_locks to local in the configuration of the nodes.';

const refused = (reason: string, hint: string): ReturnType<typeof unsupported> =>
  unsupported(reason, `${hint} ${SETTING_HINT}`);

const PREPARED = refused(
  'PREPARE and cursors cannot take advisory locks in a coordinated database',
  'Call the function in a separate SELECT, such as SELECT pg_advisory_lock(1).',
);

/**
 * The error for a session-level advisory lock that was released before the cluster could confirm it. Another node may
 * have held the lock at the same time.
 */
export const RELEASED = refused(
  'a statement cannot take an advisory lock for the session and release it in a coordinated database',
  'Use pg_advisory_xact_lock(), or take and release the lock in separate statements.',
);

export const BY_OID = refused(
  'the key of an advisory lock cannot be derived from an OID, which differs between nodes',
  "Use the object's name, as in pg_advisory_lock(hashtext('public.t')), or TG_TABLE_NAME in a trigger.",
);

const FUNCTION = /^pg_(try_)?advisory_(xact_)?(?:(unlock)(_all)?|lock)(_shared)?$/;

/** The names of all advisory lock functions. */
export const LOCK_FUNCTIONS: readonly string[] = [
  ...['', 'try_'].flatMap((how) =>
    ['', 'xact_'].flatMap((until) => ['', '_shared'].map((mode) => `pg_${how}advisory_${until}lock${mode}`)),
  ),
  ...['pg_advisory_unlock', 'pg_advisory_unlock_shared', 'pg_advisory_unlock_all'],
];

/** The OIDs of the advisory lock functions, for the FunctionCall message. They are fixed in pg_proc.dat. */
export const LOCK_OIDS: ReadonlySet<number> = new Set([
  ...Array.from({ length: 13 }, (_, i) => 2880 + i),
  ...Array.from({ length: 8 }, (_, i) => 3089 + i),
]);

/**
 * The functions that return the same result when called twice. If a lock's key calls only these, the proxy can evaluate
 * the key in a separate query before the client's statement runs.
 */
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

/** The parse tree fields of a simple SELECT. With any other clause, the proxy cannot predict its advisory locks. */
const PLAIN_FIELDS: ReadonlySet<string> = new Set<keyof SelectStmt>([
  'targetList',
  'fromClause',
  'limitOption',
  'limitCount',
  'op',
]);

/** The functions and views that take advisory locks internally, so that a statement's text does not show the locks. */
export interface HiddenLocks {
  readonly functions: ReadonlySet<string>;
  readonly relations: ReadonlySet<string>;
  /** Whether a trigger, default, rule or similar object calls a locking function, so that any statement may lock. */
  readonly fires: boolean;
}

const NONE: ReadonlySet<string> = new Set();
export const NOTHING_HIDDEN: HiddenLocks = { functions: NONE, relations: NONE, fires: false };

/**
 * Classifies a statement by its use of advisory locks. The result is:
 *
 * - `lock` if the proxy can compute the keys before the statement runs;
 * - `locking` if the proxy must find the locks afterwards;
 * - `unsupported` if the locks cannot be made cluster-wide;
 * - undefined if the statement uses no advisory locks.
 *
 * `sql` is the whole query string, because locations in the parse tree are byte offsets into that string.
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
  const hides = [...used].some((one) => hidden.functions.has(one));
  if (name === 'DoStmt') {
    if (!mentionsLocks(textOfBlock(node))) return hides ? LOCKING : undefined;
    return findOidKeys(sql.toString(charset, statement.start, statement.end)).isCertain ? BY_OID : LOCKING;
  }
  const calls = [...descendants(node, 'FuncCall')].filter((call) => FUNCTION.test(nameOf(call)));
  const isHidden =
    hides || [...descendants(node, 'RangeVar')].some(({ relname = '' }) => hidden.relations.has(relname));
  if (calls.length === 0 && !isHidden) return undefined;
  if (name === 'PrepareStmt' || name === 'DeclareCursorStmt') return PREPARED;
  if (calls.some(derivesKeyFromOid)) return BY_OID;
  const known =
    name === 'SelectStmt' && !isHidden && isPlain(node)
      ? new LockReader(statement, sql, charset).read(node, calls)
      : undefined;
  return known ?? LOCKING;
}

const LOCKING: StatementKind = { type: 'locking' };

const textOfBlock = (node: DoStmt): string => scalarsIn(node).join(' ');

/** Whether source code mentions an advisory lock function. */
export const mentionsLocks = (source: string): boolean => /pg_(?:try_)?advisory_/i.test(source);

/** Whether source code mentions an advisory lock function, or any of the `functions` that lock indirectly. */
export const mayCallLockFunction = (source: string, functions: ReadonlySet<string>): boolean =>
  mentionsLocks(source) || (functions.size > 0 && [...wordsOf(source)].some((word) => functions.has(word)));

/** Yields every possible identifier in a text, both as written and in lower case. */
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

/** Whether a SELECT evaluates its select list at most once: its FROM has nothing but advisory lock functions. */
function isPlain(select: SelectStmt): boolean {
  if (Object.keys(select).some((key) => !PLAIN_FIELDS.has(key))) return false;
  if (select.op !== 'SETOP_NONE' || contains(select, 'SubLink')) return false;
  return (select.fromClause ?? []).every((from) => {
    const functions = unwrapAll(unwrap(from, 'RangeFunction')?.functions, 'List');
    return functions.length === 1 && FUNCTION.test(nameOf(unwrap(functions[0].items?.at(0), 'FuncCall')));
  });
}

/** Extracts the advisory lock calls and their key expressions from the text of a SELECT. */
class LockReader {
  readonly #statement: RawStatement;
  /** The text of this statement alone. Token offsets are relative to this buffer. */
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

  /** Classifies the SELECT as `lock`. Returns undefined if a key cannot be computed before the statement runs. */
  read(select: SelectStmt, nodes: readonly FuncCall[]): StatementKind | undefined {
    const inFrom = new Set(
      [...descendants(select, 'RangeFunction')].flatMap((from) => [...descendants(from, 'FuncCall')]),
    );
    const calls: LockCall[] = [];
    for (const node of nodes) {
      const call = this.#call(node);
      // A pg_try_ call is later wrapped in a scalar subquery, so that it can return false if the cluster denies the
      // lock. A call in FROM cannot be wrapped that way.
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
    if (!isCall || hasModifier || !nodes.every(isPrecomputable)) return undefined;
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

  /** Returns the argument texts of the call at `location`, and its byte range up to the closing parenthesis. */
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
 * The types whose values are OIDs. An object has a different OID on each node, so two nodes would take different locks
 * for the same object.
 */
const OID_TYPE = /^(?:oid|reg[a-z]+)$/;

/** The functions that return an OID. */
const OID_FUNCTION =
  /^((to_)?reg(class|proc|procedure|oper|operator|type|role|namespace|collation)|oid|pg_typeof|pg_relation_filenode)$/;

function derivesKeyFromOid(call: FuncCall): boolean {
  const casts = [...descendants(call, 'TypeCast')];
  // Allow expressions such as `x::regclass::text`. They give the object's name, which is the same on all nodes.
  const named = new Set(casts.filter((cast) => TEXT_TYPE.test(typeOf(cast))).map(({ arg }) => tagged(arg).node));
  if ([...descendants(call, 'FuncCall')].some((one) => OID_FUNCTION.test(nameOf(one)) && !named.has(one))) return true;
  if (casts.some((cast) => OID_TYPE.test(typeOf(cast)) && !named.has(cast) && !isFixedOid(cast))) return true;
  return [...descendants(call, 'ColumnRef')].some(({ fields }) => /^(?:table)?oid$/.test(stringOf(fields?.at(-1))));
}

const TEXT_TYPE = /^(?:text|varchar|bpchar)$/;

/**
 * Whether an expression can be evaluated in advance: it reads no row, and will give the same result when the statement
 * itself runs.
 */
function isPrecomputable(expression: Node | undefined): boolean {
  const { name, node } = tagged(expression);
  switch (name) {
    case undefined:
    case 'A_Const':
    case 'ParamRef':
      return true;
    case 'TypeCast':
      return isPrecomputable(node.arg);
    case 'A_Expr':
      return isPrecomputable(node.lexpr) && isPrecomputable(node.rexpr);
    case 'CoalesceExpr':
      return (node.args ?? []).every(isPrecomputable);
    case 'FuncCall':
      return SAFE_FUNCTIONS.has(nameOf(node)) && (node.args ?? []).every(isPrecomputable);
    default:
      return false;
  }
}

/** The setting that makes a backend report its advisory locks (catalog/sql/locks/lock-reports.sql). */
export const REPORT_LOCKS = 'multimaster.report_locks';

/** The setting that lists the pg_try_ calls whose locks the cluster denied, by index in the statement: `,1,3,`. */
export const DENIED_SETTING = 'multimaster.denied_locks';

/**
 * Wraps each pg_try_ call so that it returns false if the cluster denied its lock, as listed in `DENIED_SETTING`. The
 * original call would succeed, because the local server does not know the locks of other nodes. The wrapper is a
 * subquery, which preserves the column name.
 */
export function withDenials(sql: string, { calls }: LockStatement): string {
  return replaceCalls(sql, calls, (call, number) =>
    call.effect === 'try'
      ? `CASE WHEN pg_catalog.strpos(pg_catalog.current_setting('${DENIED_SETTING}', true), ',${number},') > 0 ` +
        `THEN false ELSE ${sql.slice(call.start, call.end)} END`
      : undefined,
  );
}

/** Replaces the denied advisory lock calls with `false`. `denied` contains indexes into `calls`. */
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
 * Returns a query that evaluates the keys of a statement's advisory locks. Its columns are:
 *
 * - the key of each call, as one bigint or two integers;
 * - idle_in_transaction_session_timeout, lock_timeout, statement_timeout and deadlock_timeout, with their units;
 * - the backend's process ID.
 */
export function keysSql({ calls }: LockStatement): string {
  const keys = calls.flatMap(({ key }) =>
    key.map((sql) => `(${sql})::pg_catalog.${key.length === 1 ? 'int8' : 'int4'}`),
  );
  const timeouts = ['idle_in_transaction_session', 'lock', 'statement', 'deadlock'].map(
    (name) => `pg_catalog.current_setting('${name}_timeout')`,
  );
  return `SELECT ${[...keys, ...timeouts, 'pg_catalog.pg_backend_pid()'].join(', ')}`;
}
