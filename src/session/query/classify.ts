import type { PgError } from '../../runtime/errors.ts';
import { Needle } from '../../runtime/needle.ts';
import type { Statement } from '../../sql/classify.ts';
import { isSafe } from '../../sql/encodings.ts';
import type { StatementKind } from '../../sql/kinds.ts';
import {
  MAYBE,
  READ,
  WRITE,
  changesReads,
  insteadOf,
  isHarmlessLocal,
  isPlain,
  isPlainWrite,
  mayCommit,
  takesSnapshot,
  unsupported,
} from '../../sql/kinds.ts';
import { readable } from '../../sql/reading.ts';
import { mentionsSetval } from '../../sql/setval.ts';
import { split } from '../../sql/split.ts';
import { CANCELLED, refused } from '../context.ts';
import type { Context, Procedure } from '../context.ts';

/** What a query text is to the session. */
export type Judgement =
  | { readonly type: 'read' }
  /**
   * One or more statements that need no attention of their own, some of which may write. `locks`: they may lock rows or tables.
   * `query`: it is a single INSERT, UPDATE, DELETE, MERGE or SELECT. `setsReads`: a single one that calls set_config() for one of the settings of reads.
   */
  | {
      readonly type: 'plain';
      readonly certain: boolean;
      readonly copyIn: boolean;
      readonly locks: boolean;
      readonly query: boolean;
      readonly setsReads?: boolean;
    }
  /** Statements that concern this session or server only. */
  | { readonly type: 'local'; readonly statement: Statement }
  | { readonly type: 'single'; readonly statement: Statement; readonly text: Buffer }
  | { readonly type: 'several'; readonly statements: readonly Statement[]; readonly text: Buffer }
  /** The parser here may be older than the server. `mayControl`: it may hold transaction control all the same, so it must never be run. */
  | { readonly type: 'syntax-error'; readonly mayControl: boolean }
  | { readonly type: 'refused'; readonly error: PgError }
  /** That takes longer than others may be kept waiting: see `judgeLater`. */
  | { readonly type: 'later' };

/** What can be told of a text at last. */
export type Judged = Exclude<Judgement, { type: 'later' }>;

type Plain = Extract<Judgement, { type: 'plain' }>;

const NOT_BY_EXECUTE = refused(
  'EXECUTE runs nothing but queries in a coordinated database',
  'Execute the prepared statement through the protocol, or send its text.',
);
const READING: Judged = { type: 'read' };
const PLAIN_MAYBE: Plain = { type: 'plain', certain: false, copyIn: false, locks: false, query: true };
const PLAIN_WRITE: Plain = { type: 'plain', certain: true, copyIn: false, locks: false, query: true };
const LOCKING_MAYBE: Plain = { ...PLAIN_MAYBE, locks: true };
const LOCKING_WRITE: Plain = { ...PLAIN_WRITE, locks: true };

const EXPORTS_SNAPSHOT = new Needle('pg_export_snapshot(');

const FIRST_WORD = /^\s*(insert|update|delete|merge)\b/i;

/** Judges the text of a Query. */
export function judge(context: Context, bytes: Buffer, start: number, end: number): Judgement {
  if (mentionsSetval(bytes, start, end)) context.setsSequences = true;
  const reading = context.link;
  if (reading.status === 'T' && EXPORTS_SNAPSHOT.find(bytes, start, end) >= 0) context.transaction.mustBeHeld = true;
  if (reading.standardStrings && isSafe(reading.encoding)) return judgeReadable(context, bytes, start, end);
  const text = bytes.subarray(start, end);
  const changed = readable(text, reading);
  if (changed === text) return judgeReadable(context, bytes, start, end);
  return judgeReadable(context, asBuffer(changed), 0, changed.length, text);
}

