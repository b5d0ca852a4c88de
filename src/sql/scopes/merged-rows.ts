import { LONG_LIST } from '../core/scopes.ts';
import { Words } from '../text/words.ts';
import { MAX_PARSED } from './schema.ts';

/** The most rows of a VALUES list that are merged, and the most values of a column in the resulting scopes. */
export const MAX_ROWS = 1000;

/** A statement whose VALUES list keeps only one of the rows that differ in nothing but constants and parameters. */
export interface MergedRows {
  readonly text: string;
  /**
   * For each constant of a remaining row, such as `7`, the numbers of the constants at its position in all the rows
   * that it stands for. Likewise for each parameter, such as `$7`.
   */
  readonly alternatives: ReadonlyMap<string, ReadonlySet<number>>;
}

interface ValuesRow {
  readonly start: number;
  readonly end: number;
  /** The row's text, without the numbers of its constants and parameters. */
  readonly form: string;
  readonly slots: readonly string[];
}

const [OPEN, CLOSE, COMMA] = Buffer.from('(),');

function readRow(words: Words, text: string): ValuesRow | undefined {
  if (!words.next() || !words.isSign(OPEN)) return undefined;
  const { start } = words;
  const slots: string[] = [];
  let [form, copied] = ['', start];
  for (let depth = 1; words.next();) {
    if (words.isSign(OPEN)) depth++;
    else if (words.isSign(CLOSE) && --depth === 0)
      return { start, end: words.end, form: form + text.slice(copied, words.end), slots };
    else if (words.kind === 'number' || words.kind === 'string' || words.kind === 'dollar') {
      const slot = text.slice(words.start, words.end).replaceAll("'", '');
      if (!/^\$?[1-9]\d*$/.test(slot)) return undefined;
      slots.push(slot);
      form += `${text.slice(copied, words.start)}'${words.kind}'`;
      copied = words.end;
    }
  }
  return undefined;
}

/**
 * Merges the rows of the first VALUES list in the text of a `Shape`, so that a long INSERT is parsed and analyzed like
 * a short one. Returns undefined if the list is short enough to be analyzed row by row, or has too many rows.
 */
export function mergeRows(text: string): MergedRows | undefined {
  if (text.length <= LONG_LIST * '(1),'.length || !/\)\s?,\s?\(/.test(text)) return undefined;
  const words = new Words(Buffer.from(text, 'latin1'), 0, text.length);
  while (!words.is('values')) if (!words.next()) return undefined;
  const rows: ValuesRow[] = [];
  do {
    const row = readRow(words, text);
    if (row === undefined || rows.push(row) > MAX_ROWS) return undefined;
  } while (words.next() && words.isSign(COMMA));
  if (rows.length <= LONG_LIST && text.length <= MAX_PARSED) return undefined;

  const kept = new Map<string, ValuesRow>();
  const alternatives = new Map<string, Set<number>>();
  for (const row of rows) {
    const first = kept.get(row.form) ?? row;
    kept.set(row.form, first);
    for (const [at, slot] of first.slots.entries())
      alternatives.getOrInsert(slot, new Set()).add(Number(row.slots[at].replace('$', '')));
  }
  const list = Array.from(kept.values(), ({ start, end }) => text.slice(start, end)).join();
  return { text: text.slice(0, rows[0].start) + list + text.slice(rows[rows.length - 1].end), alternatives };
}
