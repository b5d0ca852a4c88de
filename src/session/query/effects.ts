import { setImmediate } from 'node:timers/promises';
import { TIME_SLICE } from '../../runtime/pace.ts';
import { needsPauses, searchAhead, TextSearch } from '../../runtime/text-search.ts';
import { changesReads, isBeginOrCommit, isSetting, rewriteOf, serializesOf, takesSnapshot } from '../../sql/kinds.ts';
import type { StatementKind } from '../../sql/kinds.ts';
import type { WordHashes } from '../../sql/side-effects.ts';
import { REPLICATION_ROLE } from '../backend/replication-role.ts';
import type { BaseContext, Context, ContextWith, Coroutine } from '../context.ts';
import { watch } from '../wait.ts';
import type { Classification, Classified } from './classify.ts';
import { mayEndReadOnly, recordAccessMode, recordModes } from '../features/lease/lease.ts';
import { SETS_LOCAL_TIMEOUT } from '../features/lease/local-timeouts.ts';
import { SET_CONFIG } from '../../catalog/model/expression.ts';
import { noticeResponse } from '../../wire/backend-messages.ts';

const EXPORTS_SNAPSHOT = TextSearch.of(/pg_export_snapshot\(/, 'pg_export_snapshot(');
const MAX_SET_BYTES = 4096;

/**
 * Records the properties of a Query's or Parse's text that matter to later statements or at commit, such as exported
 * snapshots, local timeouts and cursors WITH HOLD.
 */
export function recordText(context: Context, query: Classification, bytes: Buffer, start: number, end: number): void {
  if (!needsPauses(end - start)) search(context, bytes, start, end);
  if (context.link.status === 'T' && mayEndReadOnly(context))
    recordAccessMode(context, bytes.subarray(start, Math.min(end, start + MAX_SET_BYTES)));
  recordClassification(context, query);
}

/**
 * Completes `recordText` for a long text, which always goes to the parser thread, and prepares all later searches in
 * it. Other sessions run meanwhile.
 */
export function* searchLongText(context: BaseContext, text: Buffer): Coroutine {
  if (!needsPauses(text.length)) return;
  const slices = searchAhead(text);
  for (let began = -Infinity; slices.next().done !== true;) {
    if (performance.now() - began < TIME_SLICE) continue;
    const pause = watch(context, setImmediate());
    while (!pause.isOver()) yield;
    began = performance.now();
  }
  search(context, text, 0, text.length);
}

function search({ link, transaction, backend }: BaseContext, bytes: Buffer, start: number, end: number): void {
  if (link.status === 'T' && EXPORTS_SNAPSHOT.finds(bytes, start, end)) transaction.mark('unpreparable');
  backend.usesLocalTimeouts ||= SETS_LOCAL_TIMEOUT.finds(bytes, start, end);
  backend.maySkipChecks ||= REPLICATION_ROLE.finds(bytes, start, end);
  backend.attemptTraces.recordText(bytes, start, end);
}

/** Records a text's cursors WITH HOLD, and sends its warning unless that repeats the session's last one. */
export function recordClassification(
  context: ContextWith<'lastWarning'>,
  { holdsCursor, warning }: Classification,
): void {
  context.backend.recordCursors(holdsCursor);
  if (warning !== undefined && warning.message !== context.lastWarning?.notice.message)
    context.lastWarning = { notice: warning, isSent: false };
  // In a pipeline, the client may be receiving a long row. The warning then precedes a later statement.
  if (context.lastWarning?.isSent !== false || context.link.midMessage) return;
  context.lastWarning.isSent = true;
  context.client.push(noticeResponse(context.lastWarning.notice));
}

/**
 * Records that a Query may change the default isolation level, or a read setting such as multimaster.read_level. In a
 * Query of several statements, `Script` tracks the read settings itself.
 */
export function recordSettings(context: Context, query: Classified): void {
  if (query.type === 'plain' ? query.setsReads === true : query.type === 'local' && changesReads(query.statement.kind))
    context.reads.expectChange();
  if (query.type === 'local' || query.type === 'single') recordDefaultLevel(context, query.statement.kind);
  else if (query.type === 'several') for (const { kind } of query.statements) recordDefaultLevel(context, kind);
}

/** Records that a FunctionCall may change a read setting, and returns the OID of its function. */
export function recordFunctionCall(context: Context, message: Buffer): number {
  const oid = message.length >= 9 ? message.readUInt32BE(5) : 0;
  if (oid === SET_CONFIG) context.reads.expectChange();
  return oid;
}

/** Records whether a statement may change the isolation level of the session's later transactions. */
export function recordDefaultLevel(context: Context, kind: StatementKind): void {
  if (serializesOf(kind) === 'session') context.modes.serializableDefaultRequested();
  else if (kind.type === 'set-read-only' || (kind.type === 'local' && !takesSnapshot(kind)))
    context.modes.settingsMayChange();
}

/**
 * Returns the words of a statement that side-effect analysis must check, or undefined if the statement rules out the
 * fast path. BEGIN, COMMIT, savepoints and NOTIFY run no user code, whatever names they contain.
 */
export function statementWords(
  { classifier, link }: Context,
  kind: StatementKind | undefined,
  bytes: Buffer,
  start: number,
  end: number,
): WordHashes | undefined {
  if (kind !== undefined && (isBeginOrCommit(kind) || kind.type === 'savepoint' || rewriteOf(kind)?.tag === 'NOTIFY'))
    return [];
  return classifier.words(bytes, start, end, link, kind?.type === 'lock');
}

/** Records that the current Query is about to run in the open transaction block. */
export function recordInBlock(context: Context, query: Classified): void {
  const { bytes, start, end } = context.stream;
  const sets = query.type === 'local' && isSetting(query.statement.kind);
  const words = statementWords(
    context,
    query.type === 'single' ? query.statement.kind : undefined,
    bytes,
    start + 5,
    end - 1,
  );
  if (sets) recordModes(context, bytes.subarray(start + 5, end - 1));
  context.willRun(mayLock(query), sets, words);
}

/** Whether a Query may lock rows or tables. False for type 'several', because `Script` checks each statement itself. */
function mayLock(query: Classified): boolean {
  switch (query.type) {
    case 'plain':
      return query.locks;
    case 'local':
    case 'single':
      return query.statement.locks;
    default:
      return false;
  }
}
