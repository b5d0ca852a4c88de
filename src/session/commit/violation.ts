import { PgError } from '../../runtime/errors.ts';
import { textOf } from '../../runtime/sql-text.ts';
import type { Style } from '../backend/injected.ts';
import { answeredOrLost } from '../context.ts';
import type { Context, Coroutine } from '../context.ts';

/** True for a constraint violation whose DETAIL may show the values of a row. */
export const showsRow = ({ sqlstate, detail }: PgError): boolean => sqlstate.startsWith('23') && detail !== undefined;

/**
 * Removes the DETAIL from a constraint violation that another node has found, unless the client can read every row and
 * column of the table. PostgreSQL's own rule is slightly looser: it also shows the DETAIL to a client that can read
 * only the key's columns. Call this after the transaction has ended.
 */
export function* redactDetail(context: Context, style: Style, error: PgError): Coroutine<PgError> {
  const { sqlstate, message, hint, fields } = error;
  if ('s' in fields && 't' in fields && context.gate === undefined && !context.backend.isLost) {
    const readable = context.inject(style, readableSql(fields['s'], fields['t']));
    yield* answeredOrLost(context, readable);
    if (readable.rows.length > 0) return error;
  }
  return new PgError(sqlstate, message, { hint, fields });
}

const readableSql = (schema: string, table: string): string => `SELECT 1
FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid OPERATOR(pg_catalog.=) c.relnamespace
WHERE n.nspname OPERATOR(pg_catalog.=) ${textOf(schema)} AND c.relname OPERATOR(pg_catalog.=) ${textOf(table)}
  AND pg_catalog.has_table_privilege(c.oid, 'SELECT') AND NOT pg_catalog.row_security_active(c.oid)`;
