import type { PgError } from '../../runtime/errors.ts';
import { MAX_EXAMINED } from '../../sql/background.ts';
import type { Statement } from '../../sql/classify.ts';
import { isAsciiSafe } from '../../sql/text/encodings.ts';
import type { StatementKind } from '../../sql/kinds.ts';
import {
  POSSIBLE_WRITE,
  READ,
  WRITE,
  changesReads,
  rewriteOf,
  isHarmlessLocal,
  isPlain,
  isPlainWrite,
  mayCommit,
  takesSnapshot,
} from '../../sql/kinds.ts';
import { asReadOnly } from '../../sql/standby.ts';
import { readable } from '../../sql/text/reading.ts';
import { refusalOfUnparsed } from '../../sql/text/unparsed.ts';
import type { HoldableCursors } from '../backend/backend.ts';
import { refused } from '../context.ts';
import { watchedIn, withPositions, xidProblem } from './node-state.ts';
import type { ClassifyState } from './classify-state.ts';

/** A summary of a query text, from which route.ts decides how to run it. */
export type Classification = Outline & {
  /** Set if a statement in the text declares a cursor WITH HOLD. */
  readonly holdsCursor?: HoldableCursors;
  /** A warning for the client about stored transaction IDs. */
  readonly warning?: PgError;
};

type Outline =
  | { readonly type: 'read' }
  /**
   * Statements that may write, but need no individual handling.
   * - `certain`: at least one of them is known to be a write.
   * - `locks`: they may lock rows or tables.
   * - `query`: each is an INSERT, UPDATE, DELETE, MERGE or SELECT.
   * - `setsReads`: the text is one statement that may change the read level with set_config().
   */
  | {
      readonly type: 'plain';
      readonly certain: boolean;
      readonly copyIn: boolean;
      readonly locks: boolean;
      readonly query: boolean;
      readonly setsReads?: boolean;
    }
  /** A statement that affects only this session or this server. */
  | { readonly type: 'local'; readonly statement: Statement }
  | { readonly type: 'single'; readonly statement: Statement; readonly text: Buffer }
  | { readonly type: 'several'; readonly statements: readonly Statement[]; readonly text: Buffer }
  /** The proxy's parser rejected the text. The client gets the server's syntax error if any, or else `refusal`. */
  | { readonly type: 'syntax-error'; readonly refusal: PgError }
  | { readonly type: 'refused'; readonly error: PgError }
  /** The text must be parsed in another thread, or after the catalogs have been read; see classify-later.ts. */
  | { readonly type: 'later' };

/** A final classification: any result except 'later', which defers the text to the parser thread. */
export type Classified = Exclude<Classification, { type: 'later' }>;

export type Plain = Extract<Classification, { type: 'plain' }>;

const NOT_BY_EXECUTE = refused(
  'EXECUTE can run only queries in a coordinated database',
  'Execute the prepared statement through the protocol, or send its text.',
);
const READING: Classified = { type: 'read' };
const PLAIN_MAYBE: Plain = { type: 'plain', certain: false, copyIn: false, locks: false, query: true };
const PLAIN_WRITE: Plain = { type: 'plain', certain: true, copyIn: false, locks: false, query: true };
const LOCKING_MAYBE: Plain = { ...PLAIN_MAYBE, locks: true };
const LOCKING_WRITE: Plain = { ...PLAIN_WRITE, locks: true };

const FIRST_WORD = /^\s*(insert|update|delete|merge)\b/i;

/** Classifies the text of a Query or Parse. */
export function classify(state: ClassifyState, bytes: Buffer, start: number, end: number): Classification {
  if (end - start > MAX_EXAMINED) return { type: 'later' };
  const reading = state.link;
  if (reading.standardStrings && isAsciiSafe(reading.encoding)) return classifyReadable(state, bytes, start, end);
  const text = bytes.subarray(start, end);
  const changed = readable(text, reading);
  if (changed === text) return classifyReadable(state, bytes, start, end);
  return classifyReadable(state, asBuffer(changed), 0, changed.length, text);
}

/**
 * Classifies a text that is normalized for the proxy's lexer. Normalizing masks the bytes that the lexer would misread,
 * as in some client encodings. If any were masked, `original` is the client's text, which the server must get.
 */
function classifyReadable(
  state: ClassifyState,
  bytes: Buffer,
  start: number,
  end: number,
  original?: Buffer,
): Classification {
  const verdict = state.queriesMayLock === true ? 'parse' : state.classifier.examine(bytes, start, end);
  if (verdict === 'read') return READING;
  if (verdict !== 'parse') {
    // A follower leaves the refusal of a write to PostgreSQL.
    const certain = beginsWithDml(bytes, start, end) && state.commits?.isFollower !== true;
    const classification =
      verdict === 'plain' ? (certain ? PLAIN_WRITE : PLAIN_MAYBE) : certain ? LOCKING_WRITE : LOCKING_MAYBE;
    return namesReadSetting(bytes.subarray(start, end)) ? { ...classification, setsReads: true } : classification;
  }
  const text = bytes.subarray(start, end);
  const classified = state.classifier.classify(text, state.link);
  if (classified.type === 'later') return classified;
  if (classified.type === 'syntax-error') return { type: 'syntax-error', refusal: refusalOfUnparsed(text) };
  if (state.classifier.isIncomplete && watchedIn(state, classified.statements, text).length > 0)
    return { type: 'later' };
  return classifyStatements(state, classified.statements, original ?? text);
}

