import { createHash } from 'node:crypto';
import { CRON_JOBS } from '../../catalog/sql/constants.ts';
import type { LoggedIn } from '../../ports/logins.ts';
import type { ControlClient } from '../../postgres/control-client.ts';
import type { NodeId } from '../../runtime/ids.ts';
import { IS_REDIRECTED } from './redirection.ts';
import { dueTime } from './schedule.ts';

/** A row of multimaster.cron_run. */
export interface Run {
  readonly job: number;
  readonly due: number;
  readonly node: NodeId;
  readonly pid: number;
  readonly start: number;
}

export const HAS_PG_CRON = `SELECT FROM pg_extension
  WHERE extname = 'pg_cron' AND to_regclass('cron.job_run_details') IS NOT NULL`;

interface Facts {
  readonly now: number;
  readonly minute: number;
  readonly start: number;
  readonly isLogged: boolean;
  /** The jobs with the client's role, database and command. */
  readonly jobs: readonly { readonly job: number; readonly schedule: string; readonly isRedirected: boolean }[] | null;
  /** Whether the cluster has recently run such a job. */
  readonly hasRun: boolean;
}

const FACTS = `
SELECT floor(extract(epoch FROM now()))::float8 AS now,
  extract(minute FROM now() AT TIME ZONE coalesce(current_setting('cron.timezone', true), 'GMT'))::int AS minute,
  (SELECT (extract(epoch FROM backend_start) * 1000000)::float8 FROM pg_stat_get_activity($4)) AS start,
  current_setting('cron.log_run')::boolean AS "isLogged",
  (SELECT json_agg(j ORDER BY job) FROM (
    SELECT jobid AS job, schedule, ${IS_REDIRECTED} AS "isRedirected" FROM ${CRON_JOBS}
    WHERE username = $1 AND database = $2 AND encode(sha256(convert_to(command, getdatabaseencoding())), 'hex') = $3
  ) j) AS jobs,
  EXISTS (SELECT FROM multimaster.cron_run WHERE digest = $5 AND due > extract(epoch FROM now()) - 3600) AS "hasRun"`;

/** The scheduler records the backend before it sends the command. Only recent runs are searched. */
const STARTED_JOB = `SELECT jobid::float8 AS job
  FROM (SELECT * FROM cron.job_run_details ORDER BY runid DESC LIMIT 10000) d
  WHERE job_pid = $1 AND end_time IS NULL ORDER BY runid DESC LIMIT 1`;

/** Identifies a job by its role, its database and the digest of its command. */
export const jobDigest = ({ user, database }: LoggedIn, digest: string): string =>
  createHash('sha256').update(`${user}\0${database}\0${digest}`).digest('hex');

/**
 * Finds the run that a session of pg_cron is about to start. The result is `other` for a session that the proxy has not
 * redirected, and `done` for one that must not run its command.
 */
export async function identifyRun(
  client: ControlClient,
  login: LoggedIn,
  digest: string,
): Promise<Omit<Run, 'node'> | 'other' | 'done'> {
  const { user, database, pid } = login;
  if ((await client.ask(HAS_PG_CRON)).rowCount === 0) return 'other';
  const [facts] = (await client.ask<Facts>(FACTS, [user, database, digest, pid, jobDigest(login, digest)])).rows;
  const { now, minute, start, isLogged, jobs, hasRun } = facts;
  // A job may have unscheduled itself on another node.
  if (jobs === null) return hasRun ? 'done' : 'other';
  if (!jobs.some(({ isRedirected }) => isRedirected)) return 'other';
  let candidates = jobs.map((one) => ({ ...one, due: dueTime(one.schedule, now, minute) }));
  if (candidates.length > 1 && isLogged) {
    const started = (await client.ask<{ job: number }>(STARTED_JOB, [pid])).rows.at(0);
    candidates = candidates.filter(({ job }) => job === started?.job);
  }
  // Without a candidate, the client is another node's scheduler, and this node's own starts the job.
  const found = candidates.sort((a, b) => b.due - a.due).at(0);
  if (found === undefined) return 'done';
  return found.isRedirected ? { job: found.job, due: found.due, pid, start } : 'other';
}

export async function lastRun(client: ControlClient, job: number): Promise<Run | undefined> {
  const sql = 'SELECT to_json(r) AS run FROM multimaster.cron_run r WHERE job = $1 ORDER BY due DESC LIMIT 1';
  return (await client.ask<{ run: Run }>(sql, [job])).rows.at(0)?.run;
}

/** The seconds for which the last run of a job is kept. */
const KEPT = 7 * 24 * 3600;

/** Returns the statement that claims a run. It fails with 23505 if another node has done so. */
export const claimSql = ({ job, due, node, pid, start }: Run, digest: string): string =>
  `WITH former AS (DELETE FROM multimaster.cron_run WHERE due < ${due - KEPT} OR job = ${job} AND due < ${due})
   INSERT INTO multimaster.cron_run VALUES (${job}, ${due}, '${digest}', ${node}, ${pid}, ${start})`;
