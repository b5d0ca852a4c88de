/**
 * Lets the parser, which has the grammar of PostgreSQL 18, read the syntax that PostgreSQL 19 has added to queries,
 * COPY, SET and CHECKPOINT. The parser gets a text that needs the same handling, and the server gets the original.
 * unparsed.ts refuses the other new syntax.
 */
import type { OnConflictClause, ParseResult } from '@pgsql/types';
import { split, type Piece } from './split.ts';
import { descendants, objectsIn, unwrap } from './tree.ts';
import { Words } from './words.ts';

/** Replaces a range of the original text. */
interface Edit extends Piece {
  readonly text: string;
}

/** A token. `word` is a key word or sign in lower case, and is empty for any other token. */
interface Token extends Piece {
  readonly word: string;
}

/** The column to which the stand-in of ON CONFLICT DO SELECT assigns. */
const SELECTED = 'pgmm do select';
const LOCKING_WORDS = ['for', 'no', 'key', 'update', 'share'];
const OFFSET_FIELD = /(?:location|list_start|list_end)$/;
/** Saves the tokens of most texts with a real syntax error. */
const MAY_BE_NEWER = /\b(?:nulls?|conflict|json|checkpoint)\b/i;

/** Returns the text in the grammar of PostgreSQL 18, or undefined if it has none of the newer syntax. */
export function inOlderSyntax(bytes: Uint8Array): OlderText | undefined {
  const text = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
  if (!MAY_BE_NEWER.test(text.toString('latin1'))) return undefined;
  const edits = [...split(text, 0, text.length)].flatMap((piece) => {
    const tokens = tokensIn(text, piece);
    return [nullTreatments, conflictSelections, jsonFormat, emptyList, checkpointOptions].flatMap((find) =>
      find(tokens),
    );
  });
  return edits.length === 0 ? undefined : new OlderText(text, edits);
}

class OlderText {
  readonly text: Buffer;
  /** For the end of each edit in `text`, the number of bytes by which the text has grown up to there. */
  readonly #growth: { readonly at: number; readonly bytes: number }[] = [];

  constructor(original: Buffer, edits: readonly Edit[]) {
    const parts: Buffer[] = [];
    let [copied, bytes] = [0, 0];
    for (const { start, end, text } of edits.toSorted((a, b) => a.start - b.start)) {
      parts.push(original.subarray(copied, start), Buffer.from(text));
      copied = end;
      bytes += text.length - (end - start);
      this.#growth.push({ at: end + bytes, bytes });
    }
    this.text = Buffer.concat([...parts, original.subarray(copied)]);
  }

  /** Changes the parse tree of `text` so that it describes the original. */
  restore(tree: ParseResult): ParseResult {
    for (const { onConflictClause } of [...descendants(tree, 'InsertStmt')]) restoreSelection(onConflictClause);
    for (const statement of tree.stmts ?? []) {
      const { stmt_location: start = 0, stmt_len: length = 0 } = statement;
      if (length > 0) statement.stmt_len = this.#original(start + length) - this.#original(start);
    }
    for (const node of objectsIn(tree) as Iterable<Record<string, unknown>>)
      for (const [field, value] of Object.entries(node))
        if (typeof value === 'number' && OFFSET_FIELD.test(field)) node[field] = this.#original(value);
    return tree;
  }

  #original(offset: number): number {
    let [low, high] = [0, this.#growth.length];
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (this.#growth[middle].at <= offset) low = middle + 1;
      else high = middle;
    }
    return low === 0 ? offset : offset - this.#growth[low - 1].bytes;
  }
}

function tokensIn(text: Buffer, piece: Piece): Token[] {
  const tokens: Token[] = [];
  for (const words = new Words(text, piece.start, piece.end); words.next();) {
    const { kind, start, end } = words;
    const word = kind === 'word' || kind === 'sign' ? text.toString('latin1', start, end).toLowerCase() : '';
    tokens.push({ start, end, word });
  }
  return tokens;
}

const hasAt = (tokens: readonly Token[], at: number, ...words: readonly string[]): boolean =>
  at >= 0 && words.every((word, i) => tokens.at(at + i)?.word === word);

const replaced = ({ start }: Piece, { end }: Piece, text: string): Edit => ({ start, end, text });

/** Omits IGNORE NULLS and RESPECT NULLS after a window function. */
const nullTreatments = (tokens: readonly Token[]): Edit[] =>
  tokens.flatMap((token, at) =>
    (token.word === 'ignore' || token.word === 'respect') && hasAt(tokens, at - 1, ')', token.word, 'nulls', 'over')
      ? [replaced(token, tokens[at + 1], ' ')]
      : [],
  );

/** Turns `DO SELECT FOR UPDATE` into `DO UPDATE SET column = (SELECT FOR UPDATE)`, which also allows a WHERE clause. */
function conflictSelections(tokens: readonly Token[]): Edit[] {
  const edits: Edit[] = [];
  let isInClause = false;
  for (const [at, { word }] of tokens.entries()) {
    if (word === 'on' && hasAt(tokens, at + 1, 'conflict')) isInClause = true;
    if (word !== 'do' || !isInClause) continue;
    isInClause = false;
    if (!hasAt(tokens, at + 1, 'select')) continue;
    let last = at + 1;
    while (LOCKING_WORDS.includes(tokens.at(last + 1)?.word ?? '')) last++;
    const select = tokens.slice(at + 1, last + 1).map((token) => token.word);
    edits.push(replaced(tokens[at + 1], tokens[last], `UPDATE SET "${SELECTED}" = (${select.join(' ')})`));
  }
  return edits;
}

/** With a locking clause, DO SELECT resembles a DO UPDATE that assigns nothing. Otherwise it resembles DO NOTHING. */
function restoreSelection(clause: OnConflictClause | undefined): void {
  const target = unwrap(clause?.targetList?.at(0), 'ResTarget');
  if (clause === undefined || target?.name !== SELECTED) return;
  const { lockingClause } = unwrap(unwrap(target.val, 'SubLink')?.subselect, 'SelectStmt') ?? {};
  if (lockingClause !== undefined) Object.assign(clause, { targetList: [], lockingClause });
  else {
    clause.action = 'ONCONFLICT_NOTHING';
    delete clause.targetList;
  }
}

/** Replaces the format JSON among the options of COPY TO. */
function jsonFormat(tokens: readonly Token[]): Edit[] {
  const to = hasAt(tokens, 0, 'copy') ? tokens.findLastIndex(({ word }) => word === 'to') : -1;
  return tokens.flatMap((token, at) =>
    to > 0 && at > to && token.word === 'json' ? replaced(token, token, 'csv') : [],
  );
}

/** Replaces the value in `SET name TO NULL`, which empties a list. */
function emptyList(tokens: readonly Token[]): Edit[] {
  const last = tokens.length - 1;
  const isNull = ['to', '='].some((word) => hasAt(tokens, last - 1, word, 'null'));
  return hasAt(tokens, 0, 'set') && isNull ? [replaced(tokens[last], tokens[last], `''`)] : [];
}

/** Omits the options of CHECKPOINT. */
function checkpointOptions(tokens: readonly Token[]): Edit[] {
  const close = tokens.findIndex(({ word }) => word === ')');
  return hasAt(tokens, 0, 'checkpoint', '(') && close > 0 ? [replaced(tokens[1], tokens[close], ' ')] : [];
}
