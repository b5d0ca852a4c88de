import type { NotifyStmt, RuleStmt } from '@pgsql/types';
import { plainLiteral } from '../../runtime/sql-text.ts';
import type { Rewrite, StatementKind } from '../kinds.ts';
import { parse, scan } from '../text/parser.ts';
import type { RawStatement, Token } from '../text/parser.ts';
import { perform } from '../perform.ts';
import { partsOfBody } from '../text/plpgsql.ts';
import { bodyIn, descendants } from '../text/tree.ts';

const MAY_NOTIFY = /\bnotify\b/i;
const MAY_HOLD_NOTIFY = ['notify', 'execute', 'do', 'create'];
/** Matches the start of a PL/pgSQL EXECUTE whose dynamic SQL is a NOTIFY. */
const BUILDS_NOTIFY = /^execute\s*(?:(?:format|concat)?\s*\(\s*)?(?:e?'|\$\w*\$)\s*notify\s/i;
/** Matches the start of a string that begins with NOTIFY, and may reach EXECUTE through a variable. */
const QUOTED_NOTIFY = /(?:'|\$\w*\$)\s*notify\s+(?:['$%"]|\w+\s*[',;$%])/i;
/** Matches the start of an EXECUTE whose dynamic SQL begins with a constant, or that is already rewritten. */
const BUILDS_FROM_CONSTANT =
  /^execute\s*(?:(?:(?:format|concat)?\s*\(\s*)?(?:e?'|\$\w*\$)|pg_catalog\.regexp_replace\()/i;
/**
 * The arguments of regexp_replace() that turn a dynamic NOTIFY into a call of pg_notify() at run time. The channel is
 * inserted as a column alias, so PostgreSQL still parses it as an identifier. The payload remains a string literal.
 */
const BUILT_AS_CALL = [
  String.raw`^\s*notify\s+("(?:[^"]|"")+"|\w+)\s*(,\s*e?'(?:[^']|'')*')?[\s;]*$`,
  String.raw`SELECT pg_notify(json_object_keys(to_json(c.*)), concat(''\2)) FROM (SELECT 1 AS \1) c`,
  'i',
]
  .map(plainLiteral)
  .join(', ');

const callOf = ({ conditionname = '', payload = '' }: NotifyStmt, name = 'pg_catalog.pg_notify'): string =>
  `${name}(${plainLiteral(conditionname)}, ${plainLiteral(payload)})`;

/**
 * Rewrites NOTIFY as a call that reaches all nodes (catalog/sql/notifications/notify.sql). A real NOTIFY would stay
 * on this node and prevent PREPARE TRANSACTION.
 */
export const notify = (node: NotifyStmt): StatementKind => ({
  type: 'write',
  certain: true,
  copyIn: false,
  instead: { sql: perform(callOf(node, 'multimaster.notify')), tag: 'NOTIFY' },
});

/** Rewrites each NOTIFY inside DO, CREATE FUNCTION or CREATE RULE. Returns undefined if nothing is rewritten. */
export function withoutNotify({ name, node }: RawStatement, written: () => string): Rewrite | undefined {
  if (name === 'RuleStmt') return ruleWithoutNotify(node, written());
  if (name !== 'DoStmt' && name !== 'CreateFunctionStmt') return undefined;
  const { body = '', language } = bodyIn(node);
  const calling = withNotifyCalls(body, language);
  if (calling === body) return undefined;
  if (name === 'DoStmt') return language === 'plpgsql' ? { sql: `DO ${plainLiteral(calling)}`, tag: 'DO' } : undefined;
  const statement = written();
  const constant = scan(statement).find(
    (token, at, all) => token.tokenName === 'SCONST' && wordAt(all, at - 1) === 'as',
  );
  if (constant === undefined) return undefined;
  return {
    sql: `${statement.slice(0, constant.start)} ${plainLiteral(calling)} ${statement.slice(constant.end)}`,
    tag: node.is_procedure ? 'CREATE PROCEDURE' : 'CREATE FUNCTION',
  };
}

/**
 * The column name of the query that replaces NOTIFY in a rule. The session recognizes the query's empty result by this
 * name, and hides it from the client.
 */
export const RULE_COLUMN = 'pgmm: in the place of NOTIFY';

/**
 * Returns the rule action that replaces NOTIFY. Like NOTIFY in a rule, its subquery runs once per statement, not per
 * row. The subquery is never NULL, so the action returns no rows.
 */
const asAction = (node: NotifyStmt): string => `SELECT 1 AS "${RULE_COLUMN}" WHERE (SELECT ${callOf(node)}) IS NULL`;

const NO_ACTION = `SELECT 1 AS "${RULE_COLUMN}" WHERE false`;

function ruleWithoutNotify(node: RuleStmt, statement: string): Rewrite | undefined {
  // PostgreSQL refuses NOTIFY in conditional and ON SELECT rules. A rewrite would hide that error.
  if (!MAY_NOTIFY.test(statement) || node.whereClause !== undefined || node.event === 'CMD_SELECT') return undefined;
  const words = scan(statement);
  const sql = replaced(statement, notifyActions(words), (action) => {
    const parsed = parse(action)?.at(0);
    if (parsed?.name !== 'NotifyStmt') return undefined;
    if (!node.instead || node.actions?.length !== 1) return asAction(parsed.node);
    // PostgreSQL raises an error if INSTEAD NOTIFY applies inside WITH or COPY. It does so too for a rule with two
    // actions, but not for a single SELECT.
    const actions = `${asAction(parsed.node)}; ${NO_ACTION}`;
    return wordAt(words, actionsAt(words)) === '(' ? actions : `(${actions})`;
  });
  return sql === statement ? undefined : { sql, tag: 'CREATE RULE' };
}

/** Returns the position of a rule's only action, or of the parenthesis before its actions. */
function actionsAt(words: readonly Token[]): number {
  const next = words.findIndex((_, at) => wordAt(words, at) === 'do' && wordAt(words, at - 1) !== '.') + 1;
  return ['also', 'instead'].includes(wordAt(words, next)) ? next + 1 : next;
}

function* notifyActions(words: readonly Token[]): Iterable<Place> {
  let first = actionsAt(words);
  if (wordAt(words, first) === '(') first++;
  for (let at = first; at < words.length; at++) {
    if (wordAt(words, at) !== 'notify' || (at > first && wordAt(words, at - 1) !== ';')) continue;
    const { start } = words[at];
    while (![';', ')'].includes(wordAt(words, at + 1))) at++;
    yield { start, end: words[at].end };
  }
}

interface Place {
  readonly start: number;
  readonly end: number;
}

function replaced(source: string, places: Iterable<Place>, change: (part: string) => string | undefined): string {
  let [result, copied] = ['', 0];
  for (const { start, end } of places) {
    const part = source.slice(start, end);
    result += source.slice(copied, start) + (change(part) ?? part);
    copied = end;
  }
  return result + source.slice(copied);
}

/** Replaces each NOTIFY in a routine's body with pg_notify(). The result also works on a server without the proxy. */
export function withNotifyCalls(body: string, language: string): string {
  if (!['plpgsql', 'sql'].includes(language) || !MAY_NOTIFY.test(body)) return body;
  const candidates = partsOfBody(body).filter(
    ({ type, firstWord }) => type === 'statement' && MAY_HOLD_NOTIFY.includes(firstWord),
  );
  const mayBeInVariable = language === 'plpgsql' && QUOTED_NOTIFY.test(body);
  return replaced(body, candidates, (statement) =>
    mayBeInVariable && /^execute\b/i.test(statement) && !BUILDS_FROM_CONSTANT.test(statement)
      ? executeAsCall(statement)
      : asCall(statement, language),
  );
}

/** Rewrites a PL/pgSQL EXECUTE so that it runs a NOTIFY as pg_notify(), and any other statement unchanged. */
function executeAsCall(statement: string): string | undefined {
  if (scan(statement).some((token) => /^(?:using|into)$/i.test(token.text))) return undefined;
  return `EXECUTE pg_catalog.regexp_replace(${statement.slice('execute'.length)}, ${BUILT_AS_CALL})`;
}

function asCall(statement: string, language: string): string | undefined {
  if (!MAY_NOTIFY.test(statement)) return undefined;
  if (BUILDS_NOTIFY.test(statement)) return executeAsCall(statement);
  if (language === 'plpgsql' && /^execute\b/i.test(statement)) return executeWithoutNotify(statement);
  const parsed = parse(statement)?.at(0);
  if (parsed === undefined) return undefined;
  if (parsed.name !== 'NotifyStmt') return withoutNotify(parsed, () => statement)?.sql;
  // In PL/pgSQL, call the function in an empty IF. PERFORM would change the variable FOUND.
  return language === 'sql' ? `SELECT ${callOf(parsed.node)}` : `IF ${callOf(parsed.node)} IS NULL THEN END IF`;
}

/** Rewrites a PL/pgSQL EXECUTE of a constant, such as one that creates a function. */
function executeWithoutNotify(statement: string): string | undefined {
  const query = parse(`SELECT ${statement.slice('execute'.length)}`);
  const isConstant = scan(statement).filter(({ tokenName }) => !tokenName.endsWith('COMMENT')).length === 2;
  const text = isConstant && query !== undefined ? [...descendants(query, 'A_Const')].at(0)?.sval?.sval : undefined;
  if (text === undefined) return undefined;
  const calling = withNotifyCalls(text, 'sql');
  return calling === text ? undefined : `EXECUTE ${plainLiteral(calling)}`;
}

/** Returns a token in lower case. Positions outside the text count as a semicolon. */
const wordAt = (words: readonly Token[], at: number): string =>
  at < 0 || at >= words.length ? ';' : words[at].text.toLowerCase();
