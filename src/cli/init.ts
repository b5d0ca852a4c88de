import { randomBytes } from 'node:crypto';
import { existsSync } from 'node:fs';
import { Command } from 'commander';
import { addressesOf, ownAddress } from './init/addresses.ts';
import type { WrittenConfig } from './init/config-text.ts';
import { absolute, addMachineOptions, ownDatabases, peerTlsOf, postgresOf } from './init/options.ts';
import { PLANNED_NODES, prepareServer, writeConfig } from './init/write.ts';
import { commandText } from '../runtime/command-text.ts';
import { IdentityFile } from '../cluster/identity/identity.ts';
import { isListedDatabase } from '../config/databases.ts';
import { inDatabase } from '../proxy/operations/own-connection.ts';
import { forgetDeparted } from '../replication/databases/departed-databases.ts';
import { convertObjects } from './init/convert.ts';
import { checkMajorVersion, fitToServer } from './init/fit.ts';
import { joinLine } from './join/token.ts';
import { startProxy } from './join/watch.ts';
import type { Print } from './progress.ts';
import { requireRoot } from './service.ts';
import { clusterOfServer, detachCopy, examineCopy, hasOwnSlots } from './copy/detach.ts';
import { awaitRecoveryEnd } from './copy/recovery-end.ts';
import { successorName } from './restore/state.ts';
import { preparePrimary, type PrimaryOptions } from './standby/primary.ts';
import { readReceiver } from './standby/receiver.ts';
import { STANDBYS_PAGE } from './standby/settings.ts';

interface Options extends PrimaryOptions {
  readonly cluster: string;
  readonly database?: readonly string[];
  readonly copy?: true;
}

/** `pgmm init` makes an existing PostgreSQL server, with its data, the first node of a cluster. */
export function initCommand(print: (line: string) => void = console.log): Command {
  const command = new Command('init')
    .description('make an existing PostgreSQL server the first node of a new cluster')
    .option('--cluster <name>', 'name of the cluster', 'app')
    .option('--database <name...>', 'databases to replicate (default: all)')
    .option('--nodes <number>', 'planned number of nodes, to size the limits of PostgreSQL', String(PLANNED_NODES))
    .option('--standbys-prepared', 'the standbys of this server have the higher limits that this command has printed')
    .option('--copy', "the server is a restored backup or a promoted standby of another cluster's node");
  return addMachineOptions(command).action((options: Options) => init(options, print));
}

async function init(options: Options, print: Print): Promise<void> {
  const { config: file, nodes, dryRun = false, start = false } = options;
  const alter = start || options.alterSystem === true;
  if (start) requireRoot();
  if (existsSync(file)) await checkMajorVersion(options);
  const config = await writeConfig({ file, dryRun, print }, async () => {
    const former = await formerCluster(options, print);
    await checkMajorVersion(options);
    return firstConfig(options, former);
  });
  const omitted = (await ownDatabases(config.postgres)).filter((name) => !isListedDatabase(name, config.databases));
  const isAlone = config.nodes.every(({ id }) => id === config.node);
  const isNew = isAlone && new IdentityFile(config.dataDir).current === undefined;
  if (isNew)
    print(`databases: ${config.databases.join(', ')}${omitted.length > 0 ? `; not ${omitted.join(', ')}` : ''}`);
  if (options.copy && !isNew)
    throw new Error(
      `this machine is already a node: omit --copy or, after a restore, use "${commandText('force-quorum')}"`,
    );
  if (options.copy) {
    await examineCopy(config, print);
    await detachCopy(config, dryRun, print);
  }
  if (isNew && !(options.copy && dryRun)) await preparePrimary(config, options, print);
  if (isNew && start && !dryRun) await convertObjects(config, print);
  const needsRestart = await prepareServer(config, Number(nodes), { alter, start, dryRun, print });
  // An earlier cluster of the same name may have replicated the omitted databases.
  if (isNew && !dryRun && omitted.length > 0) await inDatabase(config, config.postgres.database, forgetDeparted);
  if (start && !dryRun) await startProxy(config, print);
  const byHand = [
    ...(needsRestart ? [alter ? 'restart PostgreSQL' : 'apply the settings above, and restart PostgreSQL'] : []),
    `check that no problem remains: ${commandText('check', file)}`,
    `start the proxy: systemctl enable --now pgmm, or ${commandText('run', file)}`,
    'follow the advice of that check on unlogged tables and NOTIFY, if it has any',
  ];
  const steps = [
    ...(start ? [] : byHand),
    `let applications connect to port ${config.listen.port} instead of PostgreSQL's`,
    `on each further machine, one after the other, within 24 hours:\n     ${dryRun ? 'pgmm join …' : joinLine(config)}`,
  ];
  print('\nNext:');
  steps.forEach((step, index) => print(`${index + 1}. ${step}`));
}

/** Returns the cluster from which a copy comes. Throws if the server cannot become the first node. */
async function formerCluster(options: Options, print: Print): Promise<string | undefined> {
  const server = { postgres: postgresOf(options) };
  if (options.copy) await awaitRecoveryEnd(server, print);
  else if ((await readReceiver(server)).isStandby)
    throw new Error(`this server is a standby: begin on its primary, as in ${STANDBYS_PAGE}`);
  const cluster = await clusterOfServer(server);
  if (cluster === undefined) return undefined;
  if (await hasOwnSlots(server)) throw new Error(`this server is a node of cluster "${cluster}"`);
  if (!options.copy) throw new Error(`this server is a copy from cluster "${cluster}": use --copy to start a new one`);
  return cluster;
}

async function firstConfig(options: Options, former: string | undefined): Promise<string> {
  const host = options.address ?? ownAddress();
  const own = addressesOf(host, options.port);
  const postgres = postgresOf(options);
  const { user, port } = postgres;
  const written: WrittenConfig = {
    node: 1,
    cluster: former === undefined ? options.cluster : successorName(options.cluster),
    supersedes: former === undefined ? undefined : [former],
    secret: randomBytes(32).toString('hex'),
    dataDir: options.dataDir,
    own,
    databases: options.database ?? (await ownDatabases(postgres)),
    postgres: { host: postgres.host, port, user },
    passwordFile: absolute(options.postgresPasswordFile),
    peerTls: peerTlsOf(options, 'require'),
    // The new file opens the admin port to other machines, for `pgmm join` and load balancers.
    admin: { access: 'token' },
    nodes: [
      {
        id: 1,
        peer: own.peer,
        postgres: { host, port },
        client: own.client,
        certificate_name: options.certificateName,
      },
    ],
  };
  return await fitToServer(written, options);
}
