import { isMainThread } from 'node:worker_threads';
import type { ParseResult } from '@pgsql/types';
import { repeatedWords } from '../repeated-words.ts';
import { Grammar, GrammarFailure } from './grammar.ts';
import type { Charset, RawToken as Token } from './grammar.ts';
import { inOlderSyntax } from './newer-syntax.ts';
import { lenient } from './reading.ts';
import { statementIn, type StatementNode } from './tree.ts';

export type { RawToken as Token } from './grammar.ts';

/** A parsed statement and its position in the query string. */
export type RawStatement = StatementNode & {
  /**
   * The offsets of the statement, without leading white space and comments. `parse` counts UTF-16 code units, and
   * `parseBytes` counts bytes.
   */
  readonly start: number;
  readonly end: number;
};

const grammar = new Grammar();

/** A dozen functions examine a schema statement in turn, so the tree of a long one is kept for some milliseconds. */
const [LONG_TEXT, LONG_TEXT_KEPT] = [16 * 1024, 5000];
let lastLong: { readonly text: string; readonly statements: RawStatement[] | undefined } | undefined;
let expiry: NodeJS.Timeout | undefined;

/**
 * The main thread builds no tree with more duplicated words than this. The classifier has a lower limit, but does not
 * see the statements inside a routine's body.
 */
const MAX_DUPLICATED = 500_000;

/** Loads the WebAssembly parser. Must complete before the first call of `parse` or `scan`. */
export function loadParser(): Promise<void> {
  return grammar.load();
}

/**
 * Parses a query string, or returns undefined for a syntax error. Words that became keywords only in recent PostgreSQL
 * versions are accepted as names, because older servers accept them. Throws GrammarFailure if the parser itself fails,
 * for example by a stack overflow.
 */
export function parse(text: string): RawStatement[] | undefined {
  if (text.length < LONG_TEXT) return parseString(text);
  if (lastLong?.text !== text) lastLong = { text, statements: parseString(text) };
  clearTimeout(expiry);
  expiry = setTimeout(() => (lastLong = undefined), LONG_TEXT_KEPT).unref();
  return lastLong.statements;
}

function parseString(text: string): RawStatement[] | undefined {
  const bytes = Buffer.from(text, 'utf8');
  const statements = parseBytes(bytes, 'utf8') ?? parseBytes(lenient(bytes), 'utf8');
  if (statements === undefined || bytes.length === text.length) return statements;
  const offset = (byte: number): number => bytes.toString('utf8', 0, byte).length;
  return statements.map((statement) => ({ ...statement, start: offset(statement.start), end: offset(statement.end) }));
}

/** Parses a text in any encoding whose multibyte characters contain no ASCII byte. Offsets are in bytes. */
export function parseBytes(text: Uint8Array, charset: Charset): RawStatement[] | undefined {
  // PostgreSQL accepts a blank query, but libpg-query does not.
  if (text.every((byte) => byte <= 0x20)) return [];
  if (isMainThread && repeatedWords(text) > MAX_DUPLICATED) throw new GrammarFailure('the parse tree is too large');
  return treeOf(text, charset)?.stmts?.map(({ stmt, stmt_location: start = 0, stmt_len: length = 0 }) => {
    // A length of zero means that the statement extends to the end of the text.
    return { start, end: length === 0 ? text.length : start + length, ...statementIn(stmt) };
  });
}

function treeOf(text: Uint8Array, charset: Charset): ParseResult | undefined {
  const tree = grammar.parse(text, charset);
  const older = tree === undefined ? inOlderSyntax(text) : undefined;
  if (older === undefined) return tree;
  const olderTree = grammar.parse(older.text, charset);
  return olderTree && older.restore(olderTree);
}

/** Returns false only if a text certainly has a syntax error. A failure of the parser gives true. */
export function mayBeAccepted(text: Uint8Array): boolean {
  try {
    if (grammar.accepts(text)) return true;
    const older = inOlderSyntax(text);
    return older !== undefined && grammar.accepts(older.text);
  } catch (error) {
    if (error instanceof GrammarFailure) return true;
    throw error;
  }
}

/** Returns the tokens of a text, without comments. Offsets are in bytes. */
export function tokensOf(text: Uint8Array, charset: Charset): Token[] {
  return grammar.scan(text, charset).filter(({ tokenName }) => !tokenName.endsWith('COMMENT'));
}

/** Returns the tokens of a string, without comments. Offsets are in bytes of its UTF-8 form. */
export const tokens = (text: string): Token[] => tokensOf(Buffer.from(text), 'utf8');

/** Returns the tokens of a string, without comments. Offsets are in UTF-16 code units. */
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
