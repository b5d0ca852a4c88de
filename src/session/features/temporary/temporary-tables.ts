import type { AnnouncedDdl } from '../../../ports/schema.ts';
import { PgError } from '../../../runtime/errors.ts';
import { TextSearch } from '../../../runtime/text-search.ts';
import type { StatementKind } from '../../../sql/kinds.ts';
import type { StatementFacts } from '../../../sql/schema/statement-facts.ts';
import { analyzeText } from '../../analyze-text.ts';
import { answered, answeredOrLost } from '../../context.ts';
import type { BaseContext, ContextWith, Coroutine } from '../../context.ts';
import type { Style } from '../../backend/injected.ts';
import type { ClientText } from '../../backend/statements.ts';
import { failureOf } from '../../commit/rollback.ts';
import { recordDefinition, type AdvisoryContext } from '../advisory-locks/unforeseen.ts';
import { dropsTemporaryNames, recordTemporaryDdl } from './temporary-names.ts';
import type { InjectedSegment } from '../../backend/segments.ts';

type TemporaryContext = AdvisoryContext & ContextWith<'onLost'>;

const OPEN = ['BEGIN READ WRITE', 'SELECT multimaster.open_temporary_schema()', 'COMMIT'];

/**
 * Creates the session's temporary schema in a separate transaction, because a transaction that creates it cannot be
 * prepared. Must be called before any transaction that may create a temporary table. That includes every explicit
 * transaction block, whose statements are not known in advance.
 */
export function openTemporarySchema(context: TemporaryContext, style: Style): void {
  if (context.backend.temporary.isOpen || context.ddl.temporaryTables !== true || context.link.clientReadOnly) return;
  const [, opened] = OPEN.map((sql) => context.injectFixed(style, sql));
  context.backend.temporary.opened = opened;
}

/**
 * Creates the temporary schema before an implicit transaction that needs it, either for a temporary object or to save
 * the rows of a cursor WITH HOLD.
 */
export function openIfNeeded(context: TemporaryContext, style: Style, makesTemporary = false): void {
  if (makesTemporary || context.backend.holdsCursors !== undefined) openTemporarySchema(context, style);
}

/**
 * Runs the ON COMMIT actions of temporary tables, before the probe. The argument of apply_on_commit() is true if the
 * deferred triggers have already fired, which is the case at a procedure's gate.
 */
export function sendOnCommit(context: TemporaryContext, style: Style): InjectedSegment | undefined {
  const { backend, transaction, gate } = context;
  if (!backend.temporary.actsAtCommit || transaction.clientPrepared !== undefined) return undefined;
  return context.injectFixed(style, `SELECT multimaster.apply_on_commit(${gate !== undefined})`);
}

/** True if the ON COMMIT clauses could not be carried out within the transaction. */
export const isOnCommitDue = ({ transaction }: TemporaryContext): boolean =>
  transaction.beforeProbe?.onCommit?.rows.at(0)?.[0] === 'f';

const LATE_ON_COMMIT = [
  'BEGIN ISOLATION LEVEL READ COMMITTED, READ WRITE',
  'SET LOCAL statement_timeout = 0',
  'SET LOCAL synchronous_commit = off',
  'SELECT multimaster.apply_on_commit(true)',
  'COMMIT',
];

/**
 * Runs the ON COMMIT actions after the commit. A failure terminates the session, which would otherwise see rows that
 * should have been removed.
 */
export function* applyOnCommit(context: TemporaryContext, style: Style): Coroutine {
  const steps = LATE_ON_COMMIT.map((sql) => context.injectFixed(style, sql));
  yield* answeredOrLost(context, ...steps);
  const err = steps.find(({ failed }) => failed !== undefined)?.error;
  if (err === undefined) return;
  context.hooks.log.error({ err }, 'terminating a session: could not carry out ON COMMIT for its temporary tables');
  context.backend.socket.destroy();
}

/**
 * Terminates a session whose commit has an unknown outcome while ON COMMIT actions are still due. They cannot run,
 * because the transaction keeps the temporary tables locked. It may commit at any time, and the session would then see
 * rows that ON COMMIT should have removed.
 */
export function* terminateBeforeOnCommit(
  context: TemporaryContext,
  { sqlstate, message, detail, hint }: PgError,
): Coroutine {
  const reason = 'The session is terminated because the ON COMMIT actions of its temporary tables cannot run.';
  context.onLost(new PgError(sqlstate, message, { severity: 'FATAL', detail: [detail, reason].join(' '), hint }));
  // Messages that the client has already sent must not be processed.
  for (;;) yield;
}

/** Records that the next statement is LISTEN or UNLISTEN, or creates a temporary object. Both need work at COMMIT. */
export function* recordSessionEffects(
  context: TemporaryContext,
  kind: Extract<StatementKind, { type: 'write' }>,
  sql: Buffer,
): Coroutine {
  const { temporary } = context.backend;
  if (kind.listens === true) context.transaction.mark('listens');
  if (kind.temporary === undefined) return;
  temporary.any = true;
  temporary.hidesCalls ||= kind.temporary.isView === true;
  temporary.actsAtCommit ||= kind.temporary.actsAtCommit;
  if (kind.temporary.table !== undefined) temporary.names.add(kind.temporary.table);
  else recordTemporaryDdl(context, context.decode(sql, 0, sql.length));
  yield* recordDefinition(context, sql, 'session');
}

