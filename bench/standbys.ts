import { execFileSync } from 'node:child_process';
import { appendFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { startPostgres } from '../test/support/postgres.ts';
import type { TestPostgres } from '../test/support/postgres.ts';
import { waitFor } from '../test/support/wait-for.ts';
import { pidOf, PLAIN_SETTINGS } from './targets.ts';
import type { Target, TargetOptions } from './targets.ts';

/** Whether a commit waits until `all` standbys have applied it, or until `any` has flushed it. */
type Quorum = 'all' | 'any';

/** Starts a primary with synchronous standbys. `uris` has the primary first. */
export async function startStandbys(
  { nodes, postgresBin, network }: TargetOptions,
  quorum: Quorum = 'all',
): Promise<Target & { readonly uris: readonly string[] }> {
  const servers: TestPostgres[] = [];
  const stop = async (): Promise<void> => {
    for (const server of servers) await server.stop();
  };
  try {
    for (let i = 0; i < nodes; i++) servers.push(await startPostgres({ settings: PLAIN_SETTINGS, bin: postgresBin }));
    network?.delay(servers[0].port);
    await follow(servers[0], servers.slice(1), quorum, network?.host);
  } catch (error) {
    await stop();
    throw error;
  }
  return {
    name: 'standbys',
    ports: [servers[0].port],
    postgres: servers.map(pidOf),
    proxies: [],
    uris: servers.map((server) => server.uri()),
    servers: [servers[0].uri()],
    metrics: () => Promise.resolve([]),
    drain: () => Promise.resolve(),
    stop,
  };
}

/** Creates the standbys by copying the stopped primary, because the PostgreSQL from npm has no pg_basebackup. */
async function follow(
  primary: TestPostgres,
  standbys: readonly TestPostgres[],
  quorum: Quorum,
  host = primary.host,
): Promise<void> {
  const source = await stopped(primary);
  for (const standby of standbys) {
    const directory = await stopped(standby);
    rmSync(directory, { recursive: true });
    execFileSync('cp', ['-pR', source, directory]);
    writeFileSync(join(directory, 'standby.signal'), '');
    configure(directory, `primary_conninfo = 'host=${host} port=${primary.port} user=postgres'`);
  }
  if (standbys.length > 0)
    configure(source, `synchronous_standby_names = '${quorum === 'all' ? standbys.length : 'ANY 1'} (*)'`);
  if (quorum === 'all') configure(source, 'synchronous_commit = remote_apply');
  for (const server of [primary, ...standbys]) await server.start();
  const client = await primary.connect();
  const synchronous = `SELECT FROM pg_stat_replication WHERE sync_state IN ('sync', 'quorum')`;
  await waitFor('all standbys follow', async () => (await client.query(synchronous)).rowCount === standbys.length);
  await client.end();
}

/** Stops the server, and returns its data directory. */
async function stopped(server: TestPostgres): Promise<string> {
  const client = await server.connect();
  const { rows } = await client.query<{ data_directory: string }>('SHOW data_directory');
  await client.end();
  await server.server.stop();
  return rows[0].data_directory;
}

const configure = (directory: string, line: string): void =>
  appendFileSync(join(directory, 'postgresql.auto.conf'), `${line}\n`);