/** `own`: the client's text, which is what is sent on, where the readable one differs. */
function judgeReadable(context: Context, bytes: Buffer, start: number, end: number, own?: Buffer): Judgement {
  const verdict = context.classifier.examine(bytes, start, end);
  if (verdict === 'read') return READING;
  if (verdict !== 'parse') {
    const certain = isCertain(bytes, start, end);
    const judgement =
      verdict === 'plain' ? (certain ? PLAIN_WRITE : PLAIN_MAYBE) : certain ? LOCKING_WRITE : LOCKING_MAYBE;
    return namesReadSetting(bytes.subarray(start, end)) ? { ...judgement, setsReads: true } : judgement;
  }
  const text = bytes.subarray(start, end);
  const classified = context.classifier.classify(text, context.link);
  if (classified.type === 'later') return classified;
  if (classified.type === 'syntax-error') return notUnderstood(text);
  return judgeStatements(context, classified.statements, own ?? text);
}

/**
 * The same for any text. Meanwhile nothing of the client's runs, unless it stands in the batch that the text belongs to; a cancel request ends the wait.
 */
export function* judgeLater(context: Context, bytes: Buffer, start: number, end: number): Procedure<Judged> {
  const text = bytes.subarray(start, end);
  const found: { statements?: readonly Statement[] | undefined; error?: Error; done?: true } = {};
  const settle = (result: typeof found): void => {
    Object.assign(found, result, { done: true });
    context.wake();
  };
  context.cancelled = false;
  context.waitsToRepeat = true;
  context.classifier
    .classifyLater(text, { encoding: context.link.encoding, standardStrings: context.link.standardStrings })
    .then(
      (statements) => settle({ statements }),
      (error: unknown) => settle({ error: error instanceof Error ? error : new Error(String(error)) }),
    );
  // Asked by a function: the compiler takes what was assigned for what it is for ever.
  const isCancelled = (): boolean => context.cancelled;
  while (found.done !== true && !isCancelled()) yield;
  context.waitsToRepeat = false;
  if (isCancelled()) return { type: 'refused', error: CANCELLED };
  if (found.error !== undefined) {
    context.hooks.log.warn({ err: found.error, bytes: text.length }, 'a query could not be examined');
    return { type: 'syntax-error', mayControl: true };
  }
  return found.statements === undefined ? notUnderstood(text) : judgeStatements(context, found.statements, text);
}

const asBuffer = (bytes: Uint8Array): Buffer => Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);

/** First words of what begins and ends transactions; PREPARE may be PREPARE TRANSACTION. */
const CONTROL = /^(?:begin|start|commit|end|rollback|abort|savepoint|release|prepare)\b/i;

/** A later version of PostgreSQL may understand it. */
function notUnderstood(text: Buffer): Judged {
  const pieces = split(text, 0, text.length);
  const first = pieces.next();
  const start = first.done === true ? 0 : first.value.start;
  const mayControl = CONTROL.test(text.toString('latin1', start, start + 16)) || pieces.next().done !== true;
  return { type: 'syntax-error', mayControl };
}

function judgeStatements(context: Context, statements: readonly Statement[], text: Buffer): Judged {
  if (!statements.every((statement) => isExecutable(context, statement)))
    return { type: 'refused', error: NOT_BY_EXECUTE };
  if (statements.some((statement) => isMisread(context, statement, text))) return { type: 'refused', error: MISREAD };
  context.backend.holdsCursors ||= statements.some(({ kind }) => kind.type === 'local' && kind.holdsCursor === true);
  return summarise(statements, text);
}

const MISREAD = refused(
  'this statement is not supported with backslashes in non-standard strings, or with these characters in this client_encoding',
  `Write such strings as E'...', or set client_encoding to UTF8.`,
);

/** The text that would run in its place was made of the readable one, in which some of the client's bytes are blanked. */
function isMisread({ link }: Context, { kind, start, end }: Statement, text: Buffer): boolean {
  if (insteadOf(kind) === undefined && kind.type !== 'prepare-transaction' && kind.type !== 'finish-prepared')
    return false;
  const own = text.subarray(start, end);
  return !own.equals(readable(own, link));
}

