/** Lets the analysis of scopes see through the SQL command EXECUTE. All texts are decoded as Latin-1, byte for byte. */
import { split } from '../text/split.ts';
import { Words, type WordKind } from '../text/words.ts';
import { readName } from '../../runtime/sql-text.ts';

/** The longest text to expand or produce. An argument that is used many times could make the result very long. */
export const MAX_EXPANDED = 64 * 1024;

interface Token {
  readonly kind: WordKind;
  readonly text: string;
  /** The text with one space in place of the white space and comments before it. */
  readonly spaced: string;
}

function tokensOf(sql: string): Token[] {
  const words = new Words(Buffer.from(sql, 'latin1'), 0, sql.length);
  const tokens: Token[] = [];
  for (let end = 0; words.next(); end = words.end) {
    const text = sql.slice(words.start, words.end);
    tokens.push({ kind: words.kind, text, spaced: words.start > end ? ` ${text}` : text });
  }
  return tokens;
}

/** Splits `COMMAND name [(item, …)] rest` into the items and the rest. */
function listAfterName(tokens: readonly Token[]): { items: string[]; rest: readonly Token[] } {
  if (tokens.at(2)?.text !== '(') return { items: [], rest: tokens.slice(2) };
  const items = [''];
  let at = 3;
  for (let depth = 0; at < tokens.length; at++) {
    const { text, spaced } = tokens[at];
    if (text === '(' || text === '[') depth++;
    if ((text === ')' || text === ']') && depth-- === 0) break;
    if (text === ',' && depth === 0) items.push('');
    else items[items.length - 1] += spaced;
  }
  return { items, rest: tokens.slice(at + 1) };
}

/** `definition` is a PREPARE command, or the text of a Parse message. */
function withArguments(definition: string, args: readonly string[]): string | undefined {
  const tokens = tokensOf(definition);
  const header = tokens.at(0)?.text.toLowerCase() === 'prepare' ? listAfterName(tokens) : undefined;
  const values = args.map((arg, at) => {
    const type = header?.items.at(at);
    return type === undefined ? ` (${arg})` : ` ((${arg})::${type})`;
  });
  const unused = new Set(values);
  let result = '';
  for (const { text, spaced } of header?.rest.slice(1) ?? tokens) {
    const value = /^\$\d+$/.test(text) ? values.at(Number(text.slice(1)) - 1) : spaced;
    if (value === undefined || result.length > MAX_EXPANDED) return undefined;
    unused.delete(value);
    result += value;
  }
  // PostgreSQL evaluates every argument.
  return unused.size === 0 ? result : `SELECT${[...unused].join()};${result}`;
}

/**
 * Replaces each EXECUTE with its prepared statement, in which the arguments take the place of the parameters. Returns
 * undefined if the text has no EXECUTE, or one that cannot be replaced. The result must only be analyzed, never run.
 */
export function withoutExecute(text: Buffer, definitionOf: (name: string) => string | undefined): Buffer | undefined {
  if (text.length > MAX_EXPANDED) return undefined;
  const sql = text.toString('latin1');
  if (!/\bexecute\b/i.test(sql)) return undefined;
  let [result, copied, scanned] = ['', 0, 0];
  for (const { start, end } of split(text, 0, text.length)) {
    const tokens = tokensOf(sql.slice(start, end));
    if (tokens.length < 2 || tokens[0].text.toLowerCase() !== 'execute') continue;
    const definition = definitionOf(readName(tokens[1].text));
    scanned += definition?.length ?? 0;
    if (definition === undefined || Math.max(scanned, result.length) > MAX_EXPANDED) return undefined;
    const statement = withArguments(definition, listAfterName(tokens).items);
    if (statement === undefined) return undefined;
    result += sql.slice(copied, start) + statement;
    copied = end;
  }
  return copied === 0 ? undefined : Buffer.from(result + sql.slice(copied), 'latin1');
}
