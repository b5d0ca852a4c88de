import { visit } from 'yaml';
import type { Document } from 'yaml';

/** Handles the encodings and invisible characters that editors, chat programs and spreadsheets leave in a file. */

/**
 * Decodes a file that is in UTF-8, or in UTF-16 with a byte order mark. Each lone carriage return becomes a line feed,
 * which leaves all character offsets unchanged.
 */
export function readText(bytes: Buffer): string {
  const text = new TextDecoder(encodingOf(bytes)).decode(bytes);
  return text.replaceAll(/\r(?!\n)/g, '\n');
}

function encodingOf(bytes: Buffer): string {
  if (bytes[0] === 0xff && bytes[1] === 0xfe) return 'utf-16le';
  return bytes[0] === 0xfe && bytes[1] === 0xff ? 'utf-16be' : 'utf-8';
}

/** The Unicode replacement character, which the decoder substitutes for invalid UTF-8. */
const UNREADABLE = '\uFFFD';

export const isGarbled = (text: string): boolean => text.includes(UNREADABLE);

/**
 * Returns the offsets of the YAML keys and values that contain invalid UTF-8. Invalid bytes in comments are harmless.
 */
export function garbledScalars(document: Document.Parsed): number[] {
  const found: number[] = [];
  visit(document, {
    Scalar: (_key, { value, range }) => {
      if (typeof value === 'string' && isGarbled(value)) found.push(range?.[0] ?? 0);
    },
  });
  return found;
}

/** Common causes of YAML syntax errors, with clearer messages than the parser's own. */
const CAUSES: readonly (readonly [pattern: RegExp, message: string])[] = [
  [/^ *```.*$/m, 'is a Markdown code fence: remove the line'],
  [/(?<=^ *)\t/m, 'is a tab: YAML allows only spaces for indentation'],
  [
    /(?<=^[^#\n"']*)[\u00A0\u2000-\u200B\u202F\u3000]/m,
    'is a space that YAML does not allow, such as a non-breaking one: use an ordinary space',
  ],
];

export function whyNotYaml(text: string): { readonly offset: number; readonly message: string } | undefined {
  for (const [pattern, message] of CAUSES) {
    const offset = text.search(pattern);
    if (offset !== -1) return { offset, message };
  }
  return undefined;
}
