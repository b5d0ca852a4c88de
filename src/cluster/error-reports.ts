import { GENERATED_DIFFERS } from '../catalog/sql/constants.ts';
import type { ErrorReport } from '../commit/core/types.ts';
import { PgError } from '../runtime/errors.ts';
import type { NodeId } from '../runtime/ids.ts';
import { DATA_DIFFERS } from '../replication/apply/transaction-replay.ts';

export function toPgError({ sqlstate, message, detail, hint, fields }: ErrorReport): PgError {
  return new PgError(sqlstate, message, { detail, hint, ...(fields && { fields }) });
}

export function toReport({ sqlstate, message, detail, hint, fields }: PgError): ErrorReport {
  return { sqlstate, message, detail, hint, fields: { ...fields } };
}

/**
 * The codes of the ErrorResponse fields that cannot contain row data: schema, table, column, data type, constraint, and
 * source file, line and routine.
 */
const FIELDS_WITHOUT_DATA = new Set('stcdnFLR');

/**
 * Removes row data that a client must not see from another node's error. That node replays as a superuser, so its
 * DETAIL and CONTEXT can quote rows that PostgreSQL would hide from the client.
 *
 * A constraint violation keeps its DETAIL if the quoted values come from the table that the error names. The session
 * then checks the client's privileges on that table (session/commit/violation.ts).
 */
export function withoutHiddenData(report: ErrorReport): ErrorReport {
  const fields = Object.entries(report.fields ?? {}).filter(([code]) => FIELDS_WITHOUT_DATA.has(code));
  return { ...report, detail: keepsDetail(report) ? report.detail : undefined, fields: Object.fromEntries(fields) };
}

/** The errors by which a replay detects a difference: in rows or definitions, a missing object, or a computed value. */
const DIFFERENCES = new Set(['XX001', '3D000', '42P01', '42703', GENERATED_DIFFERS]);

/**
 * Rewrites an error of `peer` for a client of `origin`, to whom "this node" would mean the origin. A difference names
 * both nodes, because either can be the wrong one.
 */
export function withNodeNames(report: ErrorReport, peer: NodeId, origin: NodeId): ErrorReport {
  const message = report.message.replace(/(?<=(does not exist|is not replicated) on )this node$/, `node ${peer}`);
  if (!DIFFERENCES.has(report.sqlstate)) return { ...report, message };
  const cause = report.detail === DATA_DIFFERS ? 'The data of these two nodes differs.' : (report.detail ?? '');
  const detail = `Node ${peer} could not replay the transaction from node ${origin}. ${cause}`.trimEnd();
  return { ...report, message, detail };
}

function keepsDetail({ sqlstate, detail = '', fields = {} }: ErrorReport): boolean {
  if (sqlstate.startsWith('23'))
    return 's' in fields && 't' in fields && !detail.includes(' is still referenced from ');
  // Field R names a routine of PostgreSQL. An error without it comes from the proxy.
  if (!('R' in fields)) return true;
  const isOfOwnFunction = 'W' in fields && fields['W'].startsWith('PL/pgSQL function multimaster.');
  return (isOfOwnFunction && fields['R'] === 'exec_stmt_raise') || /^It happened on node \d+\.$/.test(detail);
}
