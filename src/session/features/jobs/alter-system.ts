import { classify } from '../../../sql/classify.ts';
import type { JobStatement } from '../../../sql/jobs/jobs.ts';
import { errorResponse } from '../../../wire/backend-messages.ts';
import { answered, type Context, type Coroutine } from '../../context.ts';
import type { Style } from '../../backend/injected.ts';
import type { ClientText } from '../../backend/statements.ts';
import { failureOf } from '../../commit/rollback.ts';
import type { ClusterJobs } from '../../../ports/schema.ts';
import { describeDdl } from '../schema/ddl.ts';
import { awaitJob } from './job-wait.ts';

const TIMEOUT_SQL = `SELECT pg_catalog.current_setting('statement_timeout')`;

/**
 * Runs ALTER SYSTEM for the cluster (features/server-settings), and returns the error, if any. As in PostgreSQL, the
 * statement fires no event trigger, and is allowed in a read-only session.
 */
export function* alterSystem(
  context: Context,
  style: Style,
  jobs: ClusterJobs,
  { job, text }: { readonly job: JobStatement; readonly text: ClientText },
): Coroutine<Buffer | undefined> {
  const ddl = yield* describeDdl(context, style, text);
  if (Buffer.isBuffer(ddl)) return ddl;
  const timeout = context.injectFixed(style, TIMEOUT_SQL);
  yield* answered(timeout);
  if (timeout.failed !== undefined) return failureOf(context, timeout.failed);
  const settings = { statement_timeout: timeout.rows[0][0] ?? '0' };
  // `job` was parsed in the client's encoding, and this text is in UTF-8.
  const kind = classify(ddl.statement)?.at(0)?.kind;
  const wait = jobs.submit(context.database, kind?.type === 'job' ? kind.job : job, { ...ddl, settings }, context.wake);
  const error = yield* awaitJob(context, style, wait, { job, text, lockTimeout: 0, statementTimeout: 0 });
  return error && errorResponse(error);
}
