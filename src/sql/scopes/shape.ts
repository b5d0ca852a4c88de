import { readable } from '../text/reading.ts';
import type { LexicalSettings } from '../text/reading.ts';
import { Words } from '../text/words.ts';
import { mergeRows, type MergedRows } from './merged-rows.ts';
import { MAX_PARSED } from './schema.ts';

/** A statement without comments, split into its text and its constants. Both are decoded as Latin-1, byte for byte. */
export interface Shape {
  /**
   * The text with each constant replaced by its ordinal number: `a = 42 AND b = 'x'` becomes `a = 1 AND b = '2'`. `$n`
   * would not parse everywhere that a constant does. The number 0 means an unknown value. The body of DO is unchanged.
   */
  readonly text: string;
  /** The constants as they were written. */
  readonly literals: readonly string[];
  /** The number of each parameter, once for each use. */
  readonly parameters: readonly number[];
  readonly alternatives?: MergedRows['alternatives'];
}

/** The size of the longest text to scan. Scanning a longer text would delay the other sessions of the thread. */
export const MAX_SCANNED = 8 * 1024 * 1024;
const MAX_WORDS = 200_000;
const MAX_DEPTH = 100;
const SEMICOLON = 0x3b;

/** Separates a text from its constants. Returns undefined if it is too large or cannot be normalized for the parser. */
export function shapeOf(original: Buffer, reading: LexicalSettings): Shape | undefined {
  if (original.length > MAX_SCANNED) return undefined;
  const bytes = readable(original, reading);
  const source = original.toString('latin1');
  const words = new Words(bytes, 0, bytes.length);
  const literals: string[] = [];
  const parameters: number[] = [];
  let [text, copied, end] = ['', 0, 0];
  let [isFirst, isDo] = [true, false];
  for (let count = 0; words.next(); count++) {
    if (count > MAX_WORDS) return undefined;
    const { kind, start } = words;
    if (isFirst) isDo = words.is('do');
    if (isDo && !reading.standardStrings && source.slice(start, words.end).includes('\\')) return undefined;
    isFirst = words.isSign(SEMICOLON);
    if (start > end + 1) {
      text += `${source.slice(copied, end)} `;
      copied = start;
    }
    end = words.end;
    if (isDo || kind === 'word' || kind === 'sign' || kind === 'name') continue;
    if (kind === 'dollar' && source[end - 1] !== '$') {
      parameters.push(Number(source.slice(start + 1, end)));
      continue;
    }
    const number = literals.push(source.slice(start, end));
    text += source.slice(copied, start) + (kind === 'number' ? String(number) : `'${number}'`);
    copied = end;
  }
  text += source.slice(copied, end);
  const merged = mergeRows(text);
  if (merged !== undefined && merged.text.length <= MAX_PARSED) return { ...merged, literals, parameters };
  const short = text.length > MAX_PARSED ? abridged(text) : text;
  return short === undefined || short.length > MAX_PARSED ? undefined : { text: short, literals, parameters };
}

/**
 * Shortens a text that is too long to parse. Every constant and parameter becomes 0, which means unknown. That makes
 * many VALUES rows, list elements and CASE branches identical, and the duplicates are dropped.
 */
function abridged(text: string): string | undefined {
  const words = new Words(Buffer.from(text, 'latin1'), 0, text.length);
  const outer: string[][] = [];
  let items: string[] = [];
  for (let end = 0; words.next(); end = words.end) {
    const word = text.slice(words.start, words.end);
    if (word === '(' || word === '[') {
      if (outer.push(items) > MAX_DEPTH) return undefined;
      items = [];
    } else if (word === ')' || word === ']') {
      const parent = outer.pop();
      if (parent === undefined) return undefined;
      const inner = word === ']' || parent.at(-1) === ' in' ? withoutRepeats(items, ',') : items;
      parent.push((word === ')' ? '(' : '[') + joined(inner) + word);
      items = parent;
    } else if (words.kind === 'word') items.push(` ${/^(?:in|values|when)$/i.test(word) ? word.toLowerCase() : word}`);
    else if (words.kind === 'sign') items.push(words.start > end && word !== ',' ? ` ${word}` : word);
    else items.push(` ${/^['$]?\d+'?$/.test(word) ? (words.kind === 'string' ? "'0'" : '0') : word}`);
  }
  return outer.length === 0 ? joined(items) : undefined;
}

function joined(items: readonly string[]): string {
  const kept: string[] = [];
  let rows: Set<string> | undefined;
  for (const item of items.includes(' when') ? withoutRepeats(items, ' when') : items) {
    if (rows?.has(item) === true) kept.pop();
    else kept.push(item);
    if (item.startsWith('(')) rows?.add(item);
    else if (item !== ',') rows = item === ' values' ? new Set() : undefined;
  }
  return kept.join('');
}

/** Splits `items` before each separator, and drops every piece that equals the previous piece. */
function withoutRepeats(items: readonly string[], separator: string): string[] {
  const runs: string[][] = [[]];
  for (const item of items) {
    if (item === separator) runs.push([]);
    runs[runs.length - 1].push(item);
  }
  const texts = runs.map((run) => run.join(''));
  return runs.filter((_run, at) => at === 0 || texts[at] !== texts[at - 1]).flat();
}
