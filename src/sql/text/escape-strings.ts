import { Words } from './words.ts';

const BACKSLASH = 0x5c;
const QUOTE = 0x27;

/**
 * Returns a text that has the same meaning for either value of standard_conforming_strings, which PostgreSQL 19 does
 * not allow to be off. If it is off in `settings`, each constant with a backslash gets the syntax E'…'.
 */
export function withEscapeStrings(text: string, settings: Readonly<Record<string, string>>): string {
  if (settings['standard_conforming_strings'] !== 'off' || !text.includes('\\')) return text;
  const bytes = Buffer.from(text);
  const parts: string[] = [];
  let copied = 0;
  for (const words = new Words(bytes, 0, bytes.length, false); words.next();) {
    const { kind, start, end } = words;
    if (kind !== 'string' || !bytes.subarray(start, end).includes(BACKSLASH)) continue;
    // PostgreSQL reads N'…' as the key word NCHAR and a string constant.
    const isNational = bytes[start] !== QUOTE;
    parts.push(bytes.toString('utf8', copied, start), isNational ? ' nchar E' : ' E');
    copied = isNational ? start + 1 : start;
  }
  return parts.join('') + bytes.toString('utf8', copied);
}
