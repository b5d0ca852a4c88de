import type { HiddenLocks } from './advisory.ts';
import { classify } from './classify.ts';
import type { Statement } from './classify.ts';
import { countCharacters } from './encodings.ts';
import type { Charset } from './grammar.ts';
import { MAYBE, WRITE, isPlainWrite } from './kinds.ts';
import type { StatementKind } from './kinds.ts';
import { examine } from './lexer.ts';
import type { NameHashes } from './names.ts';
import { mayBeAccepted } from './parser.ts';
import { charsetOf, lenient, readable } from './reading.ts';
import type { Reading } from './reading.ts';
import { split } from './split.ts';
import type { Piece } from './split.ts';

export interface KnownNames {
  readonly hashes: NameHashes;
  /** See `classify`. */
  readonly hidden: HiddenLocks | undefined;
}

/**
 * What a text is, whatever its length, in a time that grows with nothing else: statement by statement, and the parser
 * is asked only for those that the quick look can't tell. Neighbours that need no attention of their own are one
 * statement here, as they go to the server in one piece. Undefined for a syntax error. Throws GrammarFailure where
 * nobody can tell.
 */
export function classifyLong(text: Uint8Array, reading: Reading, names: KnownNames): Statement[] | undefined {
  const statements = new LongText(readable(text, reading), charsetOf(reading), names).read();
  let before = 0;
  let counted = 0;
  return statements?.map((statement) => {
    before += countCharacters(text, counted, statement.start, reading.encoding);
    counted = statement.start;
    return { ...statement, before };
  });
}

const FIRST_WORD = /^(?:insert|update|delete|merge)\b/i;
const READ_SETTING = 'multimaster.read_';

class LongText {
  readonly #text: Buffer;
  readonly #charset: Charset;
  readonly #names: KnownNames;
  readonly #found: Statement[] = [];
  /** What only the quick look has seen. */
  readonly #unread: Piece[] = [];

  constructor(text: Uint8Array, charset: Charset, names: KnownNames) {
    this.#text = Buffer.from(text.buffer, text.byteOffset, text.length);
    this.#charset = charset;
    this.#names = names;
  }

  read(): Statement[] | undefined {
    let end = 0;
    for (const piece of split(this.#text, 0, this.#text.length)) {
      end = piece.end;
      const quick = this.#quickLook(piece);
      if (quick !== undefined) {
        this.#unread.push(piece);
        this.#add(quick);
        continue;
      }
      const parsed = this.#parse(piece.start, piece.end);
      if (parsed !== undefined) parsed.forEach((statement) => this.#add(statement));
      // The text may have been cut where the grammar would not.
      else return this.#readRest(piece.start) ? this.#sound() : undefined;
    }
    // Behind the last semicolon there may be a comment that does not end.
    const hasEnd = !this.#text.includes('/*', end) || this.#mayBeAccepted(end, this.#text.length);
    return hasEnd ? this.#sound() : undefined;
  }

  /** Undefined where only the parser can tell. */
  #quickLook({ start, end }: Piece): Statement | undefined {
    const verdict = examine(this.#text, start, end, this.#names.hashes);
    if (verdict === 'parse') return undefined;
    const writes = FIRST_WORD.test(this.#text.toString('latin1', start, start + 8));
    return {
      // A read that turned out to write could not be repeated, being so long.
      kind: writes ? WRITE : MAYBE,
      locks: verdict === 'locking',
      query: true,
      start,
      end,
      setsReads: this.#text.subarray(start, end).includes(READ_SETTING),
    };
  }

  #parse(start: number, end: number): Statement[] | undefined {
    const text = this.#text.subarray(start, end);
    const { hidden } = this.#names;
    const statements = classify(text, hidden, this.#charset) ?? classify(lenient(text), hidden, this.#charset);
    return statements?.map((one) => ({ ...one, start: start + one.start, end: start + one.end }));
  }

  #readRest(start: number): boolean {
    const rest = this.#parse(start, this.#text.length);
    rest?.forEach((statement) => this.#add(statement));
    return rest !== undefined;
  }

  #add(statement: Statement): void {
    const last = this.#found.at(-1);
    if (last === undefined || !isPlain(last) || !isPlain(statement)) {
      this.#found.push(statement);
      return;
    }
    this.#found[this.#found.length - 1] = {
      kind: isCertain(last) || isCertain(statement) ? WRITE : MAYBE,
      locks: last.locks || statement.locks,
      query: false,
      setsReads: false,
      start: last.start,
      end: statement.end,
    };
  }

  /**
   * PostgreSQL runs nothing of a text with a syntax error in it. What goes to it in several parts must be known to have
   * none.
   */
  #sound(): Statement[] | undefined {
    const isOne = this.#found.length < 2;
    const isSound = isOne || this.#unread.every(({ start, end }) => this.#mayBeAccepted(start, end));
    return isSound ? this.#found : undefined;
  }

  #mayBeAccepted(start: number, end: number): boolean {
    const text = this.#text.subarray(start, end);
    return mayBeAccepted(text) || mayBeAccepted(lenient(text));
  }
}

const isCertain = ({ kind }: Statement): boolean => kind.type === 'write' && kind.certain;

const isPlain = ({ kind, setsReads }: Statement): boolean => !setsReads && isMergeable(kind);

const isMergeable = (kind: StatementKind): boolean => isPlainWrite(kind) && !kind.copyIn;
