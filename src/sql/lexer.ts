import { CATALOGS, STATISTICS } from './catalog-writes.ts';
import { SUBENABLED } from './jobs/enabled-subscriptions.ts';
import { hashName } from './hash-name.ts';
import type { NameHashes } from './names.ts';

/**
 * The lexer's classification of a text.
 *
 * - `read`: changes nothing, as far as the names in the text show.
 * - `plain`: a single query that may change data, but needs no special handling.
 * - `locking`: like `plain`, but may have a locking clause.
 * - `parse`: only the parser can classify the text.
 */
export type LexicalKind = 'read' | 'plain' | 'locking' | 'parse';

const START = new Uint8Array(256);
const WORD = new Uint8Array(256);
const LOWER = new Uint8Array(256);
for (let c = 0; c < 256; c++) {
  const upper = c >= 0x41 && c <= 0x5a;
  const letter = upper || (c >= 0x61 && c <= 0x7a) || c === 0x5f || c >= 0x80;
  const digit = c >= 0x30 && c <= 0x39;
  START[c] = letter ? 1 : 0;
  WORD[c] = letter || digit || c === 0x24 ? 1 : 0;
  LOWER[c] = upper ? c + 32 : c;
}

const QUOTE = 0x27;
const DOUBLE_QUOTE = 0x22;
const BACKSLASH = 0x5c;
const FNV = 0x01000193;
const FNV_START = 0x811c9dc5 | 0;

const hashes = (...words: string[]): ReadonlySet<number> => new Set(words.map(hashName));

/** The first words of statements that are reads, unless a later key word or function call shows a write. */
const READ_FIRST = hashes('select', 'values', 'table', 'with', 'show', 'explain');
const WRITE_FIRST = hashes('insert', 'update', 'delete', 'merge');
/**
 * The words that indicate a data-modifying WITH query or a locking clause. A column with such a name matches too. That
 * is harmless: the read is then handled as a write, which is only slower.
 */
const CHANGING = hashes('insert', 'update', 'delete', 'merge', 'share');
const ANALYZE = hashes('analyze', 'analyse', 'execute');
const HIDDEN_SETTINGS = hashes('default_transaction_read_only', 'transaction_read_only', 'in_hot_standby');
/** Identifies queries that read this setting through current_setting() or pg_settings. */
const READ_ONLY_CONSTANT = Buffer.from(`'default_transaction_read_only'`);
/** The start of a temporary schema's name. The schema may be another session's (temporary/other-sessions.ts). */
const TEMPORARY_SCHEMA = Buffer.from('pg_temp_');
/** The names that suggest a write to a system catalog if they follow a word in `BEFORE_TABLE`: `UPDATE pg_enum`. */
const CATALOG = hashes('pg_catalog', ...CATALOGS, ...STATISTICS);
const BEFORE_TABLE = hashes('update', 'into', 'from', 'only', 'set');
const ENABLED = hashName(SUBENABLED);
const INTO = hashName('into');
const FOR = hashName('for');
const KEY = hashName('key');
const SHARE = hashName('share');
const UPDATE = hashName('update');
const INSERT = hashName('insert');
const MERGE = hashName('merge');
const EXPLAIN = hashName('explain');
const SHOW = hashName('show');
const [FROM, JOIN, TABLE, WHERE, BY] = ['from', 'join', 'table', 'where', 'by'].map(hashName);

/**
 * Classifies a query string in one pass, following "Lexical Structure" in PostgreSQL's manual. An ordinary statement
 * takes less than a microsecond. A write must never be classified as a read, so every doubtful text gets `parse`. The
 * hash of each name and key word is appended to `words`; the list is incomplete if the verdict is `parse`.
 */
