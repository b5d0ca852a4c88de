import { readFileSync, statSync, writeFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { initCommand } from '../../../src/cli/init.ts';
import { loadConfig } from '../../../src/config/load.ts';
import { blocksOf } from '../../unit/docs/pages.ts';
import { startPostgres, type TestPostgres } from '../../support/postgres.ts';
import { makeTempDir, removeTempDir } from '../../support/temp-dir.ts';

describe('pgmm init', () => {
  let server: TestPostgres;
  let dir: string;
  let file: string;

  beforeAll(async () => {
    dir = makeTempDir('init');
    file = join(dir, 'pgmm.yaml');
    server = await startPostgres({
      settings: { wal_level: 'replica', max_prepared_transactions: '0', max_connections: '100' },
    });
    await (await server.connect()).query('CREATE DATABASE shop');
  });
  afterAll(async () => {
    await server.stop();
    removeTempDir(dir);
  });

  async function init(...options: string[]): Promise<string> {
    const lines: string[] = [];
    const machine = ['--postgres-host', server.host, '--postgres-port', String(server.port), '--address', '10.0.0.1'];
    const words = ['--config', file, '--data-dir', join(dir, 'data'), ...machine, ...options];
    await initCommand((line) => lines.push(line)).parseAsync(words, { from: 'user' });
    return lines.join('\n');
  }

  async function inFile(name: string): Promise<string | undefined> {
    const client = await server.connect();
    const { rows } = await client.query<{ setting: string }>(
      "SELECT setting FROM pg_file_settings WHERE name = $1 AND sourcefile LIKE '%postgresql.auto.conf'",
      [name],
    );
    return rows.at(-1)?.setting;
  }

  it('only shows what it would do, without the secret', async () => {
    const output = await init('--dry-run', '--alter-system');
    expect(output).toContain('secret: …');
    expect(output).toContain('would set: ALTER SYSTEM SET wal_level = logical;');
    expect(statSync(file, { throwIfNoEntry: false })).toBeUndefined();
    expect(await inFile('wal_level')).toBeUndefined();
  });

  it('writes a configuration that loads, and names what PostgreSQL lacks', async () => {
    const output = await init('--cluster', 'shop');
    expect(output).toContain('to be set: ALTER SYSTEM SET max_prepared_transactions = 485;');
    expect(output).toMatch(/1\. apply the settings above, and restart PostgreSQL\n2\. /);
    const { node, cluster, databases, nodes, postgres, session } = loadConfig(file);
    expect(session).toMatchObject({ drainTimeout: 60_000, readmissionTimeout: 5000 });
    expect({ node, databases }).toEqual({ node: 1, databases: ['shop', 'postgres', 'template1'] });
    expect(cluster.name).toBe('shop');
    expect(output).not.toContain(cluster.secret);
    expect(nodes.map(({ peer }) => peer)).toEqual([{ host: '10.0.0.1', port: 6433 }]);
    expect(postgres.port).toBe(server.port);
    expect(statSync(file).mode & 0o777).toBe(0o600);
  });

  it("differs from the README's minimal file only in what describes the machine and the cluster", () => {
    const minimalFile = join(dir, 'minimal.yaml');
    writeFileSync(minimalFile, blocksOf('README.md', 'yaml')[0]);
    writeFileSync(join(dir, 'secret'), 'the secret of this cluster', { mode: 0o600 });
    const [minimal, written] = [loadConfig(minimalFile), loadConfig(file)];
    const { cluster, dataDir, databases, nodes, postgres, session } = written;
    expect(written).toEqual({
      ...minimal,
      cluster,
      dataDir,
      databases,
      nodes,
      postgres,
      session: { ...minimal.session, maxConnections: session.maxConnections },
      // Either way, other machines read nothing without the token.
      admin: { ...minimal.admin, host: '0.0.0.0', access: 'token' },
      log: { ...minimal.log, format: 'text' },
    });
    expect(minimal).toMatchObject({
      guard: 'on',
      admin: { host: '127.0.0.1' },
      session: { storedTransactionIds: 'refuse', readmissionTimeout: 5000, unlistedClients: 'refuse' },
    });
  });

  it('keeps an existing file, and adds the missing settings', async () => {
    const text = `${readFileSync(file, 'utf8')}\n# mine\n`;
    writeFileSync(file, text);
    expect(await init('--alter-system')).toContain('already exists, and is not changed');
    expect(readFileSync(file, 'utf8')).toBe(text);
    expect(await inFile('wal_level')).toBe('logical');
    expect(await inFile('max_prepared_transactions')).toBe('485');
  });

  it('does not take the limit that it has raised for the number of clients', async () => {
    await server.kill();
    await server.start();
    rmSync(file);
    expect(await init()).not.toContain('SET max_connections');
    expect(loadConfig(file).session.maxConnections).toBe(97);
  });

  it('leaves a synchronous standby to the operator', async () => {
    const client = await server.connect();
    await client.query("ALTER SYSTEM SET synchronous_standby_names = 'other'");
    await client.query('SELECT pg_reload_conf()');
    await expect.poll(() => init('--alter-system')).toContain('also waits for that standby');
    expect(await inFile('synchronous_standby_names')).toBe('other');
  });
});
