import { plainLiteral } from '../runtime/sql-text.ts';
import { GrammarFailure } from './grammar.ts';
import type { StatementKind } from './kinds.ts';
import { child, descendants, flag, list, parse, scan, text } from './parser.ts';
import type { Node, RawStatement, Token } from './parser.ts';

/** A statement of PL/pgSQL begins behind one of these. */
export const BEFORE_STATEMENT: ReadonlySet<string> = new Set([';', 'begin', 'then', 'else', 'loop']);

const MAY_NOTIFY = /\bnotify\b/i;
const MAX_LENGTH = 256 * 1024;
/** How the text begins that EXECUTE makes a NOTIFY of. */
const BUILDS_NOTIFY = /^execute\s*(?:(?:format|concat)?\s*\(\s*)?(?:e?'|\$\w*\$)\s*notify\s/i;
/** Arguments of regexp_replace() for such a text. The channel stays an identifier, and the payload a literal. */
const BUILT_AS_CALL = [
  String.raw`^\s*notify\s+("(?:[^"]|"")+"|\w+)\s*(,\s*e?'(?:[^']|'')*')?[\s;]*$`,
  String.raw`SELECT pg_notify(json_object_keys(to_json(c.*)), concat(''\2)) FROM (SELECT 1 AS \1) c`,
  'i',
]
  .map(plainLiteral)
  .join(', ');

const callOf = (node: Node): string =>
  `pg_catalog.pg_notify(${['conditionname', 'payload'].map((key) => plainLiteral(text(node, key))).join(', ')})`;

const asBlock = (body: string, tag: string): StatementKind => ({
  ...{ type: 'write', certain: true, copyIn: false },
  instead: { sql: `DO ${plainLiteral(body)}`, tag },
});

/** Only pg_notify() reaches the other nodes, and lets its transaction be prepared: catalog/sql/notifications.ts. */
export const notify = (node: Node): StatementKind => asBlock(`BEGIN PERFORM ${callOf(node)}; END`, 'NOTIFY');

/** What runs in place of a DO block or a CREATE FUNCTION with NOTIFY in its body; undefined for any other statement. */
export function notifyingBody({ name, node }: RawStatement, written: () => string): StatementKind | undefined {
  if (name !== 'DoStmt' && name !== 'CreateFunctionStmt') return undefined;
  const { body = '', language } = bodyIn(node);
  const calling = withNotifyCalls(body, language);
  if (calling === body) return undefined;
  if (name === 'DoStmt') return language === 'plpgsql' ? asBlock(calling, 'DO') : undefined;
  const statement = written();
  const constant = scan(statement).find(
    (token, at, all) => token.tokenName === 'SCONST' && wordAt(all, at - 1) === 'as',
  );
  if (constant === undefined) return undefined;
  const creating = `${statement.slice(0, constant.start)} ${plainLiteral(calling)} ${statement.slice(constant.end)}`;
  const tag = flag(node, 'is_procedure') ? 'CREATE PROCEDURE' : 'CREATE FUNCTION';
  return asBlock(`BEGIN EXECUTE ${plainLiteral(creating)}; END`, tag);
}

/** Of DO or CREATE FUNCTION. */
export function bodyIn(node: Node): { readonly body: string | undefined; readonly language: string } {
  const options = [...list(node, 'args'), ...list(node, 'options')].map((option) => child(option, 'DefElem'));
  const [body, language = 'plpgsql'] = ['as', 'language'].map((name) => {
    const value = [...descendants(options.find((option) => text(option, 'defname') === name) ?? {}, 'String')].at(0);
    return value === undefined ? undefined : text(value, 'sval');
  });
  return { body, language };
}

/** A body that does the same on any PostgreSQL, with pg_notify() for each NOTIFY. */
export function withNotifyCalls(body: string, language: string): string {
  if (!['plpgsql', 'sql'].includes(language) || body.length > MAX_LENGTH || !MAY_NOTIFY.test(body)) return body;
  let [calling, copied] = ['', 0];
  for (const { start, end } of candidates(wordsOf(body), language)) {
    const call = asCall(body.slice(start, end), language);
    if (call === undefined) continue;
    calling += body.slice(copied, start) + call;
    copied = end;
  }
  return calling + body.slice(copied);
}

/** None where a quote does not end, which PostgreSQL has its own error for. */
function wordsOf(body: string): Token[] {
  try {
    return scan(body);
  } catch (error) {
    if (error instanceof GrammarFailure) return [];
    throw error;
  }
}

function asCall(statement: string, language: string): string | undefined {
  if (BUILDS_NOTIFY.test(statement)) {
    const hasClauses = scan(statement).some((token) => /^(?:using|into)$/i.test(token.text));
    return hasClauses
      ? undefined
      : `EXECUTE pg_catalog.regexp_replace(${statement.slice('execute'.length)}, ${BUILT_AS_CALL})`;
  }
  const parsed = parse(statement)?.at(0);
  if (parsed?.name !== 'NotifyStmt') return undefined;
  // Unlike PERFORM, IF leaves FOUND as it is.
  return language === 'sql' ? `SELECT ${callOf(parsed.node)}` : `IF ${callOf(parsed.node)} IS NULL THEN END IF`;
}

/** The statements that begin with NOTIFY or EXECUTE. `notify boolean;` among declarations is none, nor is a rule's action. */
function* candidates(words: readonly Token[], language: string): Iterable<{ start: number; end: number }> {
  let [depth, declares] = [0, false];
  let start: number | undefined;
  for (const [at, token] of words.entries()) {
    const [before, word] = [wordAt(words, at - 1), wordAt(words, at)];
    depth += Number(word === '(') - Number(word === ')');
    if (word === 'declare' && before !== '.') declares = language === 'plpgsql';
    if (word === 'begin' && [';', 'declare'].includes(before)) declares = false;
    if (depth === 0 && !declares && BEFORE_STATEMENT.has(before) && ['notify', 'execute'].includes(word))
      start = token.start;
    if (start === undefined || wordAt(words, at + 1) !== ';') continue;
    yield { start, end: token.end };
    start = undefined;
  }
}

/** Before the first word and behind the last, a statement ends. */
const wordAt = (words: readonly Token[], at: number): string =>
  at < 0 || at >= words.length ? ';' : words[at].text.toLowerCase();
