import { readFileSync, writeFileSync } from 'node:fs';
import type pg from 'pg';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { parse, stringify } from 'yaml';
import { PlaygroundDirectory } from '../../../src/cli/dev/directory.ts';
import { reloadCommand } from '../../../src/cli/reload.ts';
import { startCluster, type TestCluster } from '../../support/cluster.ts';
import { waitFor } from '../../support/wait-for.ts';
import { openClient } from '../../support/clients.ts';
import { NO_PAUSE, startWriters, type Write } from '../../support/writers.ts';

describe('a reloaded configuration', () => {
  let cluster: TestCluster;
  let file: string;
  let written: string;

  beforeAll(async () => {
    cluster = await (await startCluster({ nodes: 1, relays: false })).ready();
    file = new PlaygroundDirectory(cluster.dir).node(1).config;
    written = readFileSync(file, 'utf8');
  });
  afterAll(() => cluster.stop());

  function change(settings: { [section: string]: unknown; session?: object }): void {
    const before = parse(written) as { session: object };
    writeFileSync(file, stringify({ ...before, ...settings, session: { ...before.session, ...settings.session } }));
  }

  async function reload(...options: string[]): Promise<string[]> {
    const lines: string[] = [];
    await reloadCommand((line) => lines.push(line)).parseAsync(['--config', file, ...options], { from: 'user' });
    return lines;
  }

  async function connect(): Promise<pg.Client> {
    return await openClient(cluster.node(1).uri, { mayBeLost: true });
  }

  it('applies what it can under load, and names what requires a restart', async () => {
    const writer = await connect();
    await writer.query('CREATE TABLE t (n int PRIMARY KEY)');
    const write: Write = async (client, n) => {
      await client.query(`INSERT INTO t VALUES (${n})`);
      expect((await client.query('SELECT count(*)::int FROM t')).rows).toEqual([{ count: n + 1 }]);
    };
    const load = startWriters([writer], write, NO_PAUSE);
    await load.advance(6);

    change({ session: { max_connections: 1 }, heartbeat: { timeout: '3s' } });
    expect(await reload('--dry-run')).toEqual([
      'would be applied: session.max_connections',
      'requires a restart of the proxy: heartbeat.timeout',
    ]);
    await (await connect()).end();
    expect(await reload()).toEqual([
      'applied: session.max_connections',
      'requires a restart of the proxy: heartbeat.timeout',
    ]);
    await expect(connect()).rejects.toMatchObject({ code: '53300' });
    expect(cluster.log(1, 'proxy')).toContain('requires a restart: heartbeat.timeout');
    // A second reload does not report the applied setting again.
    expect(await reload()).toEqual(['requires a restart of the proxy: heartbeat.timeout']);

    await load.advance(6);
    await load.stop();
  });

  it('changes nothing if the file is invalid, and reports the position', async () => {
    change({ session: { max_connections: 5 }, log: { level: 'loud' } });
    await expect(reload()).rejects.toThrow(/pgmm\.yaml:\d+:\d+: log\.level: expected one of trace/);
    process.kill(cluster.node(1).pids.proxy!, 'SIGHUP');
    const refused = /the configuration was not changed: \S+:\d+:\d+: log\.level: expected one of trace/;
    await waitFor('the proxy says so, too', () => refused.test(cluster.log(1, 'proxy')));
    change({});
    // No setting of the invalid file was applied, so the limit is still the 1 of the previous test.
    expect(await reload()).toEqual(['applied: session.max_connections']);
  });
});
