// Reduces a body in SQL or PL/pgSQL to the queries that it runs, and to the variables that receive their results.
import { parse, scan } from '../text/parser.ts';
import { findWord, splitBody } from '../text/plpgsql.ts';
import { bodyIn, type StatementNode } from '../text/tree.ts';

export interface Step {
  /** Undefined if the text is not valid. An expression of PL/pgSQL becomes a SELECT. */
  readonly query: StatementNode | undefined;
  /** Whether this is an EXECUTE. The columns of `query` are then the command and the values of USING. */
  readonly isDynamic?: boolean;
  readonly targets: readonly string[];
  /** The type of the target, if the step declares it. */
  readonly declares?: string;
}

/** The target that stands for the result of the routine. */
export const RESULT = '';

const QUERY_WORDS = ['select', 'with', 'values', 'insert', 'update', 'delete', 'merge', 'call', 'execute'];

export function stepsOf(source: string, language: string): Step[] {
  if (language === 'sql') return sqlSteps(source);
  const words = scan(source).map(({ text }) => (/^\w+$/.test(text) ? text.toLowerCase() : text));
  return splitBody(words).flatMap(({ type, from, to }) => {
    const part = words.slice(from, to);
    if (type === 'declaration') return declaration(part);
    if (type === 'assignment') return assignment(part);
    return type === 'statement' || type === 'control' ? statement(part) : [];
  });
}

function sqlSteps(source: string): Step[] {
  const text = source.replace(/^RETURN\b/, 'SELECT').replace(/^BEGIN ATOMIC\b(.*)\bEND$/s, '$1');
  return (parse(text) ?? []).flatMap((query, at, all) => {
    if (query.name !== 'DoStmt') return { query, targets: at === all.length - 1 ? [RESULT] : [] };
    const { body = '', language } = bodyIn(query.node);
    return language === 'plpgsql' ? stepsOf(body, language) : [];
  });
}

function declaration(words: readonly string[]): Step {
  const value = words.slice(findWord(words, [':=', '=', 'default', 'for', 'is']) + 1);
  return { ...step(value, [words[0]]), declares: words[words[1] === 'constant' ? 2 : 1] };
}

function assignment(words: readonly string[]): Step {
  const target = words.slice(0, findWord(words, [':=', '=', '[']));
  return step(words.slice(findWord(words, [':=', '=']) + 1), [target.join('')]);
}

function statement(words: readonly string[]): Step {
  const [first, second] = words;
  if (first === 'return') return step(words.slice(second === 'query' || second === 'next' ? 2 : 1), [RESULT]);
  if (first === 'open') return step(words.slice(findWord(words, ['for']) + 1), [second]);
  if (first === 'for' || first === 'foreach') {
    const at = findWord(words, ['in']);
    return step(words.slice(at + (first === 'for' ? 1 : 2)), words.slice(1, at).join('').split(','));
  }
  const query = QUERY_WORDS.includes(first) ? words : words.slice(1);
  const into = query.findLastIndex((word, at) => word === 'into' && !['insert', 'merge'].includes(query[at - 1]));
  if (into === -1) return step(query, []);
  let end = into + (query[into + 1] === 'strict' ? 3 : 2);
  const start = end - 1;
  while (query[end] === ',' || query[end] === '.') end += 2;
  return step(query.toSpliced(into, end - into), query.slice(start, end).join('').split(','));
}

/** `words` are a query, an EXECUTE, or an expression. */
function step(words: readonly string[], targets: readonly string[]): Step {
  const isDynamic = words[0] === 'execute';
  const using = findWord(words, ['using']);
  const query = isDynamic
    ? ['select', ...words.map((word, at) => (at === using ? ',' : word)).slice(1)]
    : [...(QUERY_WORDS.includes(words[0]) ? [] : ['select']), ...words];
  return { query: parse(query.join(' '))?.at(0), isDynamic, targets };
}
