import type { PgError } from '../../../runtime/errors.ts';
import { plainLiteral } from '../../../runtime/sql-text.ts';
import type { JobStatement } from '../../../sql/jobs/jobs.ts';
import { noticeResponse } from '../../../wire/backend-messages.ts';
import { Backend } from '../../../wire/codes.ts';
import { answered, awaitOwnCancel } from '../../context.ts';
import type { BaseContext, Coroutine } from '../../context.ts';
import { statement, type Style } from '../../backend/injected.ts';
import type { JobWait } from '../../../ports/schema.ts';
import { InjectedSegment } from '../../backend/segments.ts';
import type { ClientText } from '../../backend/statements.ts';
import { waitFor } from '../../wait.ts';

interface SubmittedJob {
  readonly job: JobStatement;
  readonly text: ClientText;
  /** The client's lock_timeout in milliseconds, or Infinity if it is disabled. */
  readonly lockTimeout: number;
  readonly statementTimeout: number;
}

/**
 * If the client's lock_timeout or statement_timeout is below this many milliseconds, its backend does not run
 * await_job(). That call can block the job briefly, which could make the job exceed such a short timeout.
 */
const SHORTEST_TIMEOUT = 1000;

/** Receives the reply to await_job(). Drops its notices, which only test whether the proxy is still connected. */
class AwaitJobSegment extends InjectedSegment {
  override stream(type: number): boolean {
    return type === Backend.notification;
  }
}

/** Waits until all nodes have run a job. Returns the job's error, if any. */
export function* awaitJob(
  context: BaseContext,
  style: Style,
  wait: JobWait,
  submitted: SubmittedJob,
): Coroutine<PgError | undefined> {
  const mayKeepActive = Math.min(submitted.lockTimeout, submitted.statementTimeout) >= SHORTEST_TIMEOUT;
  yield* waitFor(context, 'cluster job', {
    isOver: () => poll(context, wait),
    cancel: () => wait.cancel(),
    meanwhile: mayKeepActive ? keepBackendActive(context, style, wait, submitted) : undefined,
  });
  return wait.result?.error;
}

/** Sends the job's new notices to the client. Returns true if the job has ended. */
function poll(context: BaseContext, wait: JobWait): boolean {
  context.client.push(...wait.takeNotices().map(noticeResponse));
  return wait.result !== undefined;
}

/**
 * Keeps the client's backend active in await_job() while another backend runs the job (catalog/sql/jobs/jobs.sql).
 * Administrators and their tools watch the client's backend: this way pg_stat_activity shows the statement there, and
 * pg_cancel_backend() cancels the job.
 */
function* keepBackendActive(
  context: BaseContext,
  style: Style,
  wait: JobWait,
  { job, text, statementTimeout }: SubmittedJob,
): Coroutine {
  const hasLock = job.shared === undefined && job.vacuum === undefined;
  const sql = `CALL multimaster.await_job(${plainLiteral(readable(text))}, ${hasLock})`;
  while (wait.result === undefined) {
    const began = performance.now();
    const call = context.link.add(new AwaitJobSegment(), statement(style, sql));
    while (!poll(context, wait) && !call.done) yield;
    if (!call.done) {
      context.backend.interrupt(() => context.activity.state !== 'closed' && !call.done, context.wake);
      yield* answered(call);
      return yield* awaitOwnCancel(context);
    }
    if (call.error !== undefined && call.error.sqlstate !== '57014') {
      context.hooks.log.warn({ err: call.error }, 'could not show a session that waits for a job as active');
      return;
    }
    // The call was cancelled. Cancel the job too, unless the cause is statement_timeout, which the job enforces itself.
    if (performance.now() - began < statementTimeout) wait.cancel();
  }
}

/**
 * Returns the statement's text for display. If the encoding is not UTF-8, non-ASCII bytes become "?". In some encodings
 * a multibyte character can contain the byte of a backslash, which would break the escaping when the text is quoted as
 * an SQL literal.
 */
const readable = ({ bytes, encoding }: ClientText): string =>
  encoding === 'UTF8' ? bytes.toString() : bytes.toString('latin1').replaceAll(/[\x80-\xff]/g, '?');
