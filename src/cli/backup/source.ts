import { firstDatabase } from '../../config/databases.ts';
import type { Config } from '../../config/schema.ts';
import { inDatabase } from '../../proxy/operations/own-connection.ts';
import { readPostgresIdentity, type FoundPostgres } from '../../replication/postgres-identity.ts';

interface SourceInfo {
  readonly archives: boolean;
  readonly bytes: number;
}

const SOURCE_INFO = `SELECT pg_catalog.current_setting('archive_mode') <> 'off' AS archives,
  pg_catalog.sum(pg_catalog.pg_database_size(oid))::pg_catalog.float8 AS bytes FROM pg_catalog.pg_database`;

/** Reads the identity, size and archive mode of the local server. Throws if the server is not this cluster node. */
export function examineSource(config: Config): Promise<FoundPostgres & SourceInfo> {
  const { node, cluster, postgres } = config;
  return inDatabase(config, firstDatabase(config), async (client) => {
    const found = await readPostgresIdentity(client);
    if (found.mark?.cluster !== cluster.name || found.mark.node !== node)
      throw new Error(`PostgreSQL at ${postgres.host}:${postgres.port} is not node ${node} of "${cluster.name}"`);
    if (found.mark.ancestor !== undefined)
      throw new Error(
        'the cluster has not confirmed the adopted data yet: start the proxy, and wait until it is a member',
      );
    return { ...found, ...(await client.ask<SourceInfo>(SOURCE_INFO)).rows[0] };
  });
}
