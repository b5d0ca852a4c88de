import { existsSync, mkdirSync } from 'node:fs';
import { dirname } from 'node:path';
import { loadConfig, parseConfig } from '../../config/load.ts';
import type { Config } from '../../config/schema.ts';
import { replaceDurably } from '../../runtime/durable-file.ts';
import { alterSystem, examineServer } from './server-settings.ts';
import { checkPorts } from '../check/machine.ts';
import { controlService } from '../service.ts';

/** Further nodes should not cost the first ones a restart of PostgreSQL. */
export const PLANNED_NODES = 5;

export interface WriteOptions {
  readonly file: string;
  readonly dryRun: boolean;
  readonly print: (line: string) => void;
}

/** Writes the text that `create` gives, unless there is a file already, which the operator may have changed since. */
export async function writeConfig(
  { file, dryRun, print }: WriteOptions,
  create: () => Promise<string>,
): Promise<Config> {
  if (existsSync(file)) {
    print(`${file} already exists, and is not changed`);
    return loadConfig(file);
  }
  const text = await create();
  // What is written must load.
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

/** Names what PostgreSQL lacks for so many nodes, and sets what can be set. Whether it has yet to be restarted. */
export async function prepareServer(
  config: Config,
  planned: number,
  {
    alter,
    start,
    dryRun,
    awaitsCopy = false,
    print,
  }: {
    readonly alter: boolean;
    /** Restarts it too, and throws if the proxy could not start then. */
    readonly start: boolean;
    readonly dryRun: boolean;
    /** Its databases come from another node. */
    readonly awaitsCopy?: boolean;
    readonly print: (line: string) => void;
  },
): Promise<boolean> {
  const { settings, others: all } = await examineServer(config, planned);
  const others = all.filter(({ name }) => !awaitsCopy || !name.startsWith('database '));
  const ports = start ? await checkPorts(config) : [];
  for (const { name, found, cure } of ports) print(`${name}: ${found}\n  ${cure ?? ''}`);
  for (const { name, found, cure } of others) print(`PostgreSQL: ${name}: ${found}\n  ${cure ?? ''}`);
  // Decoding needs the settings that are about to be made.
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
