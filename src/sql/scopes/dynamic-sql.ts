// Recognizes the EXECUTE statements of PL/pgSQL that only read (docs/internals/scopes.md).
import type { Node } from '@pgsql/types';
import { plainLiteral } from '../../runtime/sql-text.ts';
import { parse, tokens } from '../text/parser.ts';
import { findWord } from '../text/plpgsql.ts';
import { repeatedWords } from '../repeated-words.ts';
import { descendants, stringsOf, tagged, unwrap } from '../text/tree.ts';
import type { Budget } from './budget.ts';

/** The placeholder for an identifier that is known only at run time. It may name any object. */
export const ANY_NAME = 'pgmm_any_name';
/** The placeholder for a quoted constant. A DO block has no parameters, so the value counts as unknown. */
const ANY_VALUE = '$65535';

const QUOTING: ReadonlyMap<string, string> = new Map([
  ['quote_ident', ANY_NAME],
  ['quote_literal', ANY_VALUE],
  ['quote_nullable', ANY_VALUE],
]);
const WRITING_WORD = /^(?:insert|update|delete|merge|share|into)$/i;

/**
 * Replaces each EXECUTE that only reads with two statements: a SELECT of its expressions, and its query as a DO block
 * in language `sql`. The block keeps the routine's variables out of the query. Other statements are unchanged.
 * Throws GrammarFailure or RangeError.
 */
export function withDynamicReads(statements: readonly string[], budget: Budget): string[] {
  return statements.flatMap((statement) => {
    const match = /^(DECLARE c CURSOR FOR |)execute (.+)$/s.exec(statement);
    if (match === null || repeatedWords(Buffer.from(statement)) > 0) return statement;
    const [, cursor, operands] = match;
    const words = tokens(operands).map(({ text }) => text);
    const using = findWord(words, ['using']);
    const expressions = `SELECT ${words.map((word, at) => (at === using ? ',' : word)).join(' ')}`;
    const query = plainRead(expressions, budget);
    if (query === undefined) return statement;
    budget.spend(query.length);
    return [expressions, `DO LANGUAGE sql ${plainLiteral(cursor + query)}`];
  });
}

/** Returns the text that the first of a SELECT's expressions yields, if that text is always one query without locks. */
function plainRead(expressions: string, budget: Budget): string | undefined {
  // The meaning of a backslash depends on standard_conforming_strings.
  if (expressions.includes('\\')) return undefined;
  const select = parse(expressions)?.at(0);
  if (select?.name !== 'SelectStmt') return undefined;
  const text = textOf(unwrap(select.node.targetList?.at(0), 'ResTarget')?.val, budget);
  if (text === undefined || repeatedWords(Buffer.from(text)) > 0) return undefined;
  const parsed = parse(text);
  if (parsed?.length !== 1 || parsed[0].name !== 'SelectStmt') return undefined;
  const words = tokens(text).map((token) => token.text);
  // Inside a string, a comment or a longer word, the real value could change the structure of the query.
  const areSeparate = [ANY_NAME, ANY_VALUE].every(
    (placeholder) => words.filter((word) => word === placeholder).length === text.split(placeholder).length - 1,
  );
  const callsAny = [...descendants(parsed, 'FuncCall')].some(({ funcname }) => stringsOf(funcname).includes(ANY_NAME));
  return areSeparate && !callsAny && !words.some((word) => WRITING_WORD.test(word)) ? text : undefined;
}

/** Evaluates a string expression, with placeholders for its quoted parts. Undefined if any other part is unknown. */
function textOf(expression: Node | undefined, budget: Budget): string | undefined {
  const { name, node } = tagged(expression);
  if (name === 'A_Const') return node.sval?.sval;
  if (name === 'A_Expr' && node.kind === 'AEXPR_OP' && stringsOf(node.name).join() === '||')
    return joined([textOf(node.lexpr, budget), textOf(node.rexpr, budget)]);
  if (name !== 'FuncCall' || node.func_variadic) return undefined;
  const called = stringsOf(node.funcname)
    .join('.')
    .replace(/^pg_catalog\./, '');
  if (called !== 'format') return QUOTING.get(called);
  const values = (node.args ?? []).map((argument) => textOf(argument, budget));
  return formatted(values, budget);
}

const joined = (parts: readonly (string | undefined)[]): string | undefined =>
  parts.includes(undefined) ? undefined : parts.join('');

/** Evaluates format(). The first of `values` is the format string. */
function formatted(values: readonly (string | undefined)[], budget: Budget): string | undefined {
  let position = 0;
  const parts = values[0]?.split(/(%%|%(?:[1-9]\d*\$)?[sIL])/).map((part, at) => {
    if (at % 2 === 0) return part.includes('%') ? undefined : part;
    if (part === '%%') return '%';
    position = part.includes('$') ? parseInt(part.slice(1)) : position + 1;
    if (!part.endsWith('s')) return part.endsWith('I') ? ANY_NAME : ANY_VALUE;
    budget.spend(values[position]?.length ?? 0);
    return values[position];
  });
  return parts && joined(parts);
}
