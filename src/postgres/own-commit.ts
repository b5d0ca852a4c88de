import type { CommitLevel } from '../ports/commit-level.ts';
import type { Commits } from '../ports/commits.ts';
import type { PgError } from '../runtime/errors.ts';
import type { Gid } from '../runtime/ids.ts';
import { literal } from '../runtime/sql-text.ts';

/**
 * Commits the proxy's own open transaction on all nodes, by the same protocol as a client's transaction. Returns the
 * error, if any.
 */
export async function prepareAndCommit(
  connection: { query(sql: string): Promise<unknown> },
  commits: Pick<Commits, 'begin'>,
  gid: Gid,
  database: string,
  level: CommitLevel = 'on',
): Promise<PgError | undefined> {
  const prepared = connection.query(`PREPARE TRANSACTION ${literal(gid)}`);
  const pending = commits.begin({ gid, database, level });
  prepared.then(
    () => pending.prepared(undefined),
    (error: unknown) => pending.prepared(error as PgError),
  );
  const outcome = await pending.outcome;
  return outcome.type === 'committed' ? undefined : outcome.error;
}
