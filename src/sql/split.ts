import { Words } from './words.ts';

/** From the first word of a statement to the semicolon behind it, or the end of the text. */
export interface Piece {
  readonly start: number;
  readonly end: number;
}

const SEMICOLON = 0x3b;
const OPEN = 0x28;
const CLOSE = 0x29;
const DOT = 0x2e;

/**
 * Cuts a query string at the semicolons between its statements, as psql does: those in parentheses (CREATE RULE) and in
 * BEGIN ATOMIC … END of a function separate nothing. Where the grammar sees it otherwise, a piece by itself makes no
 * sense to the parser, or is two statements to it: whoever uses this must ask it.
 */
export function* split(bytes: Uint8Array, start: number, end: number): Generator<Piece> {
  const words = new Words(bytes, start, end);
  let from = -1;
  let depth = 0;
  /** Of BEGIN ATOMIC and CASE in a CREATE. */
  let blocks = 0;
  let creates = false;
  /** The last word began a block, or says that a name follows. */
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
