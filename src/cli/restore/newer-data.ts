import { IdentityFile } from '../../cluster/identity/identity.ts';
import type { Config } from '../../config/schema.ts';
import { errorCode } from '../../postgres/errors.ts';
import { NOT_READY } from '../../proxy/operations/install-copy.ts';
import { inDatabase } from '../../proxy/operations/own-connection.ts';
import { readPostgresIdentity } from '../../replication/postgres-identity.ts';
import { commandText } from '../../runtime/command-text.ts';
import { readStoredLog } from '../stored-log.ts';
import type { Restoration } from './recovery.ts';

/**
 * Throws if this node's server or decision log has commits that the archive lacks. An operator who gives no recovery
 * target does not expect to lose commits.
 */
export async function refuseToLoseCommits(config: Config, { backup, plan }: Restoration): Promise<void> {
  const identity = new IdentityFile(config.dataDir).current;
  const committed = await inDatabase(config, config.postgres.database, readPostgresIdentity).then(
    (found) => found.committed,
    (error: unknown) => {
      if (NOT_READY.includes(errorCode(error))) return identity?.postgres?.committed ?? 0;
      throw error;
    },
  );
  // If the cluster name differs from the backup's, a restore or force-quorum has since begun a new decision log. The
  // indexes of the two logs are not comparable, and every entry of the new log is newer than the backup.
  const isSameLog = (identity?.cluster ?? config.cluster.name) === backup.cluster;
  const restored = isSameLog ? plan.index : 0;
  const logged = identity === undefined || committed > restored ? 0 : await lastLoggedCommit(config);
  if (Math.max(committed, logged) <= restored) return;
  const archived = isSameLog ? `ends at entry ${plan.index}` : `is from the earlier cluster "${backup.cluster}"`;
  if (logged > restored)
    throw new Error(
      `the decision log of node ${config.node} commits entry ${logged}, but the archive ${archived}: archive the ` +
        'remaining WAL, or use --force to discard the newer commits',
    );
  throw new Error(
    `node ${config.node} has committed entry ${committed}, but the archive ${archived}: use --force to discard the ` +
      `newer commits, or "${commandText('force-quorum')}" to keep them if the other nodes are lost`,
  );
}

async function lastLoggedCommit({ dataDir }: Config): Promise<number> {
  try {
    return (await readStoredLog(dataDir)).lastCommit;
  } catch (error) {
    const problem = `could not check for commits that the archive lacks: ${(error as Error).message}`;
    throw new Error(`${problem} (--force overrides this)`, { cause: error });
  }
}
