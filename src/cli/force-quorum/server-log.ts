import { IdentityFile, type Identity } from '../../cluster/identity/identity.ts';
import { firstDatabase } from '../../config/databases.ts';
import type { Config } from '../../config/schema.ts';
import { inDatabase } from '../../proxy/operations/own-connection.ts';
import { readPostgresIdentity } from '../../replication/postgres-identity.ts';
import { hasOwnSlots } from '../copy/detach.ts';
import { baseClusterName, logDirectories } from '../restore/state.ts';

export interface ServerLog {
  /** The decision log to which the server's data belongs. Undefined if a restored server's log is not here. */
  readonly log: { readonly directory: string; readonly identity: Identity } | undefined;
  /** Whether the server has gone through archive recovery since a proxy last used it. */
  readonly isRestored: boolean;
}

/**
 * Finds the server's decision log. For a restored server, that can be a log that an earlier attempt has put aside.
 * Throws if the server's data cannot start a new cluster. `isAtTarget` means that it must have been restored.
 */
export async function findServerLog(config: Config, isAtTarget: boolean): Promise<ServerLog> {
  const { dataDir, cluster } = config;
  const { mark, timeline, inRecovery } = await inDatabase(config, firstDatabase(config), readPostgresIdentity);
  if (inRecovery) throw new Error('this server is still in recovery: wait for its end, or promote the server');
  if (mark === undefined)
    throw new Error(
      'PostgreSQL contains no data of a cluster, so this node has no usable data: restore a backup that was taken ' +
        'after "pgmm init", or start the proxy if this command has already succeeded',
    );
  if (baseClusterName(mark.cluster) !== baseClusterName(cluster.name))
    throw new Error(`PostgreSQL belongs to cluster "${mark.cluster}", not to "${cluster.name}"`);
  let log: ServerLog['log'];
  for (const directory of await logDirectories(dataDir)) {
    const identity = new IdentityFile(directory).current;
    if (identity?.log !== mark.log) continue;
    log = { directory, identity };
    break;
  }
  // Every archive recovery begins a new timeline. A node that was once a standby has always been above the first.
  const former = log?.identity.postgres?.timeline;
  const isRestored = former === undefined ? timeline > 1 && !(await hasOwnSlots(config)) : timeline !== former;
  if (isAtTarget && !isRestored)
    throw new Error(
      `this server was not restored: it is still on timeline ${timeline}. Nothing was changed; check that the ` +
        'restore has succeeded, or start the proxies to continue with the present data',
    );
  if (log?.directory !== dataDir && !isRestored)
    throw new Error(`PostgreSQL does not belong to a decision log in ${dataDir}: this node has no usable data`);
  return { log, isRestored };
}
