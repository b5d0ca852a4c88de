/** Returns the length in bytes of a character whose first byte is 0x80 or higher. */
type LengthOf = (first: number, second: number) => number;

const eucLength: LengthOf = (first) => (first === 0x8f ? 3 : 2);
/** Half-width katakana are single bytes. */
const sjisLength: LengthOf = (first) => (first >= 0xa1 && first <= 0xdf ? 1 : 2);

/** The character lengths in multibyte encodings other than UTF8, as in PostgreSQL's pg_encoding_mblen. */
const LENGTHS: Readonly<Partial<Record<string, LengthOf>>> = {
  EUC_JP: eucLength,
  EUC_JIS_2004: eucLength,
  EUC_CN: eucLength,
  EUC_KR: eucLength,
  EUC_TW: (first) => (first === 0x8e ? 4 : eucLength(first, 0)),
  SJIS: sjisLength,
  SHIFT_JIS_2004: sjisLength,
  BIG5: () => 2,
  GBK: () => 2,
  UHC: () => 2,
  GB18030: (_first, second) => (second >= 0x30 && second <= 0x39 ? 4 : 2),
  JOHAB: eucLength,
};

/** The client-only encodings, in which a trailing byte of a character can look like ASCII, such as a backslash. */
const UNSAFE = new Set(['SJIS', 'SHIFT_JIS_2004', 'BIG5', 'GBK', 'GB18030', 'UHC', 'JOHAB']);

/** Whether every byte below 0x80 is an ASCII character in this encoding. */
export const isAsciiSafe = (encoding: string): boolean => !UNSAFE.has(encoding);

/** Sets the high bit of each trailing byte of a multibyte character, in place, so that no lexer takes it for ASCII. */
export function maskTrailingBytes(text: Uint8Array, encoding: string): void {
  const lengthOf = LENGTHS[encoding];
  if (lengthOf === undefined) return;
  for (let at = 0; at < text.length;) {
    const end = text[at] < 0x80 ? at + 1 : Math.min(text.length, at + lengthOf(text[at], text[at + 1] ?? 0));
    while (++at < end) text[at] |= 0x80;
  }
}

/** Counts the characters between two byte offsets, as the server does for error positions. */
export function countCharacters(text: Uint8Array, start: number, end: number, encoding: string): number {
  const lengthOf = LENGTHS[encoding];
  if (encoding !== 'UTF8' && lengthOf === undefined) return end - start;
  let count = 0;
  for (let at = start; at < end; count++) {
    if (text[at] < 0x80) at++;
    else if (lengthOf !== undefined) at += lengthOf(text[at], text[at + 1] ?? 0);
    else while (++at < end && (text[at] & 0xc0) === 0x80);
  }
  return count;
}
