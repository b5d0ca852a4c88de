import type { Context, Coroutine } from '../context.ts';
import { asParsed, classify } from './classify.ts';
import type { ParsedText } from './classify.ts';
import { concernsSession } from './route.ts';
import { parseMessage } from '../backend/injected.ts';
import { isAlwaysRetried, textAllowsRetry, isRepeatable } from './repeatable.ts';
import { asksPrepared } from './prepared-view.ts';
import { eraseProxyMark } from './proxy-mark.ts';
import { mayHaveAlias, UNKNOWN, type Prepared } from '../backend/statements.ts';
import { readParse } from '../../wire/frontend-fields.ts';
import type { ParseFields } from '../../wire/frontend-fields.ts';
import { withDenials } from '../../sql/advisory-locks/advisory.ts';
import { changesReads, rewriteOf, isCommitOrPrepare, mayCommit } from '../../sql/kinds.ts';
import { checksOf } from '../backend/replication-role.ts';
import { classifyLater } from './classify-later.ts';
import { recordText, statementWords } from './effects.ts';
import { asksProxy } from './find-questions.ts';

export interface RegisteredParse {
  readonly prepared: Prepared;
  /** The Parse message to send instead of the client's, if the statement was rewritten. */
  readonly replacement: Buffer | undefined;
}

/**
 * Classifies a Parse, and records the statement under its name. BEGIN is rewritten with READ WRITE, because the
 * backend's default is read-only. SHOW default_transaction_read_only is rewritten to return the client's value. Returns
 * undefined if the text needs the parser thread; see `registerParseOrWait`.
 */
export function registerParse(
  context: Context,
  bytes: Buffer,
  start: number,
  end: number,
): RegisteredParse | undefined {
  const fields = readParse(bytes, start, end);
  if (fields === undefined) return { prepared: UNKNOWN, replacement: undefined };
  eraseProxyMark(bytes, fields.textStart, fields.textEnd);
  const query = classify(context, bytes, fields.textStart, fields.textEnd);
  recordText(context, query, bytes, fields.textStart, fields.textEnd);
  return query.type === 'later' ? undefined : register(context, bytes, { start, end, fields }, asParsed(query));
}

/** Like `registerParse`, but waits for the parser thread if the text needs it. */
export function* registerParseOrWait(
  context: Context,
  bytes: Buffer,
  start: number,
  end: number,
): Coroutine<RegisteredParse> {
  const known = registerParse(context, bytes, start, end);
  const fields = readParse(bytes, start, end);
  if (known !== undefined || fields === undefined) return known ?? { prepared: UNKNOWN, replacement: undefined };
  const parsed = asParsed(yield* classifyLater(context, bytes, fields.textStart, fields.textEnd));
  return register(context, bytes, { start, end, fields }, parsed);
}

function register(
  context: Context,
  bytes: Buffer,
  { start, end, fields }: { start: number; end: number; fields: ParseFields },
  { kind, text, locks, query, setsReads }: ParsedText,
): RegisteredParse {
  const { name, nameEnd, textStart, textEnd } = fields;
  // If the proxy has rewritten a schema statement, keep the rewritten text. The other nodes must run the same text as
  // this node.
  const kept = kind.type === 'ddl' ? (kind.instead?.sql ?? text) : text;
  const needsText = kind.type === 'ddl' || kind.type === 'job' || mayCommit(kind) || concernsSession(kind);
  const ends = kind.type === 'commit' || kind.type === 'prepare-transaction';
  const whole = ends ? Buffer.from(bytes.subarray(textStart, textEnd)) : needsText ? (kept ?? '') : undefined;
  // Avoid spread syntax here: V8 would create a hidden class per object, and some clients send a Parse for every query.
  const prepared: Prepared = {
    name,
    kind,
    text: whole === undefined ? undefined : context.clientText(whole),
    edition: context.classifier.unsafeSince.edition,
    locks,
    source:
      kind.type === 'write' || kind.type === 'locking' || kind.fills || locks
        ? sourceOf(bytes, fields, end)
        : undefined,
    readText: kind.type === 'read' ? copyIfNamed(name, bytes.subarray(textStart, textEnd)) : undefined,
    words: statementWords(context, kind, bytes, textStart, textEnd),
    asksProxy: asksProxy(bytes, textStart, textEnd),
    asksPrepared: asksPrepared(bytes, textStart, textEnd),
    setsReads: setsReads === true || changesReads(kind),
    checks: checksOf(kind, bytes.subarray(textStart, textEnd)),
    parameterTypes: kind.type === 'lock' || mayCommit(kind) ? Buffer.from(bytes.subarray(textEnd + 1, end)) : undefined,
    repeatable: isAlwaysRetried(kind)
      ? textAllowsRetry(context, bytes, textStart, textEnd)
      : query && setsReads !== true && isRepeatable(context, bytes, textStart, textEnd),
  };
  context.backend.statements.addPending(prepared);
  const rewritten = replacementText(context, prepared, text);
  if (rewritten === undefined) return { prepared, replacement: undefined };
  const replacement = parseMessage(
    bytes.subarray(start + 5, nameEnd),
    context.encode(rewritten),
    bytes.subarray(textEnd + 1, end),
  );
  return { prepared, replacement };
}

/**
 * Copies part of a named statement's Parse, so that the long-lived statement does not retain the whole input buffer.
 */
const copyIfNamed = (name: string, part: Buffer): Buffer => (name === '' ? part : Buffer.from(part));

function sourceOf(bytes: Buffer, { name, textStart, textEnd }: ParseFields, end: number): Prepared['source'] {
  const rest = copyIfNamed(name, bytes.subarray(textStart, end));
  return { text: rest.subarray(0, textEnd - textStart), parameterTypes: rest.subarray(textEnd - textStart + 1) };
}

function replacementText(context: Context, { name, kind }: Prepared, text: Buffer | undefined): string | undefined {
  // The proxy commits with statements of its own, and forwards the client's only if there is nothing to commit. If the
  // client runs this one under an alias that the proxy does not recognize, it must not commit on this node alone.
  if (isCommitOrPrepare(kind) && mayHaveAlias(name))
    return kind.type === 'commit' && kind.chain ? 'ROLLBACK AND CHAIN' : 'ROLLBACK';
  if (kind.type === 'lock')
    return kind.locks.calls.some(({ effect }) => effect === 'try')
      ? withDenials(text === undefined ? '' : context.decode(text, 0, text.length), kind.locks)
      : undefined;
  if (kind.type === 'begin') return kind.readWrite;
  if (kind.type !== 'show-read-only' || kind.name === 'transaction_read_only') return rewriteOf(kind)?.sql;
  return `SELECT '${context.link.clientReadOnly ? 'on' : 'off'}'::pg_catalog.text AS ${kind.name}`;
}
