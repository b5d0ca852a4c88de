// Detects releasing routines: routines that take a session-level advisory lock and also release it. This file handles
// the temporary and uncommitted routines, which the analysis of the catalogs cannot see.

import { classifyLocks, NOTHING_HIDDEN, RELEASED, releasesWhatItTakes, wordsOf } from './advisory.ts';
import type { Charset } from '../text/grammar.ts';
import { parse, parseBytes } from '../text/parser.ts';
import { skipComment, skipDollar, skipEscapeString, skipString } from '../lexer.ts';
import { bodyIn, fieldsOf, stringOf, stringsOf, type StatementNode } from '../text/tree.ts';

const namesAny = (source: string, names: ReadonlySet<string>): boolean =>
  names.size > 0 && [...wordsOf(source)].some((word) => names.has(word));

const releases = (source: string, known: ReadonlySet<string>): boolean =>
  releasesWhatItTakes(source) || namesAny(source, known);

/**
 * If `sql` creates a routine that both takes and releases an advisory lock, returns the routine's name. `known` lists
 * the existing routines of that kind. The name is also returned if the new routine calls one of them.
 */
export function releasingRoutine(sql: string, known: ReadonlySet<string>): string | undefined {
  const only = releases(sql, known) ? parse(sql)?.at(0) : undefined;
  if (only?.name !== 'CreateFunctionStmt' || !releases(bodyIn(only.node).body ?? sql, known)) return undefined;
  return stringsOf(only.node.funcname).at(-1);
}

/**
 * Whether a statement defines a temporary routine that both takes and releases a session-level advisory lock. The proxy
 * cannot make such a lock cluster-wide. Returns false for a procedure that contains COMMIT.
 */
export function isTemporaryReleasing(statement: StatementNode, sql: string, known: ReadonlySet<string>): boolean {
  if (stringOf(fieldsOf(statement).funcname?.at(0)) !== 'pg_temp') return false;
  if (statement.name !== 'CreateFunctionStmt') return releases(sql, known);
  const { body = sql } = bodyIn(statement.node);
  return !(statement.node.is_procedure && /\bcommit\b/i.test(body)) && releases(body, known);
}

/** Whether any statement of the text calls a routine in `names`. */
export function callsReleasing(sql: Buffer, charset: Charset, names: ReadonlySet<string>): boolean {
  if (!namesAny(sql.toString(charset), names)) return false;
  const hidden = { ...NOTHING_HIDDEN, functions: names, releasing: names };
  const kinds = (parseBytes(sql, charset) ?? []).map((statement) => classifyLocks(statement, sql, charset, hidden));
  return kinds.some((kind) => kind === RELEASED || (kind?.type === 'locking' && kind.releases === true));
}

const LETTER = String.raw`[\w$\x80-\xff]`;
/**
 * Matches the tokens that matter in a search for function calls:
 *
 * - the start of a string or comment;
 * - `INTO t` and `COPY t`, whose column list would look like a call;
 * - a quoted name, or a name before a parenthesis.
 *
 * Numbers and other words do not match, so that a long list of values takes little time.
 */
const TOKEN =
  String.raw`'|--.*|/\*|"([^"]*)"\s*(\()?|` +
  String.raw`(?<!${LETTER})(?:e'|\$|(?:into|copy)\s+[\w."]+|(${LETTER}+)\s*\()`;
const ONLY_PLANS = /^\s*explain\b(?![^]*\banaly[sz]e\b)/i;
const DO_BLOCK = /\bdo\s*(?:language\b|\$|--|\/\*)/i;

/**
 * Returns the offset after the string or block comment that `token` opens, or -1 if its end is not found. Returns `at`
 * if there is nothing to skip. In a text with a DO block (`hasBlock`), dollar-quoted strings are not skipped.
 */
function endOfText(sql: Buffer, hasBlock: boolean, token: string, at: number): number {
  if (token === "'") return skipString(sql, at, sql.length);
  if (/^e'$/i.test(token)) return skipEscapeString(sql, at + 1, sql.length);
  if (token === '/*') return skipComment(sql, at, sql.length);
  return token === '$' && !hasBlock ? skipDollar(sql, at, sql.length) : at;
}

/** Yields the names that a statement or DO block seems to call. Non-ASCII names are skipped unless `isUtf8`. */
export function* calledNames(sql: Buffer, isUtf8: boolean): Iterable<string> {
  const source = sql.toString('latin1');
  if (ONLY_PLANS.test(source)) return;
  const hasBlock = DO_BLOCK.test(source);
  const tokens = new RegExp(TOKEN, 'gi');
  for (let match = tokens.exec(source); match !== null; match = tokens.exec(source)) {
    const end = endOfText(sql, hasBlock, match[0], match.index);
    // Stop at an unterminated comment or dollar quote. The server will reject such a text, so it calls nothing.
    if (end < 0 && !match[0].endsWith("'")) return;
    tokens.lastIndex = Math.max(tokens.lastIndex, end);
    const [, quoted, parenthesis, bare] = match as (string | undefined)[];
    const name = parenthesis === undefined ? bare?.replace(/[A-Z]+/g, (letters) => letters.toLowerCase()) : quoted;
    if (name !== undefined && (isUtf8 || !/[\x80-\xff]/.test(name))) yield Buffer.from(name, 'latin1').toString();
  }
}
