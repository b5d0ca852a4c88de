// Routines that take an advisory lock for the session and release it, and that side-effect analysis cannot see
// because they are temporary or not committed yet.

import { classifyLocks, NOTHING_HIDDEN, RELEASED, releasesWhatItTakes, wordsOf } from './advisory.ts';
import type { Charset } from './grammar.ts';
import { bodyIn } from './notify.ts';
import { child, flag, list, parse, parseBytes, text } from './parser.ts';
import type { Node, RawStatement } from './parser.ts';

const namesAny = (source: string, names: ReadonlySet<string>): boolean =>
  names.size > 0 && [...wordsOf(source)].some((word) => names.has(word));

const releases = (source: string, known: ReadonlySet<string>): boolean =>
  releasesWhatItTakes(source) || namesAny(source, known);

const nameParts = (node: Node): string[] => list(node, 'funcname').map((part) => text(child(part, 'String'), 'sval'));

/** The name of such a routine, if the statement defines one. `known`: the others, which it may call. */
export function releasingRoutine(sql: string, known: ReadonlySet<string>): string | undefined {
  const only = releases(sql, known) ? parse(sql)?.at(0) : undefined;
  if (only?.name !== 'CreateFunctionStmt' || !releases(bodyIn(only.node).body ?? sql, known)) return undefined;
  return nameParts(only.node).at(-1);
}

/** True if the statement defines a temporary one that no call could use. A procedure that commits may release locks. */
export function isTemporaryReleasing({ node }: RawStatement, sql: string, known: ReadonlySet<string>): boolean {
  const { body = sql } = bodyIn(node);
  if (nameParts(node).at(0) !== 'pg_temp' || (flag(node, 'is_procedure') && /\bcommit\b/i.test(body))) return false;
  return releases(body, known);
}

/** True if a statement of the text calls one of these routines. */
export function callsReleasing(sql: Buffer, charset: Charset, names: ReadonlySet<string>): boolean {
  if (!namesAny(sql.toString(charset), names)) return false;
  const hidden = { ...NOTHING_HIDDEN, functions: names, releasing: names };
  const kinds = (parseBytes(sql, charset) ?? []).map((statement) => classifyLocks(statement, sql, charset, hidden));
  return kinds.some((kind) => kind === RELEASED || (kind?.type === 'locking' && kind.releases === true));
}

/** A string, a comment, a table before its columns, or a name and the parenthesis that may follow it. */
const TOKEN = /'[^']*'|--.*|\/\*[^]*?(?:\*\/|$)|(?:into|copy)\s+[\w."]+|(?:"([^"]*)"|([\w$\x80-\xff]+))\s*(\()?/gi;
const ONLY_PLANS = /^\s*explain\b(?![^]*\banaly[sz]e\b)/i;

/** The names that a statement or DO block seems to call. In other encodings than UTF8, only those in ASCII. */
export function* calledNames(sql: Buffer, isUtf8: boolean): Iterable<string> {
  const source = sql.toString('latin1');
  if (ONLY_PLANS.test(source)) return;
  for (const match of source.matchAll(TOKEN)) {
    const [, quoted, bare = '', parenthesis] = match as (string | undefined)[];
    if (parenthesis === undefined) continue;
    const name = quoted ?? bare.replace(/[A-Z]+/g, (letters) => letters.toLowerCase());
    if (isUtf8 || !/[\x80-\xff]/.test(name)) yield Buffer.from(name, 'latin1').toString();
  }
}