const VIEW = TextSearch.of(/\bview\b/i);
const IS_OWN = 'c.relnamespace OPERATOR(pg_catalog.=) pg_catalog.pg_my_temp_schema()';
const IS_ORIGIN = `pg_catalog.current_setting('session_replication_role') OPERATOR(pg_catalog.<>) 'replica'`;

/**
 * Whether a schema statement changes temporary relations, or creates an object from them. Other nodes lack those
 * relations, so they must not receive its text. If it creates a permanent object, the event triggers send a description
 * of that object instead (catalog/sql/ddl/ddl.sql).
 */
export function* concernsTemporary(context: BaseContext, style: Style, text: ClientText): Coroutine<boolean | PgError> {
  const sql = context.decode(text.bytes, 0, text.bytes.length);
  const relations = yield* analyzeText(context, 'concernedRelations', sql);
  if (relations instanceof PgError) return relations;
  if (relations.length === 0) return false;
  // DROP TABLE IF EXISTS often precedes CREATE TEMPORARY TABLE. If it finds no table, it is not a schema change. In
  // replica mode it must still be announced, or the event triggers refuse it.
  const orDropsNothing = dropsTemporaryNames(context, sql)
    ? ` OR coalesce(${relations.join(', ')}) IS NULL AND ${IS_ORIGIN}`
    : '';
  const query = context.inject(
    style,
    `SELECT pg_catalog.bool_or(${IS_OWN})${orDropsNothing}, CASE WHEN pg_catalog.bool_or(${IS_OWN}) ` +
      `THEN pg_catalog.set_config('multimaster.of_temporary', CASE WHEN pg_catalog.bool_and(${IS_OWN}) THEN 'on' ` +
      `ELSE 'some' END, true) END, pg_catalog.set_config('multimaster.ddl', '', true) FROM pg_catalog.pg_class c ` +
      `WHERE c.oid OPERATOR(pg_catalog.=) ANY (ARRAY[${relations.join(', ')}]::pg_catalog.oid[])`,
  );
  yield* answered(query);
  const concerns = query.rows.at(0)?.at(0) === 't';
  context.backend.temporary.hidesCalls ||= concerns && VIEW.finds(text.bytes);
  if (concerns) recordTemporaryDdl(context, sql);
  return concerns;
}

/**
 * Detects a schema statement that uses the temporary schema without naming a temporary relation:
 *
 * - `creates`: it creates an object there, because pg_temp is first in search_path.
 * - `calls`: it calls a temporary function.
 */
export function temporarySchemaUse({ settings }: AnnouncedDdl, facts: StatementFacts): 'creates' | 'calls' | undefined {
  const isFirst = /^\s*"?pg_temp\b/.test(settings['search_path'] ?? '');
  if (isFirst && facts.createsInPath) return 'creates';
  return facts.callsTemporary ? 'calls' : undefined;
}

/**
 * Lets the next schema statement run without sending it to the other nodes. The event triggers accept that, because the
 * object that it creates is temporary.
 */
export function* leaveUnannounced(context: BaseContext, style: Style): Coroutine<Buffer | undefined> {
  const { temporary } = context.backend;
  temporary.any = temporary.isChanged = temporary.hidesLocks = true;
  temporary.isSchemaRenamed = false;
  temporary.names.disable();
  const cleared = context.injectFixed(style, `SET LOCAL multimaster.ddl = ''`);
  yield* answered(cleared);
  return cleared.failed && failureOf(context, cleared.failed);
}

const MAY_ADD_SEQUENCE = /\balter\s+table\b[^]*\badd\b[^]*\b((small|big)?serial[248]?|identity)\b/i;

/**
 * Prepares for an ALTER TABLE that may add a serial or identity column to a temporary table. The proxy's temporary
 * tables are unlogged tables, so the new sequence is unlogged too. PostgreSQL allows that in the temporary schema only
 * while enter_temporary_schema() has renamed the schema.
 */
export function* enterForSequence(context: BaseContext, style: Style, text: ClientText): Coroutine<Buffer | undefined> {
  context.backend.temporary.isSchemaRenamed = MAY_ADD_SEQUENCE.test(text.bytes.toString('latin1'));
  if (!context.backend.temporary.isSchemaRenamed) return undefined;
  const entered = context.injectFixed(style, 'SELECT multimaster.enter_temporary_schema()');
  yield* answered(entered);
  return entered.failed && failureOf(context, entered.failed);
}

/** Undoes `enterForSequence` after the statement has run. */
export function* leaveAfterSequence(context: BaseContext, style: Style): Coroutine<Buffer | undefined> {
  if (!context.backend.temporary.isSchemaRenamed) return undefined;
  const left = context.injectFixed(style, 'SELECT multimaster.leave_temporary_schema()');
  yield* answered(left);
  return left.failed && failureOf(context, left.failed);
}
