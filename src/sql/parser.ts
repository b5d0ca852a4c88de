import { Grammar, GrammarFailure } from './grammar.ts';
import type { Charset, RawToken as Token } from './grammar.ts';
import { lenient } from './reading.ts';
import { statementIn, type StatementNode } from './tree.ts';

export type { RawToken as Token } from './grammar.ts';

/** A parsed statement and its position in the query string. */
export type RawStatement = StatementNode & {
  /**
   * Offsets into the text, without the white space and comments before it: UTF-16 units of a string, bytes of bytes.
   */
  readonly start: number;
  readonly end: number;
};

const grammar = new Grammar();

/** The parser is WebAssembly: call once before the first `parse`. */
export function loadParser(): Promise<void> {
  return grammar.load();
}

/**
 * The statements of a query string; undefined when PostgreSQL's grammar refuses it, that of older versions included.
 * Throws GrammarFailure where the parser can't tell, as with an expression that is nested too deeply for the stack of
 * this thread.
 */
export function parse(text: string): RawStatement[] | undefined {
  const bytes = Buffer.from(text, 'utf8');
  const statements = parseBytes(bytes, 'utf8') ?? parseBytes(lenient(bytes), 'utf8');
  if (statements === undefined || bytes.length === text.length) return statements;
  const offset = (byte: number): number => bytes.toString('utf8', 0, byte).length;
  return statements.map((statement) => ({ ...statement, start: offset(statement.start), end: offset(statement.end) }));
}

/** The same of a text in any encoding whose characters beyond ASCII have no byte of ASCII's. Offsets count bytes. */
export function parseBytes(text: Uint8Array, charset: Charset): RawStatement[] | undefined {
  // Nothing but white space is a text to PostgreSQL, and none to the parser.
  if (text.every((byte) => byte <= 0x20)) return [];
  return grammar.parse(text, charset)?.stmts?.map(({ stmt, stmt_location: start = 0, stmt_len: length = 0 }) => {
    // No length: up to the end of the text.
    return { start, end: length === 0 ? text.length : start + length, ...statementIn(stmt) };
  });
}

/** Whether the grammar takes a text, or can't tell. */
export function mayBeAccepted(text: Uint8Array): boolean {
  try {
    return grammar.accepts(text);
  } catch (error) {
    if (error instanceof GrammarFailure) return true;
    throw error;
  }
}

/** The words and signs of a text that the grammar takes, without comments. Offsets count bytes. */
export function tokensOf(text: Uint8Array, charset: Charset): Token[] {
  return grammar.scan(text, charset).filter(({ tokenName }) => !tokenName.endsWith('COMMENT'));
}

/** The same of a string. */
export const tokens = (text: string): Token[] => tokensOf(Buffer.from(text), 'utf8');

/** With offsets in UTF-16 units. */
export function scan(text: string): Token[] {
  const bytes = Buffer.from(text);
  let [counted, units] = [0, 0];
  const offset = (byte: number): number => {
    units += bytes.toString('utf8', counted, byte).length;
    counted = Math.max(counted, byte);
    return units;
  };
  return tokens(text).map((token) => ({ ...token, start: offset(token.start), end: offset(token.end) }));
}
