import type { Token } from './parser.ts';

/** The text of a statement with its tokens, for cutting out parts by token index. Comments are not tokens. */
export class Source {
  readonly #text: Buffer;
  readonly tokens: readonly Token[];

  constructor(text: string, tokens: readonly Token[]) {
    this.#text = Buffer.from(text);
    this.tokens = tokens;
  }

  is(at: number, ...words: readonly string[]): boolean {
    return words.includes(this.tokens.at(at)?.text.toLowerCase() ?? '');
  }

  /** Returns the original text from token `from` up to, but excluding, token `to`. */
  between(from: number, to = this.tokens.length): string {
    if (from >= to) return '';
    return this.#text.toString('utf8', this.tokens[from].start, this.tokens[to - 1].end);
  }

  /** Returns the text with a range of tokens replaced by spaces, so that the other tokens keep their positions. */
  without(from: number, to: number): string {
    if (from >= to) return this.between(0);
    const [{ start }, gone, end] = [this.tokens[0], this.tokens[from].start, this.tokens[to - 1].end];
    const gap = ' '.repeat(charactersOf(this.#text.toString('utf8', gone, end)));
    return this.#text.toString('utf8', start, gone) + gap + this.#text.toString('utf8', end, this.tokens.at(-1)?.end);
  }

  /** Returns the number of characters before a token. */
  before(at: number): number {
    return charactersOf(this.#text.toString('utf8', 0, this.tokens.at(at)?.start));
  }

  from(at: number): Source {
    return new Source(this.#text.toString(), this.tokens.slice(at));
  }
}

/** Counts characters as PostgreSQL does for error positions: a surrogate pair is one character. */
export const charactersOf = (text: string): number => text.replace(/[\ud800-\udbff]/g, '').length;

/** Returns the index of the token after a possibly qualified name. */
export function nameEnd(source: Source, start: number): number {
  let end = start + 1;
  while (source.is(end, '.')) end += 2;
  return end;
}
