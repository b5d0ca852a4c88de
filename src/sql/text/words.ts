/**
 * The kinds of token, besides unquoted words and numbers:
 *
 * - `name`: "…" or U&"…"
 * - `string`: '…' or N'…'
 * - `escaped`: E'…'
 * - `other`: B'…', X'…' or U&'…'
 * - `dollar`: a dollar-quoted string, or a parameter such as $1
 * - `sign`: one byte of an operator or punctuation
 */
export type WordKind = 'word' | 'name' | 'string' | 'escaped' | 'other' | 'dollar' | 'number' | 'sign';

const QUOTE = 0x27;
const DOUBLE_QUOTE = 0x22;
const BACKSLASH = 0x5c;
const DOLLAR = 0x24;
const DASH = 0x2d;
/** The bytes of a quotation after which a native search for its end is faster. */
const NATIVE_SEARCH_AFTER = 256;

const isLetter = (c: number): boolean =>
  (c >= 0x61 && c <= 0x7a) || (c >= 0x41 && c <= 0x5a) || c === 0x5f || c >= 0x80;
const isDigit = (c: number): boolean => c >= 0x30 && c <= 0x39;
const isWord = (c: number): boolean => isLetter(c) || isDigit(c) || c === DOLLAR;
const isSpace = (c: number): boolean => c === 0x20 || (c >= 0x09 && c <= 0x0d);
const lower = (c: number): number => c | 0x20;

/**
 * Iterates over the tokens of a query string, following "Lexical Structure" in PostgreSQL's manual. It serves texts
 * that lexer.ts cannot handle or that are too long for the parser. An unterminated token, which PostgreSQL will reject,
 * extends to the end of the text.
 */
export class Words {
  kind: WordKind = 'sign';
  start = 0;
  end: number;
  readonly #bytes: Uint8Array;
  readonly #limit: number;
  readonly #standardStrings: boolean;

  /** Called with the range of each block comment that `next` skips, unless the comment is unterminated. */
  onComment: ((start: number, end: number) => void) | undefined;

  /** `standardStrings` is the value of standard_conforming_strings. */
  constructor(bytes: Uint8Array, start: number, limit: number, standardStrings = true) {
    this.#bytes = bytes;
    this.end = start;
    this.#limit = limit;
    this.#standardStrings = standardStrings;
  }

  /** Advances to the next token. Returns false at the end of the text. */
  next(): boolean {
    const bytes = this.#bytes;
    const at = this.#skipBlank(this.end, false);
    this.start = at;
    this.end = at;
    if (at >= this.#limit) return false;
    const c = bytes[at];
    if (isLetter(c)) this.#word(at);
    else if (c === QUOTE) this.#string('string', at, !this.#standardStrings);
    else if (c === DOUBLE_QUOTE) this.#take('name', this.#afterClosingQuote(at + 1, DOUBLE_QUOTE, false));
    else if (c === DOLLAR) this.#take('dollar', this.#dollar(at));
    else if (isDigit(c))
      this.#take(
        'number',
        this.#while(at, (one) => isWord(one) || one === 0x2e),
      );
    else this.#take('sign', at + 1);
    return true;
  }

  /** Whether the current token is the unquoted word `word`, which must be given in lower case. */
  is(word: string): boolean {
    if (this.kind !== 'word' || this.end - this.start !== word.length) return false;
    for (let i = 0; i < word.length; i++) {
      const c = this.#bytes[this.start + i];
      if ((isLetter(c) && c < 0x80 && c !== 0x5f ? lower(c) : c) !== word.charCodeAt(i)) return false;
    }
    return true;
  }

  isSign(sign: number): boolean {
    return this.kind === 'sign' && this.#bytes[this.start] === sign;
  }

  #take(kind: WordKind, end: number): void {
    this.kind = kind;
    this.end = Math.min(end, this.#limit);
  }

  #while(from: number, belongs: (c: number) => boolean): number {
    let at = from;
    while (at < this.#limit && belongs(this.#bytes[at])) at++;
    return at;
  }

