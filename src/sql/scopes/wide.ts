import { readable, type LexicalSettings } from '../text/reading.ts';
import { Words } from '../text/words.ts';

/** Why a statement asks for the whole database or a whole table. docs/how-to/tuning.md has the advice for each. */
export type WideReason =
  | 'schema_change'
  | 'dynamic_sql'
  | 'unknown_object'
  | 'too_complex'
  | 'many_rows'
  | 'no_privilege'
  | 'unknown_rows'
  | 'unknown_keys';

/** A request for a whole table or the whole database. */
export interface WideScope {
  readonly database: string;
  /** Empty for the whole database. */
  readonly table: string;
  readonly reason: WideReason;
  /** The result of `withoutConstants`. */
  readonly statement: string;
}

const MAX_READ = 8 * 1024;
const MAX_SHOWN = 1000;

/**
 * Returns the first `maxWords` tokens of a text for the log. Comments are dropped. Each constant, parameter and
 * dollar-quoted body becomes `?`, and so does a list of them.
 */
export function withoutConstants(text: Buffer, reading: LexicalSettings, maxWords = Infinity): string {
  const bytes = readable(text.subarray(0, MAX_READ), reading);
  const words = new Words(bytes, 0, bytes.length);
  let shown = '';
  for (let [count, end] = [0, 0]; count < maxWords && words.next(); count++, end = words.end) {
    const { kind, start } = words;
    const isKept = (kind === 'word' && !words.is('true') && !words.is('false')) || kind === 'sign' || kind === 'name';
    shown += (count > 0 && start > end ? ' ' : '') + (isKept ? text.toString('utf8', start, words.end) : '?');
  }
  return shown
    .replaceAll(/-?\?(?: ?, ?-?\?)*/g, '?')
    .replaceAll(/\(\?\)(?: ?, ?\(\?\))+/g, '(?)')
    .slice(0, MAX_SHOWN);
}
