import type { Charset } from './grammar.ts';
import { maskTrailingBytes, isAsciiSafe } from './encodings.ts';
import { Words } from './words.ts';

/** The session settings that affect how the server tokenizes a client's SQL. */
export interface LexicalSettings {
  readonly encoding: string;
  /** The value of standard_conforming_strings. If true, a backslash in '…' is an ordinary character. */
  readonly standardStrings: boolean;
}

export const charsetOf = ({ encoding }: LexicalSettings): Charset => (encoding === 'UTF8' ? 'utf8' : 'latin1');

const BACKSLASH = 0x5c;
const UNDERSCORE = 0x5f;

/**
 * Masks the bytes that would mislead the proxy's lexer and parser: parts of multibyte characters that look like ASCII,
 * and backslash escapes if standard_conforming_strings is off. The length is unchanged, so offsets also apply to the
 * original. Returns the same array if no change is needed.
 */
export function readable(text: Uint8Array, reading: LexicalSettings): Uint8Array {
  const isPlain = isAsciiSafe(reading.encoding) && (reading.standardStrings || !text.includes(BACKSLASH));
  if (isPlain) return text;
  const result = Uint8Array.from(text);
  maskTrailingBytes(result, reading.encoding);
  if (!reading.standardStrings) maskEscapes(result, false, ['string']);
  return result;
}

/**
 * Words that are ordinary names on older servers, but that the proxy's parser (PostgreSQL 18) rejects as names in some
 * positions.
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
 * Prepares a text for a second attempt after the proxy's parser has rejected it. The server may still accept the text,
 * if the server is older than the parser or uses another encoding. So this masks the key words of recent PostgreSQL
 * versions, and escape sequences.
 */
export function lenient(text: Uint8Array): Uint8Array {
  const result = Uint8Array.from(text);
  maskEscapes(result, true, ['escaped', 'other', 'name']);
  const words = new Words(result, 0, result.length);
  while (words.next()) if (NEW_KEYWORDS.some((word) => words.is(word))) result[words.end - 1] = 0x24;
  return result;
}

/** Overwrites each backslash escape with underscores, in tokens of the given kinds. */
function maskEscapes(text: Uint8Array, standardStrings: boolean, kinds: readonly string[]): void {
  if (!text.includes(BACKSLASH)) return;
  const words = new Words(text, 0, text.length, standardStrings);
  while (words.next()) {
    if (!kinds.includes(words.kind)) continue;
    for (let at = words.start; at < words.end - 1; at++) {
      if (text[at] !== BACKSLASH) continue;
      text[at] = UNDERSCORE;
      // In U&'…' and U&"…", a backslash cannot escape the closing quote, so the next byte is kept.
      if (words.kind !== 'other' && words.kind !== 'name') text[++at] = UNDERSCORE;
    }
  }
}
