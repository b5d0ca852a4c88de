import { DETACH_REFUSED } from '../../catalog/sql/constants.ts';
import { PgError } from '../../runtime/errors.ts';
import { analyze } from '../../sql/analyses.ts';
import type { JobStatement } from '../../sql/jobs/jobs.ts';
import { findForClient } from './index-name.ts';
import { isSuperuser, qualify, runRestricted, type JobClient, type Run } from './index-trial.ts';
import type { JobCommand } from './job.ts';
import type { WorkSession } from './work-session.ts';

/** Refuses a DETACH PARTITION CONCURRENTLY that would run a user's function, before any node begins it. */
export async function checkDetach(run: Run, job: JobStatement, client: JobClient): Promise<void> {
  if (await isSuperuser(run, client)) return;
  const table = await findForClient(run, client, job.target ?? '');
  const partition = await findForClient(run, client, job.name ?? '');
  if (table === undefined || partition === undefined) return;
  await run('SELECT multimaster.require_owner($1, $2)', [qualify(table), client.role]);
  await run('SELECT multimaster.refuse_detach($1, $2)', [qualify(table), qualify(partition)]);
}

/**
 * Runs DETACH PARTITION CONCURRENTLY. Unless the client is a superuser, an event trigger refuses the statement if it
 * would run a user's function (catalog/sql/jobs/job-guard.sql).
 *
 * That refusal must not fail the job, which cannot be undone and may be complete on other nodes. This node then runs
 * the statement without CONCURRENTLY in a security-restricted operation, where a user's function is safe. It does the
 * same if a table is missing, to get PostgreSQL's own error.
 */
export async function detach(
  session: WorkSession,
  command: JobCommand,
  table: string | undefined,
  partition: string | undefined,
): Promise<void> {
  if (await isSuperuser(session.run, command)) {
    await session.runAsClient(command.statement);
    return;
  }
  if (table !== undefined && partition !== undefined) {
    try {
      const statement = `ALTER TABLE ${table} DETACH PARTITION ${partition} CONCURRENTLY`;
      await session.guarded({ table, partition }, () => session.runAsClient(statement));
      return;
    } catch (error) {
      if (!(error instanceof PgError && DETACH_REFUSED.test(error.message))) throw error;
    }
  }
  await runRestricted(session.run, command, await analyze('withoutConcurrently', [command.statement]));
}
