import { nodeId } from '../../runtime/ids.ts';
import { plainLiteral as literal } from '../../runtime/sql-text.ts';
import type { ControlClient } from '../../postgres/control-client.ts';
import type { JobFailure, JobGoal } from './core/next-step.ts';
import type { Job, JobCommand, JobNote } from './job.ts';

interface Row {
  readonly id: string;
  readonly number: string;
  readonly origin: number;
  readonly command: string;
  readonly goal: JobGoal;
  readonly outcome: string | null;
  readonly ended: boolean;
  readonly note: string | null;
  readonly reached: JobGoal | null;
  readonly failure: string | null;
  readonly reports: { readonly node: number; readonly goal: JobGoal; readonly failure: string | null }[];
}

const JOBS = `
SELECT j.id, j.number::pg_catalog.text AS number, j.origin, j.command, j.goal, j.outcome, j.ended, s.note,
  s.goal AS reached, s.failure,
  (SELECT coalesce(pg_catalog.jsonb_agg(pg_catalog.to_jsonb(r)), '[]') FROM multimaster.job_report r
  WHERE r.job = j.id) AS reports
FROM multimaster.job j LEFT JOIN multimaster.job_state s ON s.job = j.id`;

const read = (text: string | null): unknown => (text === null ? undefined : JSON.parse(text));

/** Reads the jobs of one queue from the local schema multimaster, and records this node's progress there. */
export class JobTable {
  readonly #client: ControlClient;
  readonly #queue: string;

  constructor(client: ControlClient, queue: string) {
    this.#client = client;
    this.#queue = queue;
  }

  /** Returns the unfinished jobs and the jobs listed in `alsoIds`, in order of submission. */
  async listUnfinished(alsoIds: readonly string[]): Promise<Job[]> {
    const { rows } = await this.#client.ask<Row>(
      `${JOBS} WHERE j.queue = $1 AND (NOT j.ended OR j.id = ANY ($2)) ORDER BY j.number`,
      [this.#queue, alsoIds],
    );
    return rows.map((row) => ({
      id: row.id,
      number: Number(row.number),
      origin: nodeId(row.origin),
      command: JSON.parse(row.command) as JobCommand,
      goal: row.goal,
      outcome: read(row.outcome) as JobFailure | undefined,
      ended: row.ended,
      reports: row.reports.map(({ node, goal, failure }) => ({
        node: nodeId(node),
        goal,
        failure: read(failure) as JobFailure | undefined,
      })),
      state: {
        note: read(row.note) as JobNote | undefined,
        goal: row.reached ?? undefined,
        failure: read(row.failure) as JobFailure | undefined,
      },
    }));
  }

  /** Persists `note`, the state from before the job, so that the job can be resumed or undone after a crash. */
  async saveNote(id: string, note: JobNote): Promise<void> {
    await this.#client.ask(
      `INSERT INTO multimaster.job_state (job, note) VALUES ($1, $2)
       ON CONFLICT (job) DO UPDATE SET note = excluded.note`,
      [id, JSON.stringify(note)],
    );
  }

  async recordResult(id: string, goal: JobGoal, failure: JobFailure | undefined): Promise<void> {
    await this.#client.ask(
      `INSERT INTO multimaster.job_state (job, goal, failure) VALUES ($1, $2, $3)
       ON CONFLICT (job) DO UPDATE SET goal = excluded.goal, failure = excluded.failure`,
      [id, goal, failure === undefined ? null : JSON.stringify(failure)],
    );
  }

  /** Deletes ended jobs, except the most recent ones. The deletion is not replicated: each node does its own. */
  async deleteOld(): Promise<void> {
    await this.#client.ask(
      `WITH old AS (DELETE FROM multimaster.job
         WHERE ended AND number < (SELECT last - 100 FROM multimaster.job_count) RETURNING id)
       DELETE FROM multimaster.job_state s USING old WHERE s.job = old.id`,
    );
  }
}

const orNull = (failure: JobFailure | undefined): string =>
  failure === undefined ? 'NULL' : literal(JSON.stringify(failure));

/** Builds the statements that change a job on all nodes through `CoordinatedWriter`; see catalog/sql/jobs/jobs.sql. */
export const jobStatements = {
  order: (id: string, queue: string, origin: number, command: JobCommand): string =>
    `SELECT multimaster.order_job(${literal(id)}, ${literal(queue)}, ${origin}, ${literal(JSON.stringify(command))})`,
  report: (id: string, node: number, goal: JobGoal, failure: JobFailure | undefined): string =>
    `SELECT multimaster.report_job(${literal(id)}, ${node}, '${goal}', ${orNull(failure)})`,
  lead: (id: string, from: JobGoal, to: JobGoal, outcome: JobFailure | undefined): string =>
    `SELECT multimaster.lead_job(${literal(id)}, '${from}', '${to}', ${orNull(outcome)})`,
  end: (id: string, goal: JobGoal, outcome: JobFailure | undefined): string =>
    `SELECT multimaster.end_job(${literal(id)}, '${goal}', ${orNull(outcome)})`,
};
