import { isAscii } from 'node:buffer';
import { PgError } from '../../runtime/errors.ts';
import { classify } from '../../sql/classify.ts';
import { withoutConcurrently, type JobStatement } from '../../sql/jobs.ts';
import { DDL } from '../../sql/kinds.ts';
import { errorResponse } from '../../wire/backend-messages.ts';
import { answered, refused, settled } from '../context.ts';
import type { Context, Procedure } from '../context.ts';
import type { Style } from '../backend/injected.ts';
import type { ClientText } from '../backend/statements.ts';
import { commitImplicit } from '../commit/explicit.ts';
import { abortWith, failureOf } from '../commit/rollback.ts';
import { announceDdl, describeDdl, endDdl } from './ddl.ts';
import { checkEventTriggers } from './job-triggers.ts';
import { leaseFor } from './lease.ts';
import { vacuumInParallel } from './parallel-vacuum.ts';
import { awaitJob } from './job-wait.ts';
import { concernsTemporary } from './temporary-tables.ts';

const NO_JOBS = refused('this statement cannot be run on every node here', 'Run it in a cluster.');
const READ_ONLY = (tag: string): PgError => new PgError('25006', `cannot execute ${tag} in a read-only transaction`);

const TIMEOUTS = ['lock_timeout', 'statement_timeout'];
/** What counts for a job beside the settings of a schema statement. */
const LIMITS = [...TIMEOUTS, 'client_min_messages'];
/**
 * Another backend does the work: what this one has counted of the table must not be added to the statistics afterwards.
 */
const LIMITS_SQL = `SELECT ${LIMITS.map((name) => `pg_catalog.current_setting('${name}')`).join(', ')},
  ${TIMEOUTS.map((name) => `1000 * pg_catalog.date_part('epoch', pg_catalog.current_setting('${name}')::pg_catalog.interval)`).join(', ')},
  pg_catalog.pg_stat_force_next_flush()`;

/**
 * A statement that takes no transaction, outside of any: every node runs it, and the client waits until all have.
 * Answers the error, if any. `offset`: characters of the client's text before the statement.
 */
export function* runJob(
  context: Context,
  style: Style,
  statement: { readonly job: JobStatement; readonly text: ClientText; readonly offset: number },
): Procedure<Buffer | undefined> {
  const { job, text, offset } = statement;
  yield* settled(context);
  if (job.action === 'parallel-vacuum')
    return yield* vacuumInParallel(context, style, job, context.decode(text.bytes, 0, text.bytes.length));
  if (yield* concernsTemporary(context, style, text)) return yield* runAlone(context, style, job, text);
  if (context.ddl.jobs === undefined) return errorResponse(NO_JOBS);
  if (context.link.clientReadOnly) return errorResponse(READ_ONLY(job.tag));
  const firing = yield* checkEventTriggers(context, style, job);
  if (firing === 'in transaction') return yield* runInTransaction(context, style, text);
  if (firing !== undefined) return firing;
  const ddl = yield* describeDdl(context, style, text);
  if (Buffer.isBuffer(ddl)) return ddl;
  const limits = context.injectFixed(style, LIMITS_SQL);
  yield* answered(limits);
  if (limits.failed !== undefined) return failureOf(context, limits.failed);
  const settings = { ...ddl.settings };
  LIMITS.forEach((name, i) => (settings[name] = limits.rows[0][i] ?? '0'));
  // In another client_encoding, the names in `job` were read byte by byte.
  const kind = text.encoding === 'UTF8' || isAscii(text.bytes) ? undefined : classify(ddl.statement)?.at(0)?.kind;
  const wait = context.ddl.jobs.order(
    context.database,
    kind?.type === 'job' ? kind.job : job,
    { ...ddl, settings },
    context.wake,
  );
  const [lockTimeout, statementTimeout] = limits.rows[0].slice(LIMITS.length).map((value) => Number(value) || Infinity);
  const error = yield* awaitJob(context, style, wait, { job, text, lockTimeout, statementTimeout });
  return error === undefined ? undefined : errorResponse(shifted(error, offset));
}

/**
 * On temporary tables, of which no other node knows. Nobody else uses them, so PostgreSQL ignores CONCURRENTLY for its
 * own kind of them as well.
 */
function* runAlone(
  context: Context,
  style: Style,
  { action }: JobStatement,
  text: ClientText,
): Procedure<Buffer | undefined> {
  if (action === 'create-index' || action === 'drop-index') return yield* runInTransaction(context, style, text);
  const sql = context.decode(text.bytes, 0, text.bytes.length);
  const own = context.inject(style, action === 'reindex' ? withoutConcurrently(sql) : sql);
  yield* answered(own);
  return own.failed === undefined ? undefined : failureOf(context, own.failed);
}

/** Runs the statement without CONCURRENTLY, as an ordinary schema change. */
function* runInTransaction(context: Context, style: Style, { bytes }: ClientText): Procedure<Buffer | undefined> {
  const sql = withoutConcurrently(context.decode(bytes, 0, bytes.length));
  context.injectBegin(style);
  const unleased = yield* leaseFor(context, style, { kind: DDL, locks: false });
  if (unleased !== undefined) return yield* abortWith(context, style, errorResponse(unleased));
  context.willRun(false);
  let error = yield* announceDdl(context, style, context.clientText(sql));
  if (error === undefined) {
    const own = context.inject(style, sql);
    yield* answered(own);
    error = own.failed === undefined ? yield* endDdl(context, style) : failureOf(context, own.failed);
  }
  return yield* error === undefined ? commitImplicit(context, style) : abortWith(context, style, error);
}

/** PostgreSQL counted from the beginning of the statement. */
function shifted(error: PgError, offset: number): PgError {
  const { sqlstate, message, severity, detail, hint, position, fields } = error;
  if (position === undefined || offset === 0) return error;
  return new PgError(sqlstate, message, { severity, detail, hint, position: position + offset, fields: { ...fields } });
}
