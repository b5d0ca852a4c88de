import { PROXY_MARK } from '../../catalog/sql/proxy-calls.ts';
import { PgError } from '../../runtime/errors.ts';
import { plainLiteral, quote } from '../../runtime/sql-text.ts';
import { noticeResponse, readRowDescription } from '../../wire/backend-messages.ts';
import { answered, answeredOrLost } from '../context.ts';
import type { Context, Procedure } from '../context.ts';
import { describePortal, type Style } from '../backend/injected.ts';
import { DescribingSegment } from '../backend/segments.ts';

/** A cursor WITH HOLD whose rows are in a table of the session's. */
export interface KeptCursor {
  readonly name: string;
  /** What makes it a cursor again, at the position that it had. */
  readonly statements: readonly string[];
}

const NEW_CURSORS = `SELECT pg_catalog.encode(pg_catalog.convert_to(name, pg_catalog.pg_client_encoding()), 'hex'), is_binary, is_scrollable
FROM pg_catalog.pg_cursors WHERE is_holdable AND creation_time OPERATOR(pg_catalog.>=) pg_catalog.transaction_timestamp()
  AND NOT pg_catalog.current_setting('transaction_read_only')::pg_catalog.bool`;
const HAS_WRITTEN =
  ' AND pg_catalog.pg_current_xact_id_if_assigned() IS NOT NULL AND NOT multimaster.changes_only_temporary()';

/**
 * Before COMMIT of a block. PostgreSQL prepares no transaction with a cursor WITH HOLD: so its query runs to its end
 * now, as it would at COMMIT, and the cursor is declared anew afterwards. Or the error, which has ended the
 * transaction.
 */
export function* keepCursors(context: Context, style: Style): Procedure<readonly KeptCursor[] | Buffer> {
  if (!context.backend.holdsCursors || !context.backend.temporary.isOpen) return [];
  // Behind savepoints nothing could keep such a query from writing at a plain COMMIT.
  const asked = context.injectFixed(style, NEW_CURSORS + (context.transaction.savepoints ? '' : HAS_WRITTEN));
  yield* answered(asked);
  const decode = (bytes: Buffer): string => context.decode(bytes, 0, bytes.length);
  const kept: KeptCursor[] = [];
  for (const [number, [hex, binary, scrolls]] of asked.rows.entries()) {
    const name = decode(Buffer.from(hex ?? '', 'hex'));
    const described = context.link.add(new DescribingSegment(), describePortal(context.encode(name)));
    yield* answered(described);
    if (described.failed !== undefined) return described.failed;
    const columns = readRowDescription(described.description);
    const shape = `'{${columns.map(({ type }) => type).join()}}', '{${columns.map(({ modifier }) => modifier).join()}}'`;
    const table = `multimaster.create_cursor_table(${number}, ${shape})`;
    const keep = `multimaster.keep_cursor(${plainLiteral(name)}, ${scrolls === 't'}, ${number}, ${table})`;
    const stored = context.inject(style, `${PROXY_MARK}SELECT ${keep}`);
    yield* answered(stored);
    if (stored.failed !== undefined) return stored.failed;
    const options = `${binary === 't' ? 'BINARY ' : ''}${scrolls === 't' ? '' : 'NO '}SCROLL`;
    const list = columns.map((column, i) => `k."${i + 1}" AS ${quote(decode(column.name))}`).join(', ');
    const statements = [
      `DECLARE ${quote(name)} ${options} CURSOR WITH HOLD FOR SELECT ${list} FROM pg_temp.pgmm_cursor_${number} k ORDER BY k.place`,
      `MOVE FORWARD ${stored.rows[0][0] ?? 0} FROM ${quote(name)}`,
      ...['BEGIN READ WRITE', `SELECT multimaster.drop_cursor_table(${number})`, 'COMMIT'],
    ];
    kept.push({ name, statements });
  }
  return asked.failed ?? kept;
}

/** Behind the transaction, which no error can undo any more. */
export function* restoreCursors(context: Context, style: Style, kept: readonly KeptCursor[]): Procedure {
  for (const { name, statements } of kept) {
    const steps = statements.map((sql) => context.inject(style, sql));
    yield* answeredOrLost(context, ...steps);
    const error = steps.find(({ failed }) => failed !== undefined)?.error;
    if (error === undefined) continue;
    // Better no cursor than one at another position.
    yield* answeredOrLost(context, context.inject(style, `CLOSE ${quote(name)}`));
    const warning = { severity: 'WARNING', detail: error.message };
    context.client.push(noticeResponse(new PgError(error.sqlstate, `cursor "${name}" could not be held`, warning)));
  }
}
