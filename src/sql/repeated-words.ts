import { Words } from './text/words.ts';

/**
 * The limit on `repeatedWords` for a text that is parsed on the main thread. A parse tree with this many duplicated
 * words takes tens of milliseconds to build.
 */
export const MAX_REPEATED_WORDS = 20_000;

/** The text within one pair of brackets. */
interface Level {
  /**
   * How often the parse tree repeats the text in these brackets. `itemCopies` is how often it repeats the current
   * comma-separated item of that text.
   */
  readonly copies: number;
  itemCopies: number;
  items: number;
  readonly mayBeTargets: boolean;
}

/**
 * Returns an upper bound on the number of words that the parse tree duplicates. For `SET (a, b) = value`, the tree
 * repeats the value for each column, so a few hundred bytes of nested assignments can produce gigabytes.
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
