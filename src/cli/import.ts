import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { Command } from 'commander';
import { escapeIdentifier as quote } from 'pg';
import { firstDatabase } from '../config/databases.ts';
import { loadConfig } from '../config/load.ts';
import { isFollower, type Config } from '../config/schema.ts';
import { connect } from '../postgres/connect.ts';
import { programEnvironment } from '../postgres/environment.ts';
import { inDatabase } from '../proxy/operations/own-connection.ts';
import { libpqEnvironment } from '../proxy/reclone-parts.ts';
import { oldName, timeOf } from '../features/reclone/logical-copy/names.ts';
import { findTools, toolPaths, type DumpTools } from '../features/reclone/logical-copy/tools.ts';
import { findDatabases, pickDatabases } from '../replication/databases/known-databases.ts';
import { localHostOf, needsHeaderLocally } from '../session/access/balancers.ts';
import { configOption } from './config-option.ts';
import type { Print } from './progress.ts';

/** `pgmm import` adds to the cluster a database that exists only on this node's server. */
export function importCommand(print: Print = console.log): Command {
  return new Command('import')
    .description("copy a database of this node's server into the cluster; stop its applications first")
    .argument('<database>', 'name of the database')
    .addOption(configOption())
    .option('--dry-run', 'show what would be done, but change nothing')
    .action(async (name: string, { config: file, dryRun }: { config: string; dryRun?: true }) => {
      const config = loadConfig(file);
      if (isFollower(config)) throw new Error(`node ${config.node} is a follower, which accepts no writes`);
      const tools = await examine(config, name);
      const old = oldName(name, timeOf(new Date()));
      print(`database "${name}" ${dryRun ? 'would be' : 'is being'} renamed to "${old}", and loaded through the proxy`);
      if (dryRun) return;
      const directory = await mkdtemp(join(config.dataDir, 'import-'));
      await load(config, tools, { name, old, directory }).finally(() => rm(directory, { recursive: true }));
      print(`all nodes have database "${name}"; drop "${old}" directly on this node's server when it is not needed`);
    });
}

/** Returns the settings for connecting to the proxy's client port as the proxy's own role. */
function throughProxy({ postgres, listen }: Config): Pick<Config, 'postgres'> {
  const host = localHostOf(listen);
  const password = postgres.password ?? process.env['PGPASSWORD'] ?? '';
  // pg_restore cannot send a PROXY protocol header, and the Unix-domain socket never requires one.
  if (listen.socketDirectory !== undefined && needsHeaderLocally(listen))
    return { postgres: { ...postgres, host: listen.socketDirectory, port: listen.port, password, ssl: 'disable' } };
  return { postgres: { ...postgres, host, port: listen.port, password, ssl: listen.tls ? 'require' : 'disable' } };
}

async function runThroughProxy(config: Config, statement: string): Promise<void> {
  const client = await connect(throughProxy(config), firstDatabase(config), 'pgmm import').catch((error: unknown) => {
    const fix = (error as Error).message.includes('PROXY protocol')
      ? 'set listen.socket_directory, and restart the proxy'
      : `set PGPASSWORD to the password of role "${config.postgres.user}"`;
    throw new Error(`could not log in at the proxy: ${(error as Error).message}: ${fix}`, { cause: error });
  });
  await client.ask(statement).finally(() => client.end());
}

async function examine(config: Config, name: string): Promise<DumpTools> {
  const tools = await inDatabase(config, firstDatabase(config), async (client) => {
    const found = await findDatabases(client);
    if (!found.present.some((one) => one.name === name)) throw new Error(`this server has no database "${name}"`);
    if (pickDatabases(found, config.databases).some((one) => one.name === name))
      throw new Error(`database "${name}" already belongs to the cluster`);
    const { rows } = await client.ask<{ major: number; programs: string }>(`SELECT setting AS programs,
      current_setting('server_version_num')::int / 10000 AS major FROM pg_config WHERE name = 'BINDIR'`);
    const [{ major, programs }] = rows;
    return await findTools(toolPaths(config.reclone.toolsDirectory, programs), major, major);
  });
  await runThroughProxy(config, 'SELECT');
  return tools;
}

interface Names {
  readonly name: string;
  readonly old: string;
  readonly directory: string;
}

/**
 * Renames the database from `name` to `old`, dumps it, and restores the dump through the proxy as `name`. The rename
 * locks applications out before the rows are dumped, so the dump misses none of their writes.
 */
async function load(config: Config, { dump, restore }: DumpTools, { name, old, directory }: Names): Promise<void> {
  const [schema, list, data] = ['schema', 'list', 'data'].map((file) => join(directory, file));
  const direct = async (program: string, words: string[], database = ''): Promise<string> =>
    run(program, words, { ...(await libpqEnvironment(config, firstDatabase(config))), PGDATABASE: database });
  const restoreInto = async (database: string, words: string[]): Promise<string> =>
    run(restore, ['--exit-on-error', '--dbname=', ...words], {
      ...(await libpqEnvironment(throughProxy(config), firstDatabase(config))),
      PGDATABASE: database,
      PGOPTIONS: '',
      PGAPPNAME: 'pgmm import',
    });
  const alter = (database: string, change: string): Promise<unknown> =>
    inDatabase(config, config.postgres.database, (client) => client.ask(`ALTER DATABASE ${quote(database)} ${change}`));

  await direct(dump, ['--format=custom', '--create', '--schema-only', '--file', schema], name);
  const entries = (await direct(restore, ['--create', '--list', schema])).split('\n');
  await writeFile(list, entries.filter((line) => /^\d+; \d+ \d+ (\w+ - )?DATABASE /.test(line)).join('\n'));
  await alter(name, `RENAME TO ${quote(old)}`);
  try {
    await direct(dump, ['--format=custom', '--file', data], old);
    await restoreInto(firstDatabase(config), ['--create', '--use-list', list, schema]);
    await restoreInto(name, [data]);
  } catch (error) {
    const undo =
      `to try again, run DROP DATABASE IF EXISTS ${quote(name)} through a proxy, and ` +
      `ALTER DATABASE ${quote(old)} RENAME TO ${quote(name)} directly on this node's server`;
    throw new Error(`${(error as Error).message}\n${undo}`, { cause: error });
  }
  await alter(old, 'ALLOW_CONNECTIONS false');
}

async function run(program: string, words: readonly string[], environment: NodeJS.ProcessEnv): Promise<string> {
  const child = spawn(program, words, { env: programEnvironment(environment), stdio: ['ignore', 'pipe', 'pipe'] });
  const [output, errors] = await Promise.all([text(child.stdout), text(child.stderr), once(child, 'close')]);
  if (child.exitCode !== 0) throw new Error(errors.trim());
  return output;
}
