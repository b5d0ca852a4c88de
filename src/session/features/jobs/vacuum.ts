import { PgError } from '../../../runtime/errors.ts';
import { plainLiteral } from '../../../runtime/sql-text.ts';
import type { JobStatement, Vacuum, VacuumTarget } from '../../../sql/jobs/jobs.ts';
import { editError, errorResponse } from '../../../wire/backend-messages.ts';
import type { AnnouncedDdl } from '../../../ports/schema.ts';
import { analyzeText } from '../../analyze-text.ts';
import { answered, CANCELLED } from '../../context.ts';
import type { Context, Coroutine } from '../../context.ts';
import type { Style } from '../../backend/injected.ts';
import type { ClientText } from '../../backend/statements.ts';
import { failureOf } from '../../commit/rollback.ts';
import { fromHex } from '../schema/ddl.ts';
import { awaitJob } from './job-wait.ts';

/** The functions that this file calls are in catalog/sql/jobs/vacuum.sql. */
const SESSION_SQL = `SELECT multimaster.vacuum_session(pg_catalog.current_setting('search_path'))`;

type Session = Omit<AnnouncedDdl, 'statement'>;

interface Statement {
  readonly job: JobStatement;
  readonly vacuum: Vacuum;
  readonly text: ClientText;
  /** The number of characters before the statement in the client's text. */
  readonly offset: number;
}

/**
 * Runs ANALYZE, or VACUUM without FULL. The client's own backend runs the statement on this node, so that its messages,
 * errors and temporary tables are those of one server. The other nodes run it at the same time (features/vacuum/).
 * Returns the error, if any.
 */
export function* runVacuum(context: Context, style: Style, statement: Statement): Coroutine<Buffer | undefined> {
  const { job, vacuum, text } = statement;
  const { jobs } = context.ddl;
  const sql = context.decode(text.bytes, 0, text.bytes.length);
  if (jobs === undefined) return yield* runHere(context, style, statement, sql);
  const { cancelRequests } = context.activity;
  const found = yield* describe(context, style, vacuum, sql);
  if (Buffer.isBuffer(found)) return found;
  // The backend ignores a cancel request that arrives between two statements.
  if (context.activity.isCancelledSince(cancelRequests)) return errorResponse(CANCELLED);
  const { session, targets } = found;
  if (targets?.length === 0) return yield* runHere(context, style, statement, sql);
  const resolved = { ...job, vacuum: { ...vacuum, targets } };
  const wait = jobs.submit(context.database, resolved, { ...session, statement: '' }, context.wake);
  const failure = yield* runHere(context, style, statement, sql);
  if (failure !== undefined || context.activity.isCancelledSince(cancelRequests)) wait.cancel();
  const statementTimeout = Number(session.settings['statement_timeout']) || Infinity;
  const error = yield* awaitJob(context, style, wait, { job, text, lockTimeout: Infinity, statementTimeout });
  return failure ?? (error && errorResponse(error));
}

/**
 * Returns the session's roles and settings, and those of the statement's tables that the other nodes have too. The
 * roles have a constant query of their own, so that nothing in the client's text can affect them.
 */
function* describe(
  context: Context,
  style: Style,
  { targets }: Vacuum,
  sql: string,
): Coroutine<{ readonly session: Session; readonly targets: Vacuum['targets'] } | Buffer> {
  const relations = targets === undefined ? [] : yield* analyzeText(context, 'concernedRelations', sql);
  if (relations instanceof PgError) return errorResponse(relations);
  const queries = [context.injectFixed(style, SESSION_SQL)];
  if (targets !== undefined) {
    const values = `ARRAY[${relations.join(', ')}], ${plainLiteral(JSON.stringify(targets))}`;
    queries.push(context.inject(style, `SELECT multimaster.vacuum_targets(${values})`));
  }
  yield* answered(...queries);
  const failed = queries.find((query) => query.failed !== undefined)?.failed;
  if (failed !== undefined) return failureOf(context, failed);
  const [session, found] = queries.map(({ rows }): unknown => JSON.parse(fromHex(rows[0][0] ?? '')));
  return { session: session as Session, targets: found as VacuumTarget[] | undefined };
}

function* runHere(context: Context, style: Style, statement: Statement, sql: string): Coroutine<Buffer | undefined> {
  const statements = yield* withoutWorkers(context, style, statement, sql);
  if (Buffer.isBuffer(statements)) return statements;
  for (const one of statements) {
    const own = context.inject(style, one);
    yield* answered(own);
    if (own.failed === undefined) continue;
    const shift = (position: string): string | null => (one === sql ? `${Number(position) + statement.offset}` : null);
    return failureOf(
      context,
      editError(own.failed, (code, value) => (code === 'P' ? shift(value) : undefined)),
    );
  }
  return undefined;
}

/**
 * Returns the statements to run on this server. PostgreSQL disables parallel workers for a temporary table, with a
 * warning. The proxy implements temporary tables as unlogged tables, so it must imitate that behavior.
 */
function* withoutWorkers(
  context: Context,
  style: Style,
  { job: { each = '', targets }, vacuum }: Statement,
  sql: string,
): Coroutine<readonly string[] | Buffer> {
  if (!vacuum.isParallel || targets === undefined) return [sql];
  const relations = yield* analyzeText(context, 'concernedRelations', sql);
  if (relations instanceof PgError) return errorResponse(relations);
  const tables = relations.map((table) => `multimaster.vacuums_without_workers(${table})`);
  const query = context.inject(style, `SELECT ${tables.join(', ')}`);
  yield* answered(query);
  if (query.failed !== undefined) return failureOf(context, query.failed);
  const [isSerial] = query.rows;
  if (!isSerial.includes('t')) return [sql];
  const serial = each.replace(/parallel \d+/g, 'parallel 0');
  return targets.map((target, i) => `${isSerial[i] === 't' ? serial : each} ${target}`);
}
