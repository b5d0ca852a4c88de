import type { AnnouncedDdl } from '../../ports/schema.ts';
import { analyze } from '../../sql/analyses.ts';
import type { JobStatement } from '../../sql/jobs/jobs.ts';
import { noSuchRelation, qualify, tryIndex, type JobClient, type Relation, type Run } from './index-trial.ts';

/** PostgreSQL's limit for names, in bytes. */
const MAX_NAME_BYTES = 63;

/** Resolves a relation name under the client's search_path, before the job is submitted. */
export async function findForClient(run: Run, client: JobClient, target: string): Promise<Relation | undefined> {
  const rows = await run<Relation>(
    `SELECT n.nspname AS schema, c.relname AS name FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
     WHERE c.oid = (SELECT multimaster.target_of_job($1))`,
    [JSON.stringify({ role: client.role, settings: client.settings, job: { target } })],
  );
  return rows.at(0);
}

/**
 * Adds a name to a CREATE INDEX that has none, because each node might otherwise choose a different name. To learn the
 * name that PostgreSQL would choose, the index is created on an empty copy of the table and rolled back.
 */
export async function nameIndex(
  run: Run,
  job: JobStatement,
  as: AnnouncedDdl,
): Promise<{ readonly job: JobStatement; readonly statement: string }> {
  const { target = '' } = job;
  const table = await findForClient(run, as, target);
  if (table === undefined) throw noSuchRelation(target);
  const tried = await tryIndex(run, as, table, as.statement);
  for (let number = 0; ; number++) {
    const name = numbered(tried.name, number);
    const taken = await run('SELECT WHERE to_regclass($1) IS NOT NULL', [qualify({ schema: table.schema, name })]);
    if (taken.length === 0)
      return { job: { ...job, name }, statement: await analyze('withIndexName', [as.statement, name]) };
  }
}

/** Numbers an index name as PostgreSQL does when the name is taken: t_a_idx, t_a_idx1, t_a_idx2. */
function numbered(name: string, number: number): string {
  if (number === 0) return name;
  const suffix = `_idx${number}`;
  let stem = name.replace(/_idx$/, '');
  while (Buffer.byteLength(stem + suffix) > MAX_NAME_BYTES) stem = Array.from(stem).slice(0, -1).join('');
  return stem + suffix;
}