export function examine(
  bytes: Uint8Array,
  start: number,
  end: number,
  names: NameHashes,
  words?: number[],
): LexicalKind {
  let at = start;
  let first = 0;
  let statements = 0;
  let reading = true;
  let locking = false;
  /** The hash of the previous token if it was a name, otherwise 0. A name before a parenthesis counts as a call. */
  let name = 0;
  let afterDot = false;
  let inFrom = false;
  while (at < end) {
    const c = bytes[at];
    if (c <= 0x20) {
      at++;
      continue;
    }
    if (START[c] === 1) {
      const from = at;
      let hash = FNV_START;
      do hash = Math.imul(hash ^ LOWER[bytes[at++]], FNV);
      while (at < end && WORD[bytes[at]] === 1);
      hash |= 0;
      if (bytes[at] === 0x2e && startsWith(bytes, from, TEMPORARY_SCHEMA)) return 'parse';
      if (at < end && bytes[at] === QUOTE && at - from === 1 && LOWER[c] === 0x65) {
        at = skipEscapeString(bytes, at, end);
        if (at < 0 || first === 0) return 'parse';
        name = 0;
        continue;
      }
      if (at + 1 < end && bytes[at] === 0x26 && at - from === 1 && LOWER[c] === 0x75) {
        if (bytes[at + 1] === QUOTE || bytes[at + 1] === DOUBLE_QUOTE) return 'parse';
      }
      if (first === 0) {
        first = hash;
        statements++;
        if (WRITE_FIRST.has(hash)) reading = false;
        else if (!READ_FIRST.has(hash)) return 'parse';
      } else if (CHANGING.has(hash)) {
        if (first === EXPLAIN) return 'parse';
        reading = false;
        if (hash === SHARE || (hash === UPDATE && (name === FOR || name === KEY))) locking = true;
      } else if (hash === INTO) {
        if (first !== INSERT && first !== MERGE) return 'parse';
      } else if (
        hash === ENABLED ||
        (first === EXPLAIN && ANALYZE.has(hash)) ||
        (first === SHOW && HIDDEN_SETTINGS.has(hash))
      ) {
        return 'parse';
      }
      if (names.tainted.has(hash) || (afterDot && names.volatile.has(hash))) {
        if (names.locking.has(hash)) return 'parse';
        reading = false;
      }
      if (!reading && CATALOG.has(hash) && BEFORE_TABLE.has(name)) return 'parse';
      if (names.watched.has(hash) || (inFrom && names.sequences.has(hash))) return 'parse';
      if (hash === FROM || hash === JOIN || hash === TABLE) inFrom = true;
      else if (hash === WHERE || hash === BY) inFrom = false;
      words?.push(hash);
      name = hash;
      afterDot = false;
      continue;
    }
    if (c === DOUBLE_QUOTE) {
      // A quoted name could be an option of EXPLAIN, or a setting whose SHOW needs special handling.
      if (first === 0 || first === EXPLAIN || first === SHOW) return 'parse';
      const from = at + 1;
      let hash = FNV_START;
      for (at = from; at < end && bytes[at] !== DOUBLE_QUOTE; at++) hash = Math.imul(hash ^ bytes[at], FNV);
      // A doubled quote inside a name is rare, so leave it to the parser.
      if (at >= end || bytes[at + 1] === DOUBLE_QUOTE) return 'parse';
      at++;
      if (startsWith(bytes, from, TEMPORARY_SCHEMA)) return 'parse';
      if (!reading && CATALOG.has(hash | 0) && BEFORE_TABLE.has(name)) return 'parse';
      name = hash | 0;
      if (names.watched.has(name) || (inFrom && names.sequences.has(name))) return 'parse';
      words?.push(name);
      if (names.tainted.has(name) || (afterDot && names.volatile.has(name))) {
        if (names.locking.has(name)) return 'parse';
        reading = false;
      }
      afterDot = false;
      continue;
    }
    if (c === 0x2d && bytes[at + 1] === 0x2d && at + 1 < end) {
      while (at < end && bytes[at] !== 0x0a && bytes[at] !== 0x0d) at++;
      continue;
    }
    if (c === 0x2f && bytes[at + 1] === 0x2a && at + 1 < end) {
      at = skipComment(bytes, at, end);
      if (at < 0) return 'parse';
      continue;
    }
    if (c === 0x28) {
      if (name !== 0) {
        if (names.needsParser.has(name)) return 'parse';
        if (names.volatile.has(name)) reading = false;
      }
      at++;
    } else if (c === QUOTE) {
      const from = at;
      at = skipString(bytes, at, end);
      if (at < 0 || (at - from === READ_ONLY_CONSTANT.length && startsWith(bytes, from, READ_ONLY_CONSTANT)))
        return 'parse';
      if (!reading && startsWith(bytes, from + (bytes[from + 1] === DOUBLE_QUOTE ? 2 : 1), TEMPORARY_SCHEMA))
        return 'parse';
    } else if (c === 0x24) {
      at = skipDollar(bytes, at, end);
      if (at < 0) return 'parse';
    } else if (c === 0x3b) {
      first = 0;
      at++;
    } else if (c >= 0x30 && c <= 0x39) {
      do at++;
      while (at < end && (WORD[bytes[at]] === 1 || bytes[at] === 0x2e));
    } else {
      afterDot = c === 0x2e;
      name = 0;
      at++;
      continue;
    }
    name = 0;
    afterDot = false;
  }
  if (reading) return 'read';
  if (statements !== 1) return 'parse';
  return locking ? 'locking' : 'plain';
}