const asBuffer = (bytes: Uint8Array): Buffer => Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);

export function classifyStatements(state: ClassifyState, parsed: readonly Statement[], text: Buffer): Classified {
  const statements = state.commits?.isFollower === true ? parsed.map(onFollower) : parsed;
  const watched = watchedIn(state, statements, text);
  if (watched.length === 0) return classifyFinal(state, statements, text);
  const problem = xidProblem(state, watched, text);
  if (problem?.severity === 'ERROR') return { type: 'refused', error: problem };
  const followsDdl =
    state.transaction?.schema?.any === true ||
    statements.some(({ query, kind }) => !query && (kind.type === 'ddl' || 'temporary' in kind));
  const changed = new Map(watched.map((one) => [one, withPositions(state, one, text, followsDdl)]));
  const rewritten = statements.map((one) => changed.get(one) ?? one);
  return { ...classifyFinal(state, rewritten, text), ...(problem && { warning: problem }) };
}

const onFollower = (one: Statement): Statement => ({ ...one, kind: one.onStandby ?? asReadOnly(one.kind) });

function classifyFinal(state: ClassifyState, statements: readonly Statement[], text: Buffer): Classified {
  if (!statements.every((statement) => isExecutable(state, statement)))
    return { type: 'refused', error: NOT_BY_EXECUTE };
  if (statements.some((statement) => isMisread(state, statement, text))) return { type: 'refused', error: MISREAD };
  const refined = statements.map((statement) => refineByNames(state, statement, text));
  const summary = summarize(refined, text);
  const cursors = refined.filter((_, i) => holdsCursor(statements[i].kind));
  if (cursors.length === 0) return summary;
  return { ...summary, holdsCursor: cursors.every(({ kind }) => holdsCursor(kind)) ? 'reading' : 'writing' };
}

const holdsCursor = (kind: StatementKind): boolean => kind.type === 'local' && kind.holdsCursor === true;

/**
 * Refines a statement's kind by the functions and relations that it may use. For example, the query of a COPY TO or of
 * a cursor WITH HOLD may call a function that writes, so it is checked like a SELECT.
 */
function refineByNames(state: ClassifyState, statement: Statement, text: Buffer): Statement {
  const { kind, start, end } = statement;
  if (state.queriesMayLock === true && (kind.type === 'read' || (isPlainWrite(kind) && !kind.copyIn)))
    return { ...statement, kind: { type: 'locking', ...(mayCommit(kind) && { mayCommit: true }) } };
  const isCursor = holdsCursor(kind);
  const literalsMayWrite = state.classifier.hasVolatileTypes === true || state.readsMayWrite === true;
  if (kind.type === 'local' && !isCursor && literalsMayWrite && mayPrepare(statement, text))
    return { ...statement, kind: { ...kind, mayWrite: true } };
  if (!isCursor && (kind.type !== 'read' || kind.runsQuery !== true)) return statement;
  if (end - start > MAX_EXAMINED) return { ...statement, kind: POSSIBLE_WRITE };
  const sql = asBuffer(readable(text.subarray(start, end), state.link)).toString('latin1');
  // Remove the FOR of DECLARE ... CURSOR FOR, which the lexer would take for a locking clause.
  const query = Buffer.from(`SELECT ${isCursor ? sql.replace(/\bfor\b/i, ' ') : sql}`, 'latin1');
  const isRead = state.classifier.examine(query, 0, query.length) === 'read';
  return isRead && !(isCursor && state.readsMayWrite === true) ? statement : { ...statement, kind: POSSIBLE_WRITE };
}

const mayPrepare = ({ start, end }: Statement, text: Buffer): boolean =>
  end - start > MAX_EXAMINED || /\bprepare\b/i.test(text.toString('latin1', start, end));

const MISREAD = refused(
  'this statement is not supported with backslashes in non-standard strings, ' +
    'or with these characters in this client_encoding',
  `Write such strings as E'...', or set client_encoding to UTF8.`,
);

/**
 * Whether the proxy would run a corrupted version of the statement. Before parsing, `readable` replaces the bytes that
 * the parser would misread. The altered text is a problem only if the proxy reuses it: in a rewritten statement, or as
 * the name of a prepared transaction.
 */
function isMisread({ link }: ClassifyState, { kind, start, end }: Statement, text: Buffer): boolean {
  if (rewriteOf(kind) === undefined && kind.type !== 'prepare-transaction' && kind.type !== 'finish-prepared')
    return false;
  const original = text.subarray(start, end);
  return !original.equals(readable(original, link));
}

