/**
 * Converts between a server encoding and UTF-8 without loss (docs/internals/encodings.md). If PostgreSQL cannot convert
 * a character to UTF-8 and back, each of its bytes is represented by an _escape_: a Unicode private-use character.
 */
import { isAscii, isUtf8 } from 'node:buffer';
import { PgError } from '../../runtime/errors.ts';

/** A byte above 0x7f is escaped as the private-use character with the code point ESCAPE_BASE + byte. */
export const ESCAPE_BASE = 0x10fe00;
const ESCAPES = Array.from({ length: 256 }, (_, byte) => Buffer.from(String.fromCodePoint(ESCAPE_BASE + byte)));
const ESCAPE_PREFIXES = [0x80, 0xc0].map((byte) => ESCAPES[byte].subarray(0, 3));

const hasEscapes = (text: Buffer): boolean => ESCAPE_PREFIXES.some((prefix) => text.includes(prefix));

export class TextTooLong extends PgError {}

/** Throws if converted text exceeds PostgreSQL's limit of 1 GB for a message. */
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

/**
 * The bytes of one character in the server encoding and in UTF-8. The character must survive a round trip between the
 * two. If several entries have the same server bytes, `toUtf8` uses the last entry.
 */
export type Equivalent = readonly [server: Buffer, utf8: Buffer];

const utf8Length = (first: number): number => (first < 0xc0 ? 1 : first < 0xe0 ? 2 : first < 0xf0 ? 3 : 4);

/** Packs up to four bytes into a number, for use as a map key. */
function keyOf(bytes: Buffer, start = 0, end = bytes.length): number {
  let key = 0;
  for (let at = start; at < end; at++) key = (key << 8) | bytes[at];
  return key;
}

/**
 * Converts text between one server encoding and UTF-8. Pure ASCII text is returned as the same buffer, without a copy.
 */
export class Codec {
  readonly encoding: string;
  readonly #isEuc: boolean;
  /** Whether valid UTF-8 sequences pass through unchanged. True only for SQL_ASCII. */
  readonly #keepsUtf8: boolean;
  readonly #utf8 = new Map<number, Buffer>();
  readonly #server = new Map<number, Buffer>();
  /**
   * The EUC_JIS_2004 characters that map to two Unicode code points, keyed by the first and then the second code point.
   */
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
      else this.#pairs.getOrInsert(first, new Map()).set(keyOf(utf8, length), server);
    }
  }

  /**
   * Converts server text to UTF-8. Any bytes are accepted, because shared catalogs can hold text in the encodings of
   * other databases.
   */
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

  /**
   * Converts UTF-8 to the server encoding. Throws UntranslatableCharacter if that encoding lacks a character, which
   * never happens for a result of `toUtf8`.
   */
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

  /** Whether `fromUtf8` would merge these two adjacent characters into a single server character. */
  #combines(previous: Buffer | undefined, next: Buffer): boolean {
    if (previous === undefined || this.#pairs.size === 0) return false;
    return this.#pairs.get(keyOf(previous))?.has(keyOf(next, 0, utf8Length(next[0]))) === true;
  }
}

/** A growing output buffer. It copies in a loop, which for a few bytes is cheaper than calling `Buffer.copy`. */
class Output {
  #buffer: Buffer;
  #length = 0;

  constructor(size: number) {
    this.#buffer = Buffer.allocUnsafe(size + 32);
  }

  get bytes(): Buffer {
    return this.#buffer.subarray(0, this.#length);
  }

  /** Appends the ASCII characters from `start` up to the next non-ASCII byte, and returns the offset after them. */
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
