import { PROXY_MARK } from '../../../catalog/sql/constants.ts';
import { PgError } from '../../../runtime/errors.ts';
import { plainLiteral, quote } from '../../../runtime/sql-text.ts';
import { errorResponse, noticeResponse, readRowDescription } from '../../../wire/backend-messages.ts';
import { answered, answeredOrLost, refused } from '../../context.ts';
import type { BaseContext, ContextWith, Coroutine } from '../../context.ts';
import { describePortal, type Style } from '../../backend/injected.ts';
import { DescribingSegment } from '../../backend/segments.ts';

type KeptCursorsContext = ContextWith<'readsMayWrite'>;

/** A cursor WITH HOLD whose rows are saved in a temporary table across the commit. */
export interface KeptCursor {
  readonly name: string;
  /** The statements that declare the cursor again, restore its position and drop the table. */
  readonly statements: readonly string[];
}

const NEW_CURSORS = `SELECT pg_catalog.encode(pg_catalog.convert_to(name, pg_catalog.pg_client_encoding()), 'hex'),
  is_binary, is_scrollable
FROM pg_catalog.pg_cursors
WHERE is_holdable AND creation_time OPERATOR(pg_catalog.>=) pg_catalog.transaction_timestamp()
  AND NOT pg_catalog.current_setting('transaction_read_only')::pg_catalog.bool`;
const HAS_WRITTEN =
  ' AND pg_catalog.pg_current_xact_id_if_assigned() IS NOT NULL AND NOT multimaster.changes_only_temporary()';
/** Finds a row if the transaction has changed a table that has a deferrable trigger or constraint. */
const MAY_HAVE_DEFERRED = `SELECT FROM pg_catalog.pg_locks l
JOIN pg_catalog.pg_trigger t ON t.tgrelid OPERATOR(pg_catalog.=) l.relation
WHERE l.pid OPERATOR(pg_catalog.=) pg_catalog.pg_backend_pid() AND l.mode OPERATOR(pg_catalog.=) 'RowExclusiveLock'
  AND t.tgdeferrable LIMIT 1`;
/** At COMMIT, PostgreSQL runs a cursor's query after the deferred triggers. The proxy can run it only before them. */
const AFTER_DEFERRED = refused(
  'a cursor WITH HOLD whose query may write is not supported in a transaction with deferrable triggers or constraints',
  'Close the cursor before COMMIT, or declare it in a separate transaction.',
);

/** Whether the session may have cursors WITH HOLD, and has a temporary schema in which to save their rows. */
export const keepsCursors = ({ backend }: BaseContext): boolean =>
  backend.holdsCursors !== undefined && backend.temporary.isOpen;

/**
 * Saves the rows of the transaction's cursors WITH HOLD before COMMIT. PostgreSQL cannot prepare a transaction with
 * such a cursor, and the probe must see what the cursor's query writes. So the query runs to completion here, and
 * `restoreCursors` declares the cursor again after the commit. Returns the saved cursors, or an ErrorResponse.
 */
export function* keepCursors(context: KeptCursorsContext, style: Style): Coroutine<readonly KeptCursor[] | Buffer> {
  if (!keepsCursors(context)) return [];
  const { holdsCursors } = context.backend;
  // Cursors usually need saving only if the transaction has written. If it has not, the proxy sets it to READ ONLY
  // before COMMIT, so the cursors' queries cannot write either. That does not work inside a savepoint, because READ
  // ONLY is reset when the savepoint ends.
  const mayWrite = holdsCursors === 'writing' || context.transaction.isMarked('savepoints') || context.readsMayWrite;
  const cursors = context.injectFixed(style, NEW_CURSORS + (mayWrite ? '' : HAS_WRITTEN));
  yield* answered(cursors);
  if (cursors.rows.length > 0 && holdsCursors === 'writing') {
    const deferred = context.injectFixed(style, MAY_HAVE_DEFERRED);
    yield* answered(deferred);
    if (deferred.failed !== undefined || deferred.rows.length > 0)
      return deferred.failed ?? errorResponse(AFTER_DEFERRED);
  }
  const decode = (bytes: Buffer): string => context.decode(bytes, 0, bytes.length);
  const kept: KeptCursor[] = [];
  for (const [number, [hex, binary, scrolls]] of cursors.rows.entries()) {
    const name = decode(Buffer.from(hex ?? '', 'hex'));
    const described = context.link.add(new DescribingSegment(), describePortal(context.encode(name)));
    yield* answered(described);
    if (described.failed !== undefined) return described.failed;
    const columns = readRowDescription(described.description);
    const types = columns.map(({ type }) => type);
    const modifiers = columns.map(({ modifier }) => modifier);
    const shape = `'{${types.join()}}', '{${modifiers.join()}}'`;
    const table = `multimaster.create_cursor_table(${number}, ${shape})`;
    const keep = `multimaster.keep_cursor(${plainLiteral(name)}, ${scrolls === 't'}, ${number}, ${table})`;
    const stored = context.inject(style, `${PROXY_MARK}SELECT ${keep}`);
    yield* answered(stored);
    if (stored.failed !== undefined) return stored.failed;
    const options = `${binary === 't' ? 'BINARY ' : ''}${scrolls === 't' ? '' : 'NO '}SCROLL`;
    const list = columns.map((column, i) => `k."${i + 1}" AS ${quote(decode(column.name))}`).join(', ');
    const statements = [
      `DECLARE ${quote(name)} ${options} CURSOR WITH HOLD FOR SELECT ${list} FROM pg_temp.pgmm_cursor_${number} k ` +
        'ORDER BY k.place',
      `MOVE FORWARD ${stored.rows[0][0] ?? 0} FROM ${quote(name)}`,
      ...['BEGIN READ WRITE', `SELECT multimaster.drop_cursor_table(${number})`, 'COMMIT'],
    ];
    kept.push({ name, statements });
  }
  return cursors.failed ?? kept;
}

/** Declares the saved cursors again. The transaction has already committed, so a failure is only a warning. */
export function* restoreCursors(context: KeptCursorsContext, style: Style, kept: readonly KeptCursor[]): Coroutine {
  for (const { name, statements } of kept) {
    const steps = statements.map((sql) => context.inject(style, sql));
    yield* answeredOrLost(context, ...steps);
    const error = steps.find(({ failed }) => failed !== undefined)?.error;
    if (error === undefined) continue;
    // Close the cursor, because it may be at the wrong position.
    yield* answeredOrLost(context, context.inject(style, `CLOSE ${quote(name)}`));
    const warning = { severity: 'WARNING', detail: error.message };
    context.client.push(noticeResponse(new PgError(error.sqlstate, `cursor "${name}" could not be held`, warning)));
  }
}
