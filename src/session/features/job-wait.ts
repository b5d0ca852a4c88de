import type { PgError } from '../../runtime/errors.ts';
import { plainLiteral } from '../../runtime/sql-text.ts';
import type { JobStatement } from '../../sql/jobs.ts';
import { noticeResponse } from '../../wire/backend-messages.ts';
import { Backend } from '../../wire/codes.ts';
import { answered, uncancelled } from '../context.ts';
import type { Context, Procedure } from '../context.ts';
import { statement, type Style } from '../backend/injected.ts';
import type { JobWait } from '../../ports/schema.ts';
import { InjectedSegment } from '../backend/segments.ts';
import type { ClientText } from '../backend/statements.ts';
import { waitFor } from '../wait.ts';

interface Ordered {
  readonly job: JobStatement;
  readonly text: ClientText;
  /** Of the client, in milliseconds; Infinity for none. */
  readonly lockTimeout: number;
  readonly statementTimeout: number;
}

/** Milliseconds. A job with a shorter timeout might fail by the moments for which it waits for its client's backend. */
const SHORTEST_TIMEOUT = 1000;

/** Its notices only try whether the proxy is still there. */
class Standby extends InjectedSegment {
  override stream(type: number): boolean {
    return type === Backend.notification;
  }
}

/** Until all nodes have done a job. Answers its error, if any. */
export function* awaitJob(
  context: Context,
  style: Style,
  wait: JobWait,
  ordered: Ordered,
): Procedure<PgError | undefined> {
  const mayStandBy = Math.min(ordered.lockTimeout, ordered.statementTimeout) >= SHORTEST_TIMEOUT;
  yield* waitFor(context, 'cluster job', {
    isOver: () => poll(context, wait),
    cancel: () => wait.cancel(),
    meanwhile: mayStandBy ? standBy(context, style, wait, ordered) : undefined,
  });
  return wait.result?.error;
}

/** Sends the job's new notices to the client. Returns true if the job has ended. */
function poll(context: Context, wait: JobWait): boolean {
  context.client.push(...wait.takeNotices().map(noticeResponse));
  return wait.result !== undefined;
}

/**
 * Another backend does the work, but administrators and their tools know the client's. So that one waits meanwhile
 * (catalog/sql/jobs/jobs.sql): it shows with the statement, and pg_cancel_backend() finds something to cancel.
 */
function* standBy(context: Context, style: Style, wait: JobWait, { job, text, statementTimeout }: Ordered): Procedure {
  const sql = `CALL multimaster.await_job(${plainLiteral(readable(text))}, ${job.shared === undefined})`;
  while (wait.result === undefined) {
    const began = performance.now();
    const call = context.link.add(new Standby(), statement(style, sql));
    while (!poll(context, wait) && !call.done) yield;
    if (!call.done) {
      context.backend.interrupt(() => context.activity.state !== 'closed' && !call.done, context.wake);
      yield* answered(call);
      return yield* uncancelled(context);
    }
    if (call.error !== undefined && call.error.sqlstate !== '57014') {
      context.hooks.log.warn({ err: call.error }, 'could not show a session that waits for a job as active');
      return;
    }
    // The job counts statement_timeout for itself.
    if (performance.now() - began < statementTimeout) wait.cancel();
  }
}

/** In some encodings a byte of a character looks like a backslash. */
const readable = ({ bytes, encoding }: ClientText): string =>
  encoding === 'UTF8' ? bytes.toString() : bytes.toString('latin1').replaceAll(/[\x80-\xff]/g, '?');
