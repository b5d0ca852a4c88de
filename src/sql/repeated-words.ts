import { Words } from './words.ts';

/** The parser takes some tens of milliseconds for so many. */
export const MOST_REPEATED_WORDS = 20_000;

/** The text within one pair of brackets. */
interface Level {
  /** How often the tree has the whole of it, and how often its current item. */
  readonly copies: number;
  itemCopies: number;
  items: number;
  readonly mayBeTargets: boolean;
}

/**
 * Returns an upper bound of the words that the parse tree has beyond those of the text. For `SET (a, b) = value` it
 * has the value once for each column, so a few hundred bytes of nested assignments can make gigabytes.
 */
export function repeatedWords(text: Uint8Array): number {
  const words = new Words(text, 0, text.length);
  const outer: Level[] = [];
  let level: Level = { copies: 1, itemCopies: 1, items: 1, mayBeTargets: false };
  let [repeated, targets, beginsItem] = [0, 1, false];
  while (words.next()) {
    const sign = words.kind === 'sign' ? String.fromCharCode(text[words.start]) : '';
    repeated += level.itemCopies - 1;
    if (sign === '=') level.itemCopies = Math.max(level.itemCopies, level.copies * targets);
    targets = sign === ')' && level.mayBeTargets ? level.items : 1;
    if (sign === '(' || sign === '[') {
      outer.push(level);
      level = { copies: level.itemCopies, itemCopies: level.itemCopies, items: 1, mayBeTargets: beginsItem };
    } else if (sign === ')' || sign === ']') level = outer.pop() ?? level;
    else if (sign === ',' || sign === ';') {
      level.items += 1;
      level.itemCopies = level.copies;
    }
    beginsItem = sign === ',' || words.is('set');
  }
  return repeated;
}
