import { isAscii } from 'node:buffer';
import { PgError } from '../../../runtime/errors.ts';
import type { JobStatement } from '../../../sql/jobs/jobs.ts';
import { DDL } from '../../../sql/kinds.ts';
import { errorResponse } from '../../../wire/backend-messages.ts';
import { analyzeText } from '../../analyze-text.ts';
import { answered, refused, settled } from '../../context.ts';
import type { Context, Coroutine } from '../../context.ts';
import type { Style } from '../../backend/injected.ts';
import type { ClientText } from '../../backend/statements.ts';
import { commitImplicit } from '../../commit/explicit.ts';
import { abortWith, failureOf } from '../../commit/rollback.ts';
import { describeDdl, runDdl } from '../schema/ddl.ts';
import { alterSystem } from './alter-system.ts';
import { checkEventTriggers } from './job-triggers.ts';
import { leaseFor } from '../lease/lease.ts';
import { runVacuum } from './vacuum.ts';
import { awaitJob } from './job-wait.ts';
import { concernsTemporary } from '../temporary/temporary-tables.ts';

const NO_JOBS = refused('this statement cannot be run on every node here', 'Run it in a cluster.');
const READ_ONLY = (tag: string): PgError => new PgError('25006', `cannot execute ${tag} in a read-only transaction`);

const TIMEOUTS = ['lock_timeout', 'statement_timeout'];
/** The session settings that are passed to a job, in addition to the settings passed with every schema statement. */
const JOB_SETTINGS = [...TIMEOUTS, 'client_min_messages'];
/**
 * Reads the job's settings, and the timeouts in milliseconds. Also flushes this backend's pending statistics, which
 * would otherwise be added to the table's counters after another backend has run the job.
 */
const JOB_SETTINGS_SQL = `SELECT ${JOB_SETTINGS.map((name) => `pg_catalog.current_setting('${name}')`).join(', ')},
  ${TIMEOUTS.map(
    (name) => `1000 * pg_catalog.date_part('epoch', pg_catalog.current_setting('${name}')::pg_catalog.interval)`,
  ).join(', ')},
  pg_catalog.pg_stat_force_next_flush()`;

/**
 * Runs a job, such as CREATE INDEX CONCURRENTLY, and waits until every node has finished it. Returns the error, if any.
 * `offset` is the number of characters before the statement in the client's text.
 */
export function* runJob(
  context: Context,
  style: Style,
  statement: { readonly job: JobStatement; readonly text: ClientText; readonly offset: number },
): Coroutine<Buffer | undefined> {
  const { job, text, offset } = statement;
  yield* settled(context);
  if (job.vacuum !== undefined) return yield* runVacuum(context, style, { ...statement, vacuum: job.vacuum });
  if (job.action === 'alter-system' && context.ddl.jobs !== undefined)
    return yield* alterSystem(context, style, context.ddl.jobs, statement);
  const isTemporary = yield* concernsTemporary(context, style, text);
  if (isTemporary instanceof PgError) return errorResponse(isTemporary);
  if (isTemporary) return yield* runOnTemporary(context, style, job, text);
  if (context.ddl.jobs === undefined) return errorResponse(NO_JOBS);
  if (context.link.clientReadOnly) return errorResponse(READ_ONLY(job.tag));
  const firing = yield* checkEventTriggers(context, style, job);
  if (firing === 'in transaction') return yield* runInTransaction(context, style, text);
  if (firing !== undefined) return firing;
  const ddl = yield* describeDdl(context, style, text);
  if (Buffer.isBuffer(ddl)) return ddl;
  const limits = context.injectFixed(style, JOB_SETTINGS_SQL);
  yield* answered(limits);
  if (limits.failed !== undefined) return failureOf(context, limits.failed);
  const settings = { ...ddl.settings };
  JOB_SETTINGS.forEach((name, i) => (settings[name] = limits.rows[0][i] ?? '0'));
  // Unless client_encoding is UTF-8, non-ASCII names in `job` are garbled. Parse the text again, as converted to UTF-8.
  const isGarbled = text.encoding !== 'UTF8' && !isAscii(text.bytes);
  const kind = isGarbled ? yield* analyzeText(context, 'kind', ddl.statement) : undefined;
  if (kind instanceof PgError) return errorResponse(kind);
  const wait = context.ddl.jobs.submit(
    context.database,
    kind?.type === 'job' ? kind.job : job,
    { ...ddl, settings },
    context.wake,
  );
  const [lockTimeout, statementTimeout] = limits.rows[0]
    .slice(JOB_SETTINGS.length)
    .map((value) => Number(value) || Infinity);
  const error = yield* awaitJob(context, style, wait, { job, text, lockTimeout, statementTimeout });
  return error === undefined ? undefined : errorResponse(shiftErrorPosition(error, offset));
}

/**
 * Runs a job's statement on this node only, because it concerns temporary tables. No other session uses them, so
 * CONCURRENTLY is dropped, as PostgreSQL does for true temporary tables.
 */
function* runOnTemporary(
  context: Context,
  style: Style,
  { action }: JobStatement,
  text: ClientText,
): Coroutine<Buffer | undefined> {
  if (action === 'create-index' || action === 'drop-index') return yield* runInTransaction(context, style, text);
  const given = context.decode(text.bytes, 0, text.bytes.length);
  const sql = action === 'reindex' ? yield* analyzeText(context, 'withoutConcurrently', given) : given;
  if (sql instanceof PgError) return errorResponse(sql);
  const own = context.inject(style, sql);
  yield* answered(own);
  return own.failed === undefined ? undefined : failureOf(context, own.failed);
}

/** Runs the statement without CONCURRENTLY, as an ordinary schema change. */
function* runInTransaction(context: Context, style: Style, { bytes }: ClientText): Coroutine<Buffer | undefined> {
  const sql = yield* analyzeText(context, 'withoutConcurrently', context.decode(bytes, 0, bytes.length));
  if (sql instanceof PgError) return errorResponse(sql);
  context.injectBegin(style);
  const leaseError = yield* leaseFor(context, style, { kind: DDL, locks: false });
  if (leaseError !== undefined) return yield* abortWith(context, style, errorResponse(leaseError));
  context.willRun(false);
  let error: Buffer | undefined;
  const failure = yield* runDdl(context, style, context.clientText(sql), function* () {
    const own = context.inject(style, sql);
    yield* answered(own);
    error = own.failed && failureOf(context, own.failed);
    return error === undefined;
  });
  error ??= failure?.error;
  return yield* error === undefined ? commitImplicit(context, style) : abortWith(context, style, error);
}

/** Makes an error's position relative to the client's whole text, instead of the start of the statement. */
function shiftErrorPosition(error: PgError, offset: number): PgError {
  const { sqlstate, message, severity, detail, hint, position, fields } = error;
  if (position === undefined || offset === 0) return error;
  return new PgError(sqlstate, message, { severity, detail, hint, position: position + offset, fields: { ...fields } });
}
