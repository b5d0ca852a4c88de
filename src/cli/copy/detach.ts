// Separates a copy of a node's server, which is a restored backup or a promoted standby, from its cluster.
import type { Command } from 'commander';
import { loadConfig, parseConfig } from '../../config/load.ts';
import type { Config } from '../../config/schema.ts';
import { removeOwnObjects } from '../../proxy/operations/leave.ts';
import { inDatabase } from '../../proxy/operations/own-connection.ts';
import { endPrepared, findPrepared } from '../../proxy/operations/prepared.ts';
import { isUntouched, readPostgresIdentity } from '../../replication/postgres-identity.ts';
import { ownDatabases, postgresOf, refuseServerOptions, type ServerOptions } from '../init/options.ts';
import type { Print } from '../progress.ts';
import { awaitRecoveryEnd, resetRecoverySettings } from './recovery-end.ts';

type Server = Pick<Config, 'postgres'>;

/** Neither a base backup nor a standby has the slots of its source. */
const OWN_SLOTS = `SELECT FROM pg_catalog.pg_replication_slots WHERE pg_catalog.starts_with(slot_name, 'pgmm_')`;

/**
 * Returns the configuration for a command on a copy. The file is read only if the operator has named it, because the
 * default file would describe a node of this machine, and override the options.
 */
export function configOfCopy(command: Command): Config {
  const options = command.opts<ServerOptions & { readonly config: string }>();
  if (command.getOptionValueSource('config') === 'cli') {
    refuseServerOptions(command, 'the omission of --config');
    return loadConfig(options.config);
  }
  const nodes = [{ id: 1, peer: { host: '127.0.0.1', port: 6433 }, postgres: { host: '127.0.0.1', port: 5432 } }];
  const unused = { node: 1, cluster: { name: 'copy', secret: 'no proxy uses this configuration' }, nodes };
  return { ...parseConfig(JSON.stringify(unused), 'the options'), postgres: postgresOf(options) };
}

/** Returns the name of the cluster to which the server's data belongs, if any. */
export async function clusterOfServer(server: Server): Promise<string | undefined> {
  if (await inDatabase(server, server.postgres.database, isUntouched)) return undefined;
  for (const database of await ownDatabases(server.postgres)) {
    const { mark } = await inDatabase(server, database, readPostgresIdentity);
    if (mark !== undefined) return mark.cluster;
  }
  return undefined;
}

export const hasOwnSlots = async (server: Server): Promise<boolean> =>
  (await inDatabase(server, server.postgres.database, (client) => client.ask(OWN_SLOTS))).rowCount !== 0;

/** Waits for the end of recovery, and throws if the server is a node's own. */
export async function examineCopy(server: Server, print: Print): Promise<void> {
  const reached = await awaitRecoveryEnd(server, print);
  if (await hasOwnSlots(server))
    throw new Error(
      `PostgreSQL at port ${server.postgres.port} is not a restored backup or a promoted standby: it has the ` +
        'replication slots of a node',
    );
  print(reached);
}

/** Makes a copy an ordinary server. It contacts no node, and can be repeated after an interruption. */
export async function detachCopy(server: Server, dryRun: boolean, print: Print): Promise<void> {
  const prepared = await findPrepared(server);
  for (const { gid, database } of prepared)
    print(
      `${dryRun ? 'would roll' : 'rolling'} back ${gid} in ${database}, which the cluster may have committed later`,
    );
  if (dryRun) {
    print('would remove the triggers and schema of pgmm, and advance the sequences past the values of all nodes');
    return;
  }
  await resetRecoverySettings(server, print);
  await endPrepared(server, prepared);
  print(await removeOwnObjects(server));
  print(`PostgreSQL at ${server.postgres.host}:${server.postgres.port} is an ordinary server now`);
}