/**
 * Returns false for an EXECUTE of a statement that needs special handling by the proxy. PREPARE accepts only queries,
 * but EXECUTE can also run a statement from a Parse message, which can be anything, even COMMIT.
 */
function isExecutable(state: ClassifyState, { executes }: Statement): boolean {
  if (executes === undefined) return true;
  const { kind } = state.backend.statements.find(executes);
  if (kind.type === 'write') return kind.prelude === undefined;
  return kind.type === 'show-read-only' || (isHarmlessLocal(kind) && !changesReads(kind));
}

function summarize(statements: readonly Statement[], text: Buffer): Classified {
  if (statements.length === 0) return READING;
  if (statements.length > 1) {
    // If a statement changes a setting such as multimaster.read_level, run the statements one by one, so that the proxy
    // can apply the new value to the later ones.
    if (statements.some(({ kind, setsReads }) => changesReads(kind) || setsReads))
      return { type: 'several', statements, text };
    const locks = statements.some((statement) => statement.locks);
    if (!locks && statements.every(({ kind }) => isHarmlessLocal(kind))) return READING;
    if (!statements.every(({ kind }) => isPlain(kind))) return { type: 'several', statements, text };
    return {
      type: 'plain',
      certain: statements.some(({ kind }) => kind.type === 'write' && kind.certain),
      copyIn: statements.some(({ kind }) => kind.type === 'write' && kind.copyIn),
      locks,
      query: statements.every(({ query }) => query),
    };
  }
  const [statement] = statements;
  const { kind, locks, query, setsReads } = statement;
  if (kind.type === 'read') return READING;
  if (isPlainWrite(kind) && !mayCommit(kind))
    return {
      type: 'plain',
      certain: kind.certain,
      copyIn: kind.copyIn,
      locks,
      query,
      setsReads,
    };
  if (kind.type === 'local') return { type: 'local', statement };
  return { type: 'single', statement, text };
}

/**
 * Whether a text may call set_config() for multimaster.read_* or multimaster.write_lease. Only lower-case names are
 * found here. SET statements are recognized by the parser.
 */
const namesReadSetting = (text: Buffer): boolean =>
  text.includes('multimaster.') && (text.includes('multimaster.read_') || text.includes('multimaster.write_lease'));

/** Whether a Query may read data, so that multimaster.read_level applies to it. */
export function readsData(classification: Classification): boolean {
  switch (classification.type) {
    case 'read':
    case 'plain':
      return true;
    case 'local':
    case 'single':
      return takesSnapshot(classification.statement.kind);
    case 'several':
      return classification.statements.some(({ kind }) => takesSnapshot(kind));
    // The text has not been parsed yet, so assume that it reads.
    case 'later':
      return true;
    case 'syntax-error':
    case 'refused':
      return false;
  }
}

/**
 * Whether the text begins with INSERT, UPDATE, DELETE or MERGE. Only white space is skipped, so a write that follows a
 * comment is detected later, by the probe.
 */
function beginsWithDml(bytes: Buffer, start: number, end: number): boolean {
  return FIRST_WORD.test(bytes.toString('latin1', start, Math.min(end, start + 64)));
}

/** The classification of a Parse message, which contains a single statement. */
export interface ParsedText {
  readonly kind: StatementKind;
  /** The statement's text, if the statement needs individual handling. */
  readonly text: Buffer | undefined;
  readonly locks: boolean;
  /** True for INSERT, UPDATE, DELETE, MERGE and SELECT. */
  readonly query: boolean;
  readonly setsReads?: boolean | undefined;
}

export function asParsed(classification: Classified): ParsedText {
  switch (classification.type) {
    case 'read':
      return PARSED_READ;
    case 'plain':
      return {
        kind: classification.copyIn
          ? { type: 'write', certain: true, copyIn: true }
          : classification.certain
            ? WRITE
            : POSSIBLE_WRITE,
        text: undefined,
        locks: classification.locks,
        query: classification.query,
        setsReads: classification.setsReads,
      };
    case 'local':
      return { ...propertiesOf(classification.statement), text: undefined };
    case 'single':
      return {
        ...propertiesOf(classification.statement),
        text: classification.text.subarray(classification.statement.start, classification.statement.end),
      };
    case 'refused':
      return refusedAtExecute(classification.error);
    // PostgreSQL itself refuses a Parse that contains several statements.
    case 'several':
      return { kind: POSSIBLE_WRITE, text: undefined, locks: true, query: false };
    case 'syntax-error':
      return refusedAtExecute(classification.refusal);
  }
}

const PARSED_READ: ParsedText = { kind: READ, text: undefined, locks: false, query: true };

/** The proxy refuses a prepared statement only at Execute, so a syntax error gets PostgreSQL's own message at Parse. */
function refusedAtExecute({ message, hint = '', sqlstate }: PgError): ParsedText {
  return {
    kind: { type: 'unsupported', reason: message, hint, sqlstate },
    text: undefined,
    locks: false,
    query: false,
  };
}

const propertiesOf = ({ kind, locks }: Statement) => ({ kind, locks, query: false });
