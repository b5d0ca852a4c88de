import { existsSync, mkdirSync } from 'node:fs';
import { dirname } from 'node:path';
import { loadConfig, parseConfig } from '../../config/load.ts';
import type { Config } from '../../config/schema.ts';
import { replaceDurably } from '../../runtime/durable-file.ts';
import { alterSystem, examineServer } from './server-settings.ts';
import { checkPorts } from '../check/machine.ts';
import { controlService } from '../service.ts';
import type { CheckResult } from '../check/result.ts';

/**
 * PostgreSQL's limits are sized for this many nodes, so that adding a node needs no restart of the existing servers.
 */
export const PLANNED_NODES = 5;

export interface WriteOptions {
  readonly file: string;
  readonly dryRun: boolean;
  readonly print: (line: string) => void;
}

/**
 * Writes the text that `create` returns to the configuration file. If the file already exists, it is only loaded,
 * because the operator may have edited it.
 */
export async function writeConfig(
  { file, dryRun, print }: WriteOptions,
  create: () => Promise<string>,
): Promise<Config> {
  if (existsSync(file)) {
    print(`${file} already exists, and is not changed`);
    return loadConfig(file);
  }
  const text = await create();
  // Parse the text first, so that an invalid configuration is never written.
  const config = parseConfig(text, file);
  if (dryRun) {
    print(`would write ${file}:\n`);
    print(text.replace(config.cluster.secret, '…'));
  } else {
    mkdirSync(dirname(file), { recursive: true });
    await replaceDurably(file, text);
    print(`wrote ${file}, which only its owner can read: the proxy must run as that user`);
  }
  return config;
}

/**
 * Prints the changes that PostgreSQL needs for `planned` nodes, and applies the settings if `alter` is true. Returns
 * whether PostgreSQL still needs a restart.
 */
export async function prepareServer(
  config: Config,
  planned: number,
  {
    alter,
    start,
    dryRun,
    awaitsCopy = false,
    awaitsPromotion = false,
    print,
  }: {
    readonly alter: boolean;
    /** Whether to restart PostgreSQL if necessary, and to throw on problems that would keep the proxy from starting. */
    readonly start: boolean;
    readonly dryRun: boolean;
    /** Whether the databases will be copied from another node, and therefore need not exist yet. */
    readonly awaitsCopy?: boolean;
    /** Whether the server is a standby that the command will promote. */
    readonly awaitsPromotion?: boolean;
    readonly print: (line: string) => void;
  },
): Promise<boolean> {
  const { settings, others: all } = await examineServer(config, planned);
  const isExpected = ({ name }: CheckResult): boolean =>
    (awaitsCopy && name.startsWith('database ')) ||
    (awaitsPromotion && /^(recovery$|synchronous_standby_names$|replication from )/.test(name));
  const others = all.filter((one) => !isExpected(one));
  const ports = start ? await checkPorts(config) : [];
  for (const { name, found, cure } of ports) print(`${name}: ${found}\n  ${cure ?? ''}`);
  for (const { name, found, cure } of others) print(`PostgreSQL: ${name}: ${found}\n  ${cure ?? ''}`);
  // Ignore a failed replication connection if server settings are still to be changed, because that may fix it.
  const obstacles = [...ports, ...others].filter(
    ({ name, status }) => status === 'failed' && (settings.length === 0 || !name.startsWith('replication from ')),
  );
  if (start && !dryRun && obstacles.length > 0)
    throw new Error(`correct ${obstacles.map(({ name }) => name).join(', ')}, and run this command again`);
  if (alter && !dryRun && settings.length > 0) await alterSystem(config, settings);
  const done = !alter ? 'to be set' : dryRun ? 'would set' : 'set';
  for (const { name, found, statement } of settings) print(`PostgreSQL: ${name}: ${found}\n  ${done}: ${statement}`);
  if (settings.length + others.length === 0) print(`PostgreSQL is ready for ${planned} nodes`);
  const isPending = settings.some(({ needsRestart }) => needsRestart);
  if (!isPending || !start || dryRun) return isPending;
  print('restarting PostgreSQL');
  await controlService({ action: 'restart-postgres', port: config.postgres.port });
  return false;
}
