import { literal } from '../../runtime/sql-text.ts';
import { type StatementKind } from '../../sql/kinds.ts';
import { maySkipChecks, namesCheckSetting, resetsAll } from '../backend/check-setting.ts';
import type { Context } from '../context.ts';
import type { Style } from '../backend/injected.ts';
import type { Prepared } from '../backend/statements.ts';

const tellSession = (names = 'NULL', ofUser = 'NULL'): string =>
  `multimaster.tell_session(${names}, ${ofUser}, pg_catalog.current_schemas(false))`;

/**
 * The transaction itself may have made the first table that has checksums (catalog/sql/replay/generated-columns.sql).
 */
const TELL_FOR_CHECKSUMS = `CASE WHEN pg_catalog.current_setting('multimaster.checksums', true)
  OPERATOR(pg_catalog.<>) '' THEN ${tellSession()} END`;

/** The other nodes let rows without a parent pass. */
const TELL_SKIPPED = `CASE WHEN multimaster.emit_message('pgmm:may-skip', '') IS NULL THEN '' END`;

/** For the close look at COMMIT: a list of expressions whose values are null. */
export function sessionExpression(context: Context): string {
  const session = settingsExpression(context) ?? TELL_FOR_CHECKSUMS;
  return context.transaction.isMarked('may skip checks') ? `${TELL_SKIPPED}, ${session}` : session;
}

/**
 * Tells the other nodes by which settings, and as whom, the rows were written that the transaction has written so far.
 * Undefined where nothing that is computed with a row depends on it: an ordinary write asks for nothing.
 */
function settingsExpression({ classifier }: Context): string | undefined {
  const depends = classifier.dependsOnSession;
  if (depends === undefined) return undefined;
  if (depends === 'unknown') return tellSession();
  return tellSession(literal(`{${depends.names.join(',')}}`), String(depends.ofUser));
}

/**
 * What may change settings or the role. SET at the beginning of a line can belong to an UPDATE, which costs a question.
 */
const CHANGES_SETTINGS = /(?:^|[;\n]|\*\/)\s*(?:set|reset|discard)\b|set_config/i;

/** Tells the other nodes whether anybody has checked the foreign keys of the rows since it was told last. */
const TELL_CHECKS = `multimaster.emit_message(CASE WHEN pg_catalog.current_setting('session_replication_role') OPERATOR(pg_catalog.=) 'replica'
  THEN 'pgmm:unchecked' ELSE 'pgmm:checked' END, '')::pg_catalog.text`;

/** Records that a text may skip foreign key checks. It is sent at COMMIT, as a query now would take a snapshot. */
export function noteSkippedChecks({ transaction }: Context): void {
  transaction.mark('may skip checks');
}

/** Between two parts of a batch. */
export function tellBeforeExecute(context: Context, { checks }: Prepared): void {
  if (checks === 'may skip') noteSkippedChecks(context);
  else tellOfRows(context, 'extended', checks === 'switches', true);
}

/** Before a Parse that begins a batch in a block: a query may call set_config(). */
export function tellBeforeParse(context: Context, message: Buffer): void {
  const { link, classifier, transaction } = context;
  if (link.status !== 'T' || link.open !== undefined || !transaction.hasRun) return;
  if (classifier.dependsOnSession !== undefined && /set_config/i.test(message.toString('latin1')))
    tellOfRows(context, 'extended', false, true);
}

/**
 * Before a Query of the client's in a transaction block: where its text may change settings, the rows so far were
 * written by the ones before. What a function of the client's changes inside is not seen. Not before anything has run:
 * the question takes a snapshot, behind which PostgreSQL refuses SET TRANSACTION ISOLATION LEVEL.
 */
export function tellBeforeChange(context: Context, message: Buffer): void {
  const { link } = context;
  if (link.status !== 'T' || link.open !== undefined) return;
  if (maySkipChecks(message)) noteSkippedChecks(context);
  if (!context.transaction.hasRun) return;
  const ofChecks = namesCheckSetting(message);
  const ofSession =
    context.classifier.dependsOnSession !== undefined && CHANGES_SETTINGS.test(message.toString('latin1'));
  tellOfRows(context, 'simple', ofChecks, ofSession);
}

/** Before a statement of a Query that is not passed on as it is. */
export function tellBeforeReset(context: Context, kind: StatementKind): void {
  if (resetsAll(kind) && context.link.status === 'T' && context.transaction.hasRun)
    tellOfRows(context, 'simple', true, true);
}

/** How the rows so far were written. */
function tellOfRows(context: Context, style: Style, ofChecks: boolean, ofSession: boolean): void {
  const session = ofSession ? settingsExpression(context) : undefined;
  const told = [...(ofChecks ? [TELL_CHECKS] : []), ...(session === undefined ? [] : [session])];
  if (told.length === 0) return;
  const all = `pg_catalog.concat(${told.join(', ')})`;
  context.inject(style, `SELECT CASE WHEN pg_catalog.pg_current_xact_id_if_assigned() IS NOT NULL THEN ${all} END`);
}
