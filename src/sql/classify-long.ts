import type { PgError } from '../runtime/errors.ts';
import type { HiddenLocks } from './advisory-locks/advisory.ts';
import { classify } from './classify.ts';
import type { Statement } from './classify.ts';
import { countCharacters } from './text/encodings.ts';
import { GrammarFailure, type Charset } from './text/grammar.ts';
import { POSSIBLE_WRITE, WRITE, isPlainWrite } from './kinds.ts';
import type { StatementKind } from './kinds.ts';
import { examine } from './lexer.ts';
import type { NameHashes } from './names.ts';
import { refuseIfTooDeep, refuseIfTooLarge } from './schema/size-limit.ts';
import { mayBeAccepted } from './text/parser.ts';
import { charsetOf, lenient, readable } from './text/reading.ts';
import type { LexicalSettings } from './text/reading.ts';
import { split } from './text/split.ts';
import type { Piece } from './text/split.ts';

export interface KnownNames {
  readonly hashes: NameHashes;
  /** The objects that take advisory locks indirectly. Undefined if advisory locks are local to each node. */
  readonly hidden: HiddenLocks | undefined;
}

/**
 * Classifies a text of any length in linear time. The text is split into statements, and a statement is parsed only if
 * the lexer cannot classify it. Adjacent statements that need no special handling are merged, because they are sent to
 * the server together. Returns undefined for a syntax error, and throws GrammarFailure if the parser fails.
 */
export function classifyLong(text: Uint8Array, reading: LexicalSettings, names: KnownNames): Statement[] | undefined {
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
const SCHEMA_WORD = /^(?:create|alter|drop|comment|grant|revoke)\b/i;
const READ_SETTING = 'multimaster.read_';

class LongText {
  readonly #text: Buffer;
  readonly #charset: Charset;
  readonly #names: KnownNames;
  readonly #found: Statement[] = [];
  /** The statements that only the lexer has classified, so their syntax is unchecked. */
  readonly #unparsed: Piece[] = [];

  constructor(text: Uint8Array, charset: Charset, names: KnownNames) {
    this.#text = Buffer.from(text.buffer, text.byteOffset, text.length);
    this.#charset = charset;
    this.#names = names;
  }

  read(): Statement[] | undefined {
    let end = 0;
    for (const piece of split(this.#text, 0, this.#text.length)) {
      end = piece.end;
      const refused = SCHEMA_WORD.test(this.#firstWord(piece)) ? this.#refusal(piece) : undefined;
      if (refused !== undefined) {
        this.#add(refused);
        continue;
      }
      const quick = this.#classifyByLexer(piece);
      if (quick !== undefined) {
        this.#unparsed.push(piece);
        this.#add(quick);
        continue;
      }
      const parsed = this.#parse(piece.start, piece.end);
      if (parsed !== undefined) parsed.forEach((statement) => this.#add(statement));
      // The piece did not parse, but `split` may have cut it in the middle of a statement. So parse the rest of the
      // text as a whole.
      else return this.#readRest(piece.start) ? this.#checkSyntax() : undefined;
    }
    // An unterminated comment after the last semicolon is a syntax error too.
    const hasEnd = !this.#text.includes('/*', end) || this.#mayBeAccepted(end, this.#text.length);
    return hasEnd ? this.#checkSyntax() : undefined;
  }

  #firstWord({ start }: Piece): string {
    return this.#text.toString('latin1', start, start + 8);
  }

  #refusal({ start, end }: Piece, check = refuseIfTooLarge): Statement | undefined {
    const error = check(this.#text.subarray(start, end));
    return error && { kind: refusedWith(error), locks: false, query: false, setsReads: false, start, end };
  }

  /** Classifies a statement with the lexer. Returns undefined if the parser is needed. */
  #classifyByLexer({ start, end }: Piece): Statement | undefined {
    const verdict = examine(this.#text, start, end, this.#names.hashes);
    if (verdict === 'parse') return undefined;
    const writes = FIRST_WORD.test(this.#firstWord({ start, end }));
    return {
      // Treat even a SELECT as a possible write. A statement classified as a read runs read-only, and must be run again
      // if it tries to write. That is impossible here, because the proxy does not keep such a long text.
      kind: writes ? WRITE : POSSIBLE_WRITE,
      locks: verdict === 'locking',
      query: true,
      start,
      end,
      setsReads: this.#text.subarray(start, end).includes(READ_SETTING),
    };
  }

  #parse(start: number, end: number): Statement[] | undefined {
    try {
      return this.#classifyByParser(start, end);
    } catch (error) {
      const hasOverflowed = error instanceof GrammarFailure || error instanceof RangeError;
      const refused = hasOverflowed ? this.#refusal({ start, end }, refuseIfTooDeep) : undefined;
      if (refused === undefined) throw error;
      return [refused];
    }
  }

  #classifyByParser(start: number, end: number): Statement[] | undefined {
    const text = this.#text.subarray(start, end);
    const { hidden } = this.#names;
    const statements = classify(text, hidden, this.#charset) ?? classify(lenient(text), hidden, this.#charset);
    return statements?.map((one) => {
      const placed = { ...one, start: start + one.start, end: start + one.end };
      // SELECT INTO and EXPLAIN ANALYZE can be schema statements too.
      return (one.kind.type === 'ddl' || 'temporary' in one.kind ? this.#refusal(placed) : undefined) ?? placed;
    });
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
      kind: isCertain(last) || isCertain(statement) ? WRITE : POSSIBLE_WRITE,
      locks: last.locks || statement.locks,
      query: false,
      setsReads: false,
      start: last.start,
      end: statement.end,
    };
  }

  /**
   * Returns the statements, or undefined if any has a syntax error. PostgreSQL runs no part of a query string that has
   * a syntax error. To behave the same, the proxy must check the whole text before it sends the text in parts.
   */
  #checkSyntax(): Statement[] | undefined {
    const isOne = this.#found.length < 2;
    const isValid = isOne || this.#unparsed.every(({ start, end }) => this.#mayBeAccepted(start, end));
    return isValid ? this.#found : undefined;
  }

  #mayBeAccepted(start: number, end: number): boolean {
    const text = this.#text.subarray(start, end);
    return mayBeAccepted(text) || mayBeAccepted(lenient(text));
  }
}

const refusedWith = ({ sqlstate, message, hint = '' }: PgError): StatementKind => ({
  type: 'unsupported',
  sqlstate,
  reason: message,
  hint,
});

const isCertain = ({ kind }: Statement): boolean => kind.type === 'write' && kind.certain;

const isPlain = ({ kind, setsReads, onStandby }: Statement): boolean =>
  !setsReads && onStandby === undefined && isMergeable(kind);

const isMergeable = (kind: StatementKind): boolean => isPlainWrite(kind) && !kind.copyIn;
