import type { Charset } from './grammar.ts';
import { hideTails, isSafe } from './encodings.ts';
import { Words } from './words.ts';

/** The settings by which the server reads a client's texts. */
export interface Reading {
  readonly encoding: string;
  /** standard_conforming_strings: a backslash in '…' is nothing but that. */
  readonly standardStrings: boolean;
}

export const charsetOf = ({ encoding }: Reading): Charset => (encoding === 'UTF8' ? 'utf8' : 'latin1');

const BACKSLASH = 0x5c;
const BLANK = 0x5f;

/**
 * A text as the lexer and the parser here can read it: they know standard strings only, and encodings in which a byte
 * below 0x80 is a character. Byte for byte as long, so that what they find stands at the same place in the original.
 * The same array where nothing is to be done.
 */
export function readable(text: Uint8Array, reading: Reading): Uint8Array {
  const isPlain = isSafe(reading.encoding) && (reading.standardStrings || !text.includes(BACKSLASH));
  if (isPlain) return text;
  const result = Uint8Array.from(text);
  hideTails(result, reading.encoding);
  if (!reading.standardStrings) hideEscapes(result, false, ['string']);
  return result;
}

/**
 * Words that the grammar here knows, which is that of PostgreSQL 18, and that are ordinary names to an older server.
 * Most new keywords may be names anywhere; these may not.
 */
const NEW_KEYWORDS = [
  ...[
    'json',
    'json_array',
    'json_arrayagg',
    'json_exists',
    'json_object',
    'json_objectagg',
    'json_query',
    'json_scalar',
  ],
  ...['json_serialize', 'json_table', 'json_value', 'merge_action', 'system_user'],
];

/**
 * What a readable text may be to a server whose version or encoding is another than the parser's: for a second look
 * where the parser refuses the text. Whether that server takes it is for the server to say.
 */
export function lenient(text: Uint8Array): Uint8Array {
  const result = Uint8Array.from(text);
  hideEscapes(result, true, ['escaped', 'other', 'name']);
  const words = new Words(result, 0, result.length);
  while (words.next()) if (NEW_KEYWORDS.some((word) => words.is(word))) result[words.end - 1] = 0x24;
  return result;
}

/** A backslash, and what it takes with it, stands for some character, whichever. */
function hideEscapes(text: Uint8Array, standardStrings: boolean, kinds: readonly string[]): void {
  if (!text.includes(BACKSLASH)) return;
  const words = new Words(text, 0, text.length, standardStrings);
  while (words.next()) {
    if (!kinds.includes(words.kind)) continue;
    for (let at = words.start; at < words.end - 1; at++) {
      if (text[at] !== BACKSLASH) continue;
      text[at] = BLANK;
      // In U&'…' nothing but digits can follow.
      if (words.kind !== 'other' && words.kind !== 'name') text[++at] = BLANK;
    }
  }
}
