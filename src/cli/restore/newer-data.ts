import { IdentityFile } from '../../cluster/identity/identity.ts';
import type { Config } from '../../config/schema.ts';
import { errorCode } from '../../postgres/errors.ts';
import { NOT_READY } from '../../proxy/operations/install-copy.ts';
import { inDatabase } from '../../proxy/operations/own-connection.ts';
import { readPostgresIdentity } from '../../replication/postgres-identity.ts';
import { commandText } from '../../runtime/command-text.ts';
import type { Restoration } from './recovery.ts';

/** Throws if this node has commits that the archive lacks. An operator who names no target expects to lose none. */
export async function refuseToLoseCommits(config: Config, { backup, plan }: Restoration): Promise<void> {
  const identity = new IdentityFile(config.dataDir).current;
  if (identity === undefined) return;
  const committed = await inDatabase(config, config.postgres.database, readPostgresIdentity).then(
    (found) => found.committed,
    (error: unknown) => {
      if (NOT_READY.includes(errorCode(error))) return identity.postgres?.committed ?? 0;
      throw error;
    },
  );
  // Entries of a later decision log are newer, whatever their numbers.
  const isSameLog = identity.cluster === backup.cluster;
  if (committed <= (isSameLog ? plan.index : 0)) return;
  const archived = isSameLog ? `ends at entry ${plan.index}` : `is from the earlier cluster "${backup.cluster}"`;
  throw new Error(
    `node ${config.node} has committed entry ${committed}, but the archive ${archived}: use --force to discard the ` +
      `newer commits, or "${commandText('force-quorum')}" to keep them if the other nodes are lost`,
  );
}
