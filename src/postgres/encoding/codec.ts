/**
 * Converts between a server encoding and UTF-8 without loss (docs/internals/encodings.md). A character that PostgreSQL
 * cannot convert to UTF-8 and back becomes one escape for each of its bytes.
 */
import { isAscii, isUtf8 } from 'node:buffer';
import { PgError } from '../../runtime/errors.ts';

/** The escape of a byte above 0x7f is this code point plus the byte: a private-use character. */
export const ESCAPE_BASE = 0x10fe00;
const ESCAPES = Array.from({ length: 256 }, (_, byte) => Buffer.from(String.fromCodePoint(ESCAPE_BASE + byte)));
const ESCAPE_PREFIXES = [0x80, 0xc0].map((byte) => ESCAPES[byte].subarray(0, 3));

export const hasEscapes = (text: Buffer): boolean => ESCAPE_PREFIXES.some((prefix) => text.includes(prefix));

export class TextTooLong extends PgError {}

/** Throws if converted text is longer than any message of PostgreSQL's. */
export function checkLength(bytes: number): void {
  if (bytes >= 2 ** 30) throw new TextTooLong('54000', 'row exceeds 1 GB in UTF-8');
}

export class UntranslatableCharacter extends Error {
  override readonly name = 'UntranslatableCharacter';
  readonly codePoint: number;

  constructor(bytes: Buffer, encoding: string) {
    super(`character with byte sequence 0x${bytes.toString('hex')} has no equivalent in encoding "${encoding}"`);
    this.codePoint = bytes.toString().codePointAt(0)!;
  }
}

/** A character that survives the round trip, in both encodings. If it has several, `toUtf8` uses the last. */
export type Equivalent = readonly [server: Buffer, utf8: Buffer];

const utf8Length = (first: number): number => (first < 0xc0 ? 1 : first < 0xe0 ? 2 : first < 0xf0 ? 3 : 4);

/** Returns at most four bytes as one number. */
function keyOf(bytes: Buffer, start = 0, end = bytes.length): number {
  let key = 0;
  for (let at = start; at < end; at++) key = (key << 8) | bytes[at];
  return key;
}

/** Both conversions return their argument if it is ASCII. */
export class Codec {
  readonly encoding: string;
  readonly #isEuc: boolean;
  /** True for SQL_ASCII, where all that is valid UTF-8 stands for itself. */
  readonly #keepsUtf8: boolean;
  readonly #utf8 = new Map<number, Buffer>();
  readonly #server = new Map<number, Buffer>();
  /** The characters of EUC_JIS_2004 that are two code points, by the first and the second. */
  readonly #pairs = new Map<number, Map<number, Buffer>>();

  constructor(encoding: string, equivalents: readonly Equivalent[]) {
    this.encoding = encoding;
    this.#isEuc = encoding.startsWith('EUC_');
    this.#keepsUtf8 = encoding === 'SQL_ASCII';
    for (let byte = 0x80; byte <= 0xff; byte++) this.#server.set(keyOf(ESCAPES[byte]), Buffer.of(byte));
    for (const [server, utf8] of equivalents) {
      this.#utf8.set(keyOf(server), utf8);
      const length = utf8Length(utf8[0]);
      const first = keyOf(utf8, 0, length);
      if (length === utf8.length) this.#server.set(first, server);
      else
        this.#pairs.set(first, (this.#pairs.get(first) ?? new Map<number, Buffer>()).set(keyOf(utf8, length), server));
    }
  }

  /** Takes any bytes, because shared catalogs hold text in the encodings of other databases. */
  toUtf8(text: Buffer): Buffer {
    if (isAscii(text)) return text;
    const output = new Output(text.length);
    let previous: Buffer | undefined;
    for (let at = output.addAscii(text, 0); at < text.length; at = output.addAscii(text, at)) {
      const end = this.#characterEnd(text, at);
      const utf8 = this.#equivalent(text, at, end);
      const isExact: boolean = utf8 !== undefined && !this.#combines(previous, utf8);
      if (isExact) output.add(utf8!);
      else for (let i = at; i < end; i++) output.add(ESCAPES[text[i]]);
      previous = isExact && end < text.length && text[end] >= 0x80 ? utf8 : undefined;
      at = end;
    }
    return output.bytes;
  }

  /** Throws UntranslatableCharacter, but never for a result of `toUtf8`. */
  fromUtf8(text: Buffer): Buffer {
    if (isAscii(text)) return text;
    const output = new Output(text.length);
    for (let at = output.addAscii(text, 0); at < text.length; at = output.addAscii(text, at)) {
      const end = at + utf8Length(text[at]);
      const key = keyOf(text, at, end);
      const pairEnd = end < text.length ? end + utf8Length(text[end]) : end;
      const pair = this.#pairs.get(key)?.get(keyOf(text, end, pairEnd));
      const server = pair ?? this.#server.get(key) ?? (this.#keepsUtf8 ? text.subarray(at, end) : undefined);
      if (server === undefined) throw new UntranslatableCharacter(text.subarray(at, end), this.encoding);
      output.add(server);
      at = pair === undefined ? end : pairEnd;
    }
    return output.bytes;
  }

  #characterEnd(text: Buffer, start: number): number {
    const limit = Math.min(start + this.#characterLength(text[start]), text.length);
    let end = start + 1;
    while (end < limit && text[end] >= 0x80) end++;
    return end;
  }

  #characterLength(first: number): number {
    if (!this.#isEuc) return this.#keepsUtf8 ? utf8Length(first) : 1;
    if (first === 0x8e && this.encoding === 'EUC_TW') return 4;
    return first === 0x8f ? 3 : 2;
  }

  #equivalent(text: Buffer, start: number, end: number): Buffer | undefined {
    if (!this.#keepsUtf8) return this.#utf8.get(keyOf(text, start, end));
    const character = text.subarray(start, end);
    return isUtf8(character) && !hasEscapes(character) ? character : undefined;
  }

  /** True if two characters would be converted back to one. */
  #combines(previous: Buffer | undefined, next: Buffer): boolean {
    if (previous === undefined || this.#pairs.size === 0) return false;
    return this.#pairs.get(keyOf(previous))?.has(keyOf(next, 0, utf8Length(next[0]))) === true;
  }
}

/** A growing buffer. It copies in loops, because a call into the runtime costs as much as many bytes. */
class Output {
  #buffer: Buffer;
  #length = 0;

  constructor(size: number) {
    this.#buffer = Buffer.allocUnsafe(size + 32);
  }

  get bytes(): Buffer {
    return this.#buffer.subarray(0, this.#length);
  }

  /** Adds the ASCII characters from `start` on, and returns their end. */
  addAscii(text: Buffer, start: number): number {
    let end = start;
    while (end < text.length && text[end] < 0x80) end++;
    if (end > start) this.add(text, start, end);
    return end;
  }

  add(bytes: Buffer, start = 0, end = bytes.length): void {
    const needed = this.#length + end - start;
    if (needed > this.#buffer.length) {
      checkLength(needed);
      this.#buffer = Buffer.concat([this.bytes], Math.ceil(1.5 * needed));
    }
    const buffer = this.#buffer;
    for (let from = start, to = this.#length; from < end;) buffer[to++] = bytes[from++];
    this.#length = needed;
  }
}
