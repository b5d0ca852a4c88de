import { resolve } from 'node:path';
import { type Command, InvalidArgumentError } from 'commander';
import { LosslessClient } from '../../postgres/encoding/lossless-client.ts';
import { clientConfig } from '../../postgres/client-config.ts';
import { DEFAULTS } from '../../config/defaults.ts';
import { passwordIn, readValue } from '../../config/file-text.ts';
import type { PostgresConfig } from '../../config/schema.ts';
import { configOption } from '../config-option.ts';

/** The options that name the local PostgreSQL server. */
export interface ServerOptions {
  readonly postgresHost: string;
  readonly postgresPort: number;
  readonly postgresUser: string;
  readonly postgresPasswordFile?: string;
}

/** The options that `init` and `join` share, which describe the local machine. */
export interface MachineOptions extends ServerOptions {
  readonly config: string;
  readonly address?: string;
  readonly port: number;
  readonly dataDir: string;
  readonly peerCaFile?: string;
  readonly peerCertFile?: string;
  readonly peerKeyFile?: string;
  readonly certificateName?: string;
  readonly allowUntestedVersion?: true;
  readonly alterSystem?: true;
  readonly start?: true;
  readonly dryRun?: true;
}

export function addServerOptions(command: Command): Command {
  const { postgres } = DEFAULTS;
  return command
    .option('--postgres-host <host>', 'server host or socket directory', postgres.host)
    .option('--postgres-port <number>', 'server port', port, postgres.port)
    .option('--postgres-user <role>', "superuser for the proxy's connections", postgres.user)
    .option('--postgres-password-file <file>', "file with the superuser's password");
}

/** Throws if an option of `addServerOptions` is given where the configuration file names the server. */
export function refuseServerOptions(command: Command, required: string): void {
  const isGiven = (name: string): boolean =>
    name.startsWith('postgres') && command.getOptionValueSource(name) === 'cli';
  if (Object.keys(command.opts()).some(isGiven)) throw new Error(`the options --postgres-… require ${required}`);
}

export function addMachineOptions(command: Command): Command {
  const { listen, data_dir: dataDir } = DEFAULTS;
  command
    .addOption(configOption('configuration file to write, unless it exists'))
    .option('--address <host>', 'address of this machine for other nodes and applications (default: its first)')
    .option('--port <number>', 'client port; the peer port and the admin port follow it', port, listen.port)
    .option('--data-dir <directory>', "directory for the proxy's own files", dataDir);
  return addServerOptions(command)
    .option('--peer-ca-file <file>', 'certificate authority for TLS between the nodes')
    .option('--peer-cert-file <file>', "this node's certificate")
    .option('--peer-key-file <file>', "this node's private key")
    .option('--certificate-name <name>', "name in this node's certificate, if it is not --address")
    .option('--allow-untested-version', 'accept a major version of PostgreSQL that is not tested, for an experiment')
    .option('--alter-system', 'apply the required server settings with ALTER SYSTEM')
    .option('--start', 'as root: also prepare and restart PostgreSQL, start the service, and wait for it')
    .option('--dry-run', 'show what would be done, but change nothing');
}

function port(text: string): number {
  const value = Number(text);
  if (Number.isInteger(value) && value > 0 && value < 65_534) return value;
  throw new InvalidArgumentError('expected a port.');
}

/** Builds the `postgres` section of the configuration from the command-line options. */
export function postgresOf(options: ServerOptions): PostgresConfig {
  const { postgresHost: host, postgresPort, postgresUser: user, postgresPasswordFile: file } = options;
  return {
    host,
    port: postgresPort,
    user,
    database: DEFAULTS.postgres.database,
    ssl: 'disable',
    ...(file !== undefined && { password: readValue('--postgres-password-file', file, passwordIn) }),
  };
}

/** Builds the `peer_tls` section from the command-line options. Returns undefined if they name no certificate. */
export function peerTlsOf(options: MachineOptions, mode: 'prefer' | 'require'): object | undefined {
  const files = [options.peerCaFile, options.peerCertFile, options.peerKeyFile].map(absolute);
  if (files.every((file) => file === undefined)) return undefined;
  if (files.includes(undefined))
    throw new Error('--peer-ca-file, --peer-cert-file and --peer-key-file must be specified together');
  return { mode, ca_file: files[0], cert_file: files[1], key_file: files[2] };
}

export const absolute = (path: string | undefined): string | undefined => (path === undefined ? path : resolve(path));

/**
 * Lists the databases that accept connections. `postgres` and `template1` come after the user's databases, and are
 * included because tools such as pg_dumpall connect to them.
 */
export async function ownDatabases(postgres: PostgresConfig): Promise<string[]> {
  const client = new LosslessClient(clientConfig(postgres));
  client.on('error', () => undefined);
  await client.connect();
  try {
    const { rows } = await client.query<{ name: string }>(
      `SELECT datname AS name FROM pg_catalog.pg_database WHERE datallowconn
       ORDER BY datname = 'template1', datistemplate, datname = 'postgres', oid`,
    );
    return rows.map(({ name }) => name);
  } finally {
    await client.end();
  }
}
