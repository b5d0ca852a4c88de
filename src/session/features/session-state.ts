import { literal } from '../../runtime/sql-text.ts';
import { TextSearch } from '../../runtime/text-search.ts';
import { type StatementKind } from '../../sql/kinds.ts';
import { maySkipChecks, REPLICATION_ROLE, resetsAll } from '../backend/replication-role.ts';
import type { BaseContext } from '../context.ts';
import type { Style } from '../backend/injected.ts';
import type { Prepared } from '../backend/statements.ts';

const reportSessionSql = (names = 'NULL', ofUser = 'NULL'): string =>
  `multimaster.tell_session(${names}, ${ofUser}, pg_catalog.current_schemas(false))`;

/**
 * The other nodes verify some generated columns by checksum (catalog/sql/replay/generated-columns.sql). If the
 * transaction has written such columns, this expression sends those nodes the session's settings. The server evaluates
 * the condition, because the proxy does not yet know the tables that the transaction itself has created.
 */
const REPORT_FOR_CHECKSUMS = `CASE WHEN pg_catalog.current_setting('multimaster.checksums', true)
  OPERATOR(pg_catalog.<>) '' THEN ${reportSessionSql()} END`;

/** Reports that foreign key checks may have been skipped, so that the other nodes accept rows without a parent. */
const REPORT_SKIPPED = `CASE WHEN multimaster.emit_message('pgmm:may-skip', '') IS NULL THEN '' END`;

/** Returns the probe's expressions that send the session's state to the other nodes. Each evaluates to NULL. */
export function sessionExpression(context: BaseContext): string {
  const session = settingsExpression(context) ?? REPORT_FOR_CHECKSUMS;
  return context.transaction.isMarked('may skip checks') ? `${REPORT_SKIPPED}, ${session}` : session;
}

/**
 * Returns an SQL expression that sends the session's settings and role to the other nodes, which need them to replay
 * the rows written so far. Undefined if no value computed for a row depends on the session, so that ordinary writes
 * cost nothing extra.
 */
function settingsExpression({ classifier }: BaseContext): string | undefined {
  const depends = classifier.dependsOnSession;
  if (depends === undefined) return undefined;
  if (depends === 'unknown') return reportSessionSql();
  return reportSessionSql(literal(`{${depends.names.join(',')}}`), String(depends.ofUser));
}

/**
 * Matches texts that may change settings or the role. It also matches an UPDATE whose SET clause begins a line, which
 * only costs an extra query.
 */
const CHANGES_SETTINGS = TextSearch.of(/(?:^|[;\n]|\*\/)[^\S\n]*(?:set|reset|discard)\b|set_config/i);
const SET_CONFIG = TextSearch.of(/set_config/i);

/** Reports to the other nodes whether foreign keys were checked for the rows written since the previous report. */
const REPORT_CHECKS = `multimaster.emit_message(CASE
  WHEN pg_catalog.current_setting('session_replication_role') OPERATOR(pg_catalog.=) 'replica'
  THEN 'pgmm:unchecked' ELSE 'pgmm:checked' END, '')::pg_catalog.text`;

/**
 * Records that a statement may skip foreign key checks. The other nodes are informed only at COMMIT. Informing them
 * takes a query, which at this point could make the transaction take its snapshot too early.
 */
export function recordSkippedChecks({ transaction }: BaseContext): void {
  transaction.mark('may skip checks');
}

/**
 * Sends the other nodes the session's settings before an Execute that may change them. The caller must first wait for
 * the replies to all earlier messages.
 */
export function reportBeforeExecute(context: BaseContext, { checks }: Prepared): void {
  if (checks === 'may skip') recordSkippedChecks(context);
  else reportSessionState(context, 'extended', checks === 'switches', true);
}

/**
 * Sends the other nodes the session's settings before a Parse that mentions set_config(). Applies only inside a
 * transaction block, to the first message of an extended-protocol batch.
 */
export function reportBeforeParse(context: BaseContext, message: Buffer): void {
  const { link, classifier, transaction } = context;
  if (link.status !== 'T' || link.open !== undefined || !transaction.hasRun) return;
  if (classifier.dependsOnSession !== undefined && SET_CONFIG.finds(message))
    reportSessionState(context, 'extended', false, true);
}

/**
 * Sends the other nodes the session's settings before a Query that may change them inside a transaction block. The rows
 * written so far must be replayed under the old settings. Changes inside the client's functions are not detected.
 *
 * Nothing is sent before the transaction's first statement: sending takes a snapshot, after which PostgreSQL refuses
 * SET TRANSACTION ISOLATION LEVEL.
 */
export function reportBeforeChange(context: BaseContext, message: Buffer): void {
  const { link } = context;
  if (link.status !== 'T' || link.open !== undefined) return;
  if (maySkipChecks(message)) recordSkippedChecks(context);
  if (!context.transaction.hasRun) return;
  const ofChecks = REPLICATION_ROLE.finds(message);
  const ofSession = context.classifier.dependsOnSession !== undefined && CHANGES_SETTINGS.finds(message);
  reportSessionState(context, 'simple', ofChecks, ofSession);
}

/**
 * Sends the session's settings to the other nodes before a RESET ALL discards them. Called by `Script`, which runs the
 * statements of a Query one at a time.
 */
export function reportBeforeReset(context: BaseContext, kind: StatementKind): void {
  if (resetsAll(kind) && context.link.status === 'T' && context.transaction.hasRun)
    reportSessionState(context, 'simple', true, true);
}

/**
 * Reports the session's state to the other nodes, if the transaction has written. `ofChecks` includes whether foreign
 * keys were checked, and `ofSession` includes the session's settings.
 */
function reportSessionState(context: BaseContext, style: Style, ofChecks: boolean, ofSession: boolean): void {
  const session = ofSession ? settingsExpression(context) : undefined;
  const reports = [...(ofChecks ? [REPORT_CHECKS] : []), ...(session === undefined ? [] : [session])];
  if (reports.length === 0) return;
  const all = `pg_catalog.concat(${reports.join(', ')})`;
  context.inject(style, `SELECT CASE WHEN pg_catalog.pg_current_xact_id_if_assigned() IS NOT NULL THEN ${all} END`);
}