/**
 * EXECUTE can name what was prepared through the protocol, and PostgreSQL lets that be anything. Whatever the session would attend to
 * if it came by itself must not come this way.
 */
function isExecutable(context: Context, { executes }: Statement): boolean {
  if (executes === undefined) return true;
  const { kind } = context.backend.statements.find(executes);
  return kind.type === 'write' || kind.type === 'show-read-only' || (isHarmlessLocal(kind) && !changesReads(kind));
}

function summarise(statements: readonly Statement[], text: Buffer): Judged {
  if (statements.length === 0) return READING;
  if (statements.length > 1) {
    // One by one, so that those behind it are read at the new level.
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

const MARK = 'multimaster.read_';

/** Whether a statement may call set_config() for one of the settings of reads. Lower case only: SET is known from the grammar. */
const namesReadSetting = (text: Buffer): boolean => text.includes(MARK);

/** Whether a Query shows data. */
export function showsData(judgement: Judgement): boolean {
  switch (judgement.type) {
    case 'read':
    case 'plain':
      return true;
    case 'local':
    case 'single':
      return takesSnapshot(judgement.statement.kind);
    case 'several':
      return judgement.statements.some(({ kind }) => takesSnapshot(kind));
    // Whatever it turns out to be.
    case 'later':
      return true;
    case 'syntax-error':
    case 'refused':
      return false;
  }
}

/** Looks for the first word beyond white space only: behind a comment a write is found out a little later. */
function isCertain(bytes: Buffer, start: number, end: number): boolean {
  return FIRST_WORD.test(bytes.toString('latin1', start, Math.min(end, start + 64)));
}

/** What the text of a Parse is: one statement. */
export interface ParsedText {
  readonly kind: StatementKind;
  /** Of a statement that is more than a query. */
  readonly text: Buffer | undefined;
  readonly locks: boolean;
  /** See Judgement. */
  readonly query: boolean;
  readonly setsReads?: boolean | undefined;
}

/** Undefined for what can't be told at once; see `judgeLater`. */
export function judgeParse(context: Context, bytes: Buffer, start: number, end: number): ParsedText | undefined {
  const judgement = judge(context, bytes, start, end);
  return judgement.type === 'later' ? undefined : asParsed(judgement);
}

export function asParsed(judgement: Judged): ParsedText {
  switch (judgement.type) {
    case 'read':
      return PARSED_READ;
    case 'plain':
      return {
        kind: judgement.copyIn ? { type: 'write', certain: true, copyIn: true } : judgement.certain ? WRITE : MAYBE,
        text: undefined,
        locks: judgement.locks,
        query: judgement.query,
        setsReads: judgement.setsReads,
      };
    case 'local':
      return { ...about(judgement.statement), text: undefined };
    case 'single':
      return {
        ...about(judgement.statement),
        text: judgement.text.subarray(judgement.statement.start, judgement.statement.end),
      };
    case 'refused': {
      const { message, hint = '', sqlstate } = judgement.error;
      const kind: StatementKind = { type: 'unsupported', reason: message, hint, sqlstate };
      return { kind, text: undefined, locks: false, query: false };
    }
    // PostgreSQL refuses several, with an error of its own.
    case 'several':
      return { kind: MAYBE, text: undefined, locks: true, query: false };
    case 'syntax-error':
      return { kind: judgement.mayControl ? NOT_UNDERSTOOD : MAYBE, text: undefined, locks: true, query: false };
  }
}

const PARSED_READ: ParsedText = { kind: READ, text: undefined, locks: false, query: true };

/** Where PostgreSQL refuses the text as well, it does so at its Parse. */
const NOT_UNDERSTOOD = unsupported('the query is not understood', 'Send its statements one by one.');

const about = ({ kind, locks }: Statement) => ({ kind, locks, query: false });