  #word(at: number): void {
    const bytes = this.#bytes;
    const end = this.#while(at, isWord);
    const next = end < this.#limit ? bytes[end] : 0;
    const prefix = end - at === 1 ? lower(bytes[at]) : 0;
    if (next === QUOTE && prefix === 0x65) return this.#string('escaped', end, true);
    if (next === QUOTE && prefix === 0x6e) return this.#string('string', end, !this.#standardStrings);
    if (next === QUOTE && (prefix === 0x62 || prefix === 0x78)) return this.#string('other', end, false);
    if (next === 0x26 && prefix === 0x75 && end + 1 < this.#limit) {
      if (bytes[end + 1] === QUOTE) return this.#string('other', end + 1, false);
      if (bytes[end + 1] === DOUBLE_QUOTE)
        return this.#take('name', this.#afterClosingQuote(end + 2, DOUBLE_QUOTE, false));
    }
    this.#take('word', end);
  }

  /** Reads a string constant, including its continuations on later lines. */
  #string(kind: WordKind, quote: number, escapes: boolean): void {
    let end = this.#afterClosingQuote(quote + 1, QUOTE, escapes);
    for (;;) {
      const next = this.#skipBlank(end, true);
      if (next === end || next >= this.#limit || this.#bytes[next] !== QUOTE) break;
      end = this.#afterClosingQuote(next + 1, QUOTE, escapes);
    }
    this.#take(kind, end);
  }

  /** Returns the offset after the closing quote, searching from inside the token. A doubled quote does not close it. */
  #afterClosingQuote(from: number, quote: number, escapes: boolean): number {
    const bytes = this.#bytes;
    let at = from;
    while (at < this.#limit) {
      if (!escapes && at - from === NATIVE_SEARCH_AFTER) at = this.#find(quote, at);
      const c = bytes[at++];
      if (escapes && c === BACKSLASH) at++;
      else if (c === quote) {
        if (at < this.#limit && bytes[at] === quote) at++;
        else return at;
      }
    }
    return this.#limit;
  }

  /** Returns the offset of a byte, or else that of the text's last byte. */
  #find(byte: number, from: number): number {
    const at = Buffer.from(this.#bytes.buffer, this.#bytes.byteOffset, this.#limit).indexOf(byte, from);
    return at < 0 ? this.#limit - 1 : at;
  }

  #dollar(from: number): number {
    const bytes = this.#bytes;
    let at = from + 1;
    if (at < this.#limit && isDigit(bytes[at])) return this.#while(at, isWord);
    while (at < this.#limit && bytes[at] !== DOLLAR && isWord(bytes[at])) at++;
    // A lone dollar sign does not open a string.
    if (at >= this.#limit || bytes[at] !== DOLLAR) return from + 1;
    const tag = bytes.subarray(from, at + 1);
    const close = Buffer.from(bytes.buffer, bytes.byteOffset, this.#limit).indexOf(tag, at + 1);
    return close < 0 ? this.#limit : close + tag.length;
  }

  /**
   * Returns the offset after white space and comments. `continuing` is for the gap between two parts of one string
   * constant. That gap must contain a newline, and cannot contain block comments.
   */
  #skipBlank(from: number, continuing: boolean): number {
    const bytes = this.#bytes;
    let at = from;
    let lineEnds = false;
    for (;;) {
      while (at < this.#limit && isSpace(bytes[at]))
        if (bytes[at++] === 0x0a || bytes[at - 1] === 0x0d) lineEnds = true;
      if (at + 1 >= this.#limit) break;
      if (bytes[at] === DASH && bytes[at + 1] === DASH) at = this.#while(at, (c) => c !== 0x0a && c !== 0x0d);
      else if (!continuing && bytes[at] === 0x2f && bytes[at + 1] === 0x2a) at = this.#comment(at);
      else break;
    }
    return continuing && !lineEnds ? from : at;
  }

  /** Returns the offset after a block comment, which may be nested. */
  #comment(from: number): number {
    const bytes = this.#bytes;
    let depth = 0;
    let at = from;
    while (at + 1 < this.#limit) {
      if (bytes[at] === 0x2f && bytes[at + 1] === 0x2a) {
        depth++;
        at += 2;
      } else if (bytes[at] === 0x2a && bytes[at + 1] === 0x2f) {
        depth--;
        at += 2;
        if (depth > 0) continue;
        this.onComment?.(from, at);
        return at;
      } else at++;
    }
    return this.#limit;
  }
}
