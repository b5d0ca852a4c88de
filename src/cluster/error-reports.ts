import type { ErrorReport } from '../commit/core/types.ts';
import { PgError } from '../runtime/errors.ts';

export function toPgError({ sqlstate, message, detail, hint, fields }: ErrorReport): PgError {
  return new PgError(sqlstate, message, { detail, hint, ...(fields && { fields }) });
}

export function toReport({ sqlstate, message, detail, hint, fields }: PgError): ErrorReport {
  return { sqlstate, message, detail, hint, fields: { ...fields } };
}

/** PostgreSQL's fields for schema, table, column, type and constraint, and for the place in its source code. */
const FIELDS_WITHOUT_DATA = new Set('stcdnFLR');

/**
 * Returns what a client may see of another node's error. That node replays as a superuser, so PostgreSQL writes rows
 * into DETAIL and CONTEXT that it would hide from the client. The DETAIL of a constraint violation stays if it shows
 * only the table that the error names: the session then checks the client's privileges on that table
 * (session/commit/violation.ts).
 */
export function withoutHiddenData(report: ErrorReport): ErrorReport {
  const fields = Object.entries(report.fields ?? {}).filter(([code]) => FIELDS_WITHOUT_DATA.has(code));
  return { ...report, detail: keepsDetail(report) ? report.detail : undefined, fields: Object.fromEntries(fields) };
}

function keepsDetail({ sqlstate, detail = '', fields = {} }: ErrorReport): boolean {
  if (sqlstate.startsWith('23'))
    return 's' in fields && 't' in fields && !detail.includes(' is still referenced from ');
  // Field R names a routine of PostgreSQL. An error without it comes from the proxy.
  if (!('R' in fields)) return true;
  const isOfOwnFunction = 'W' in fields && fields['W'].startsWith('PL/pgSQL function multimaster.');
  return (isOfOwnFunction && fields['R'] === 'exec_stmt_raise') || /^It happened on node \d+\.$/.test(detail);
}