function startsWith(bytes: Uint8Array, from: number, lowerCase: Uint8Array): boolean {
  for (let i = 0; i < lowerCase.length; i++) if (LOWER[bytes[from + i]] !== lowerCase[i]) return false;
  return true;
}

/** Returns the offset after the string constant that opens at `from`, or -1 if it is unterminated. */
function skipString(bytes: Uint8Array, from: number, end: number): number {
  let at = from + 1;
  while (at < end) {
    if (bytes[at++] !== QUOTE) continue;
    if (at < end && bytes[at] === QUOTE) at++;
    else return at;
  }
  return -1;
}

/** Returns the offset after an E'…' string, or -1 if it is unterminated or may continue on the next line. */
function skipEscapeString(bytes: Uint8Array, from: number, end: number): number {
  let at = from + 1;
  for (;;) {
    if (at >= end) return -1;
    const c = bytes[at++];
    if (c === BACKSLASH) at++;
    else if (c === QUOTE) {
      if (at < end && bytes[at] === QUOTE) at++;
      else break;
    }
  }
  let next = at;
  while (next < end && bytes[next] <= 0x20) next++;
  return next < end && (bytes[next] === QUOTE || bytes[next] === 0x2d) ? -1 : at;
}

/** Returns the offset after a block comment, which may be nested, or -1 if it is unterminated. */
function skipComment(bytes: Uint8Array, from: number, end: number): number {
  let depth = 1;
  let at = from + 2;
  while (at + 1 < end) {
    if (bytes[at] === 0x2f && bytes[at + 1] === 0x2a) {
      depth++;
      at += 2;
    } else if (bytes[at] === 0x2a && bytes[at + 1] === 0x2f) {
      depth--;
      at += 2;
      if (depth === 0) return at;
    } else at++;
  }
  return -1;
}

/** Returns the offset after a parameter such as $1 or a dollar-quoted string, or -1 if the string is unterminated. */
function skipDollar(bytes: Uint8Array, from: number, end: number): number {
  let at = from + 1;
  if (at < end && bytes[at] !== 0x24 && START[bytes[at]] === 0) {
    while (at < end && WORD[bytes[at]] === 1) at++;
    return at;
  }
  while (at < end && bytes[at] !== 0x24) if (WORD[bytes[at++]] === 0) return -1;
  if (at >= end) return -1;
  const length = ++at - from;
  for (; at + length <= end; at++) {
    if (bytes[at] !== 0x24) continue;
    let same = 1;
    while (same < length && bytes[at + same] === bytes[from + same]) same++;
    if (same === length) return at + length;
  }
  return -1;
}
