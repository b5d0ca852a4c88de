/** Splits the body of a routine or DO block into its statements and the PL/pgSQL syntax around them. */
import { LexicalError } from './grammar.ts';
import { scan, type Token } from './parser.ts';

type PartType =
  /** A compiler option, such as `#variable_conflict use_column`. */
  | 'option'
  /** `<<name>>` before a block or a loop. */
  | 'label'
  /** A single word that opens a section: DECLARE, BEGIN, ELSE, LOOP or EXCEPTION. */
  | 'section'
  | 'declaration'
  /** The head of a control structure, such as `IF a > 0` or `FOR r IN SELECT …`. */
  | 'control'
  | 'assignment'
  /** Any other statement of SQL or PL/pgSQL, including END. */
  | 'statement';

/** A part of a routine's body, as token indexes. `to` is exclusive. A closing semicolon, THEN or LOOP is left out. */
interface BodyPart {
  readonly type: PartType;
  readonly from: number;
  readonly to: number;
}

const SECTIONS = ['begin', 'else', 'loop', 'exception'];
/** Maps the first word of a control structure to the word that ends its head. */
const HEAD_ENDS: ReadonlyMap<string, string> = new Map([
  ...['if', 'elsif', 'elseif', 'when'].map((word) => [word, 'then'] as const),
  ...['while', 'for', 'foreach'].map((word) => [word, 'loop'] as const),
  ['case', 'when'],
]);
/**
 * A statement is an assignment if its second token is one of these. The first token does not show that, because a
 * variable may have a key word as its name.
 */
const AFTER_VARIABLE = [':=', '=', '.', '['];

/**
 * Splits a body in PL/pgSQL or SQL into a flat list of parts. `words` are its tokens, with key words in lower case.
 * The body is not validated: text that is not recognized becomes a statement. A nested CREATE FUNCTION with BEGIN
 * ATOMIC is also split at its inner semicolons.
 */
export function splitBody(words: readonly string[]): BodyPart[] {
  // A DECLARE without a later BEGIN is the SQL command for a cursor.
  const lastBegin = words.findLastIndex((word, at) => word === 'begin' && [';', 'declare'].includes(words[at - 1]));
  const parts: BodyPart[] = [];
  let isDeclaring = false;
  for (let from = 0; from < words.length;) {
    const word = words[from];
    const type: PartType = word === 'declare' && from < lastBegin ? 'section' : typeAt(words, from, isDeclaring);
    if (type === 'section') isDeclaring = word === 'declare';
    const [to, next] = endOfPart(words, from, type);
    if (to > from) parts.push({ type, from, to: Math.min(to, words.length) });
    from = next;
  }
  return parts;
}

function typeAt(words: readonly string[], at: number, isDeclaring: boolean): PartType {
  const word = words[at];
  if (word === '#') return 'option';
  if (word === '<<') return 'label';
  if (isDeclaring && word !== 'begin') return 'declaration';
  if (AFTER_VARIABLE.includes(words[at + 1])) return 'assignment';
  if (SECTIONS.includes(word)) return 'section';
  return HEAD_ENDS.has(word) ? 'control' : 'statement';
}

function endOfPart(words: readonly string[], from: number, type: PartType): [to: number, next: number] {
  if (type === 'section') return [from + 1, from + 1];
  if (type === 'option' || type === 'label') return [from + 3, from + 3];
  const terminator = type === 'control' ? HEAD_ENDS.get(words[from])! : ';';
  const to = findWord(words, [terminator], from);
  // The WHEN that ends the head of a CASE also begins its first branch.
  return [to, terminator === 'when' ? to : to + 1];
}

/** Returns the index of the first wanted word outside parentheses and brackets, or the number of words. */
export function findWord(words: readonly string[], wanted: readonly string[], from = 0): number {
  for (let at = from, depth = 0; at < words.length; at++) {
    if (depth === 0 && wanted.includes(words[at])) return at;
    if (words[at] === '(' || words[at] === '[') depth++;
    else if (words[at] === ')' || words[at] === ']') depth--;
  }
  return words.length;
}

/** A part with its offsets in the body, in UTF-16 code units. */
export interface LocatedPart extends BodyPart {
  readonly start: number;
  readonly end: number;
  readonly firstWord: string;
}

/** Splits the tokens of a routine's body into statements and other parts, each with its offsets in the text. */
export function splitTokens(tokens: readonly Token[]): LocatedPart[] {
  const words = tokens.map(({ text }) => text.toLowerCase());
  return splitBody(words).map(({ type, from, to }) => ({
    type,
    from,
    to,
    start: tokens[from].start,
    end: tokens[to - 1].end,
    firstWord: words[from],
  }));
}

/**
 * Scans and splits a body. A body with a lexical error has no parts: it cannot run, and PostgreSQL reports the error.
 * Throws GrammarFailure if the scanner itself fails.
 */
export function partsOfBody(body: string): LocatedPart[] {
  try {
    return splitTokens(scan(body));
  } catch (error) {
    if (error instanceof LexicalError) return [];
    throw error;
  }
}
