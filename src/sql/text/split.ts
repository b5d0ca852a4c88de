import { Words } from './words.ts';

/** The byte range of a statement, from its first word to its semicolon or the end of the text. */
export interface Piece {
  readonly start: number;
  readonly end: number;
}

const SEMICOLON = 0x3b;
const OPEN = 0x28;
const CLOSE = 0x29;
const DOT = 0x2e;

/**
 * Splits a query string at semicolons. Like psql, it does not split inside parentheses (CREATE RULE) or BEGIN ATOMIC …
 * END. The split is a heuristic, so the caller must check each piece with the parser: a wrong piece fails to parse, or
 * parses as several statements.
 */
export function* split(bytes: Uint8Array, start: number, end: number): Generator<Piece> {
  const words = new Words(bytes, start, end);
  let from = -1;
  let depth = 0;
  /** The nesting depth of BEGIN ATOMIC and CASE in a CREATE statement. */
  let blocks = 0;
  let creates = false;
  /**
   * The previous token: 'begin' for BEGIN, and 'name' for AS or a dot. After those two, CASE and END are not keywords.
   */
  let before: 'begin' | 'name' | undefined;
  while (words.next()) {
    if (words.isSign(SEMICOLON) && depth === 0 && blocks === 0) {
      if (from >= 0) yield { start: from, end: words.start };
      from = -1;
      continue;
    }
    if (from < 0) {
      from = words.start;
      creates = words.is('create');
      before = undefined;
    }
    if (words.isSign(OPEN)) depth++;
    else if (words.isSign(CLOSE)) depth = Math.max(0, depth - 1);
    if (!creates) continue;
    if (before === 'begin' && words.is('atomic')) blocks++;
    else if (blocks > 0 && before !== 'name') {
      if (words.is('case')) blocks++;
      else if (words.is('end')) blocks--;
    }
    before = words.is('begin') ? 'begin' : words.is('as') || words.isSign(DOT) ? 'name' : undefined;
  }
  if (from >= 0) yield { start: from, end };
}
