import type { Config } from '../../config/schema.ts';
import { literal } from '../../runtime/sql-text.ts';
import { inDatabase } from './own-connection.ts';

export interface Prepared {
  readonly gid: string;
  readonly database: string;
}

/** The transactions of a cluster, or of any, that are prepared in this node's PostgreSQL. */
export async function findPrepared(config: Pick<Config, 'postgres'>, cluster?: string): Promise<readonly Prepared[]> {
  const { rows } = await inDatabase(config, config.postgres.database, (client) =>
    client.ask<Prepared>(
      'SELECT gid, database FROM pg_catalog.pg_prepared_xacts WHERE pg_catalog.starts_with(gid, $1)',
      [cluster === undefined ? 'pgmm:' : `pgmm:${cluster}:`],
    ),
  );
  return rows;
}

/**
 * Commits the prepared transactions in `toCommit`, and rolls back the others. Use it only on a server whose
 * transactions are no longer governed by a decision log.
 */
export async function endPrepared(
  config: Pick<Config, 'postgres'>,
  prepared: readonly Prepared[],
  toCommit: readonly string[] = [],
): Promise<void> {
  for (const { gid, database } of prepared)
    await inDatabase(config, database, (client) =>
      client.ask(`${toCommit.includes(gid) ? 'COMMIT' : 'ROLLBACK'} PREPARED ${literal(gid)}`),
    );
}
