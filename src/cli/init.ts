import { randomBytes } from 'node:crypto';
import { Command } from 'commander';
import { addressesOf, ownAddress } from './init/addresses.ts';
import { configText } from './init/config-text.ts';
import {
  absolute,
  addMachineOptions,
  ownDatabases,
  peerTlsOf,
  postgresOf,
  type MachineOptions,
} from './init/options.ts';
import { prepareServer, writeConfig } from './init/write.ts';

interface Options extends MachineOptions {
  readonly cluster: string;
  readonly database?: readonly string[];
  readonly nodes: string;
}

/** `pgmm init`: an existing PostgreSQL with its data becomes the first node of a cluster. */
export function initCommand(print: (line: string) => void = console.log): Command {
  const command = new Command('init')
    .description('make an existing PostgreSQL server the first node of a new cluster')
    .option('--cluster <name>', 'name of the cluster', 'app')
    .option('--database <name...>', 'databases to replicate (default: all)')
    .option('--nodes <number>', 'planned number of nodes, to size the limits of PostgreSQL', '3');
  return addMachineOptions(command).action(async (options: Options) => {
    const { config: file, nodes, dryRun = false, alterSystem = false } = options;
    const config = await writeConfig({ file, dryRun, print }, () => firstConfig(options));
    const needsRestart = await prepareServer(config, Number(nodes), { alter: alterSystem, dryRun, print });
    const admin = config.nodes.find(({ id }) => id === config.node)?.peer.host ?? config.admin.host;
    const steps = [
      ...(needsRestart
        ? [alterSystem ? 'restart PostgreSQL' : 'apply the settings above, and restart PostgreSQL']
        : []),
      `check that no problem remains: pgmm check --config ${file}`,
      `start the proxy: systemctl enable --now pgmm, or pgmm run --config ${file}`,
      `let applications connect to port ${config.listen.port} instead of PostgreSQL's`,
      `on each further machine, one after the other: pgmm join --member http://${admin}:${config.admin.port} --secret-file FILE --config ${file}`,
    ];
    print('\nNext:');
    steps.forEach((step, index) => print(`${index + 1}. ${step}`));
  });
}

async function firstConfig(options: Options): Promise<string> {
  const host = options.address ?? ownAddress();
  const own = addressesOf(host, options.port);
  const postgres = postgresOf(options);
  const { user, port } = postgres;
  return configText({
    node: 1,
    cluster: options.cluster,
    secret: randomBytes(32).toString('hex'),
    dataDir: options.dataDir,
    own,
    databases: options.database ?? (await ownDatabases(postgres)),
    postgres: { host: postgres.host, port, user },
    passwordFile: absolute(options.postgresPasswordFile),
    peerTls: peerTlsOf(options, 'require'),
    admin: { access: 'token', join: 'automatic' },
    nodes: [
      {
        id: 1,
        peer: own.peer,
        postgres: { host, port },
        client: own.client,
        certificate_name: options.certificateName,
      },
    ],
  });
}
