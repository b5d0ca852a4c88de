import { spawn, type ChildProcess } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type pg from 'pg';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { parse, stringify } from 'yaml';
import { PlaygroundDirectory } from '../../src/cli/dev/directory.ts';
import { joinCommand } from '../../src/cli/join.ts';
import { reloadCommand } from '../../src/cli/reload.ts';
import { startCluster, type TestCluster, program } from '../support/cluster.ts';
import { freePort } from '../support/free-ports.ts';
import { installedBin, startPostgres, type TestPostgres } from '../support/postgres.ts';
import { makeTempDir, removeTempDir } from '../support/temp-dir.ts';
import { waitFor } from '../support/wait-for.ts';
import { openClient } from '../support/clients.ts';
import { startWriters, type Writers } from '../support/writers.ts';

const PATIENCE = { timeoutMs: 120_000 };

interface FileConfig {
  readonly cluster: { readonly secret: string };
  readonly nodes: readonly object[];
}

/** A logical copy needs pg_dump, which the PostgreSQL build from npm lacks. */
describe.skipIf(installedBin === undefined)('a new machine with an empty PostgreSQL', () => {
  let cluster: TestCluster;
  let server: TestPostgres;
  let dir: string;
  let file: string;
  let port: number;
  let proxy: ChildProcess | undefined;
  let writers: Writers;

  beforeAll(async () => {
    cluster = await (
      await startCluster({ settings: { admin: { join: 'manual' } }, relays: false, postgresBin: installedBin })
    ).ready();
    server = await startPostgres({ bin: installedBin });
    dir = makeTempDir('join');
    file = join(dir, 'pgmm.yaml');
    port = await freePort();
    const client = await connect(cluster.node(1).uri);
    await client.query('CREATE TABLE t (id text PRIMARY KEY)');
    await client.end();
  });
  afterAll(async () => {
    if (proxy?.exitCode === null && proxy.signalCode === null) {
      const ended = new Promise((resolve) => proxy?.once('exit', resolve));
      proxy.kill('SIGINT');
      await ended;
    }
    await server.stop();
    await cluster.stop();
    removeTempDir(dir);
  });

  async function connect(uri: string): Promise<pg.Client> {
    return await openClient({ connectionString: uri, query_timeout: 60_000 }, { mayBeLost: true });
  }

  async function joins(...options: string[]): Promise<string> {
    const lines: string[] = [];
    await joinCommand((line) => lines.push(line)).parseAsync(['--config', file, ...options], { from: 'user' });
    return lines.join('\n');
  }

  /** Reads a server's rows, after waiting until it has committed all writes. */
  async function rowsAt(uri: string): Promise<string> {
    const client = await connect(uri);
    const all = 1 + writers.acknowledged;
    const rows = await waitFor(
      `${uri} has all rows`,
      async () => {
        const found = await client.query<{ id: string }>('SELECT id FROM t ORDER BY id');
        return found.rows.length === all && found.rows.map(({ id }) => id).join();
      },
      PATIENCE,
    );
    await client.end();
    return rows;
  }

  const configOf = (node: number): string => new PlaygroundDirectory(cluster.dir).node(node).config;
  const read = (path: string): FileConfig => parse(readFileSync(path, 'utf8')) as FileConfig;

  it('becomes a node under load, with the same data', async () => {
    // Any error fails the test, because a join must not disturb clients.
    const clients = await Promise.all([1, 2, 3].map((node) => connect(cluster.node(node).uri)));
    writers = startWriters(clients, (one, n) => one.query('INSERT INTO t VALUES ($1)', [n]));
    const secretFile = join(dir, 'secret');
    const member = ['--member', cluster.node(1).metrics, '--secret-file', secretFile];
    const own = ['--address', '127.0.0.1', '--port', String(port), '--data-dir', join(dir, 'data')];
    const postgres = ['--postgres-host', server.host, '--postgres-port', String(server.port)];
    writeFileSync(secretFile, 'not the secret of this cluster');
    await expect(joins(...member, ...own, ...postgres)).rejects.toThrow('belongs to a cluster with another secret');

    writeFileSync(secretFile, read(configOf(1)).cluster.secret);
    const output = await joins(...member, ...own, ...postgres);
    const line = /'(\{.+\})'$/m.exec(output)?.[1];
    expect(output).toContain('on node 1, then on node 2, then on node 3:');

    for (const node of [1, 2, 3]) {
      const config = read(configOf(node));
      writeFileSync(configOf(node), stringify({ ...config, nodes: [...config.nodes, parse(line ?? '') as object] }));
      const lines: string[] = [];
      await reloadCommand((one) => lines.push(one)).parseAsync(['--config', configOf(node)], { from: 'user' });
      expect(lines).toEqual(['applied: nodes[4]']);
    }

    const words = [...program(false), 'run', '--config', file];
    proxy = spawn(process.execPath, words, { stdio: ['ignore', 'ignore', 'inherit'] });
    await waitFor('its proxy answers', async () => (await fetch(`http://127.0.0.1:${port + 2}/healthz`)).ok, PATIENCE);
    expect(await joins()).toContain('node 4 is a member, and accepts writes');
    for (const node of [1, 2, 3])
      await waitFor(`node ${node} counts its vote`, () => cluster.log(node, 'proxy').includes('"voters":[1,2,3,4]'));

    const before = [...writers.counts];
    await waitFor('all go on', () => writers.counts.every((count, at) => count > before[at] + 3), PATIENCE);
    const client = await connect(`postgresql://postgres@127.0.0.1:${port}/postgres`);
    await client.query("INSERT INTO t VALUES ('4-0')");
    await writers.stop();
    const { rows } = await client.query<{ n: string }>('SELECT count(*) AS n FROM t');
    expect(Number(rows[0].n)).toBe(1 + writers.acknowledged);
    await client.end();

    const contents = await Promise.all(
      [...[1, 2, 3].map((node) => cluster.node(node).postgresUri), server.uri()].map(rowsAt),
    );
    expect(new Set(contents).size).toBe(1);
  });
});
