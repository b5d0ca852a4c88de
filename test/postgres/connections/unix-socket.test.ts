import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import pg from 'pg';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { ClientPort } from '../../../src/session/frontend/client-port.ts';
import { startCluster, type TestCluster } from '../../support/cluster.ts';
import { isReady } from '../../support/ready.ts';
import { makeTempDir, removeTempDir } from '../../support/temp-dir.ts';
import { waitFor } from '../../support/wait-for.ts';

const PASSWORD = 'password-of-a-client';

describe("a proxy's Unix-domain socket", () => {
  const folder = makeTempDir('socket');
  let cluster: TestCluster;

  async function ask(sql: string, caller: pg.ClientConfig = {}): Promise<Record<string, string>[]> {
    const client = new pg.Client({ host: folder, port: cluster.firstPort, database: 'postgres', ...caller });
    try {
      await client.connect();
      return (await client.query<Record<string, string>>(sql)).rows;
    } finally {
      await client.end();
    }
  }

  /** Restarts the proxy by killing it, which leaves a stale socket file behind. */
  async function restart(workers: number): Promise<void> {
    const listen = { host: '127.0.0.1', port: cluster.firstPort, socket_directory: folder };
    writeFileSync(join(folder, '1.json'), JSON.stringify({ listen, session: { workers } }));
    await cluster.dev('kill', '1', 'proxy');
    await cluster.dev('start', '1');
    await waitFor('the node takes writes', () => isReady(cluster, 1), { timeoutMs: 60_000 });
  }

  beforeAll(async () => {
    cluster = await startCluster({
      asSuperuser: true,
      nodes: 1,
      relays: false,
      settings: {},
      env: { PGMM_TEST_NODES: folder },
    });
    await cluster.ready();
    await waitFor('the node takes writes', () => isReady(cluster, 1), { timeoutMs: 60_000 });
    const owner = { host: '127.0.0.1', user: 'postgres' };
    await ask(`CREATE ROLE ann LOGIN SUPERUSER PASSWORD '${PASSWORD}'; CREATE ROLE bob LOGIN`, owner);
    const [{ hba_file: file }] = await ask('SHOW hba_file', owner);
    const lines = ['local all postgres trust', 'local all ann scram-sha-256', 'local all bob peer'];
    writeFileSync(file, [...lines, 'host all postgres all trust', ''].join('\n'));
    await ask('SELECT pg_reload_conf()', owner);
  });
  afterAll(async () => {
    await cluster.stop();
    removeTempDir(folder);
  });

  it.each([0, 1])('authenticates clients by the local lines of pg_hba.conf, with %d workers', async (workers) => {
    await restart(workers);
    const write = `CREATE TABLE t${workers} AS SELECT 1`;
    await expect(ask(write, { user: 'ann', password: 'wrong' })).rejects.toMatchObject({ code: '28P01' });
    await ask(write, { user: 'ann', password: PASSWORD });
    expect(await ask(`TABLE t${workers}`, { user: 'postgres' })).toHaveLength(1);
    // With peer authentication, PostgreSQL would see the proxy's operating system user instead of the client's.
    await expect(ask('SELECT', { user: 'bob' })).rejects.toThrow('peer authentication does not work');
  });

  it('is not taken over from a process that listens on it', async () => {
    const other = new ClientPort((socket) => socket.destroy());
    const address = { host: '127.0.0.2', port: cluster.firstPort, socketDirectory: folder };
    await expect(other.open(address)).rejects.toThrow(/^listen.socket_directory: cannot listen at .*EADDRINUSE/);
    expect(await ask('SELECT', { user: 'postgres' })).toHaveLength(1);
  });

  it.each([
    ['that is not there', 'missing', /EACCES|ENOENT/],
    ['with too long a name', 'x'.repeat(100), /longer than 103 bytes/],
  ])('is refused in a directory %s', async (_which, name, cause) => {
    const port = new ClientPort((socket) => socket.destroy());
    await expect(port.open({ host: '127.0.0.1', port: 0, socketDirectory: join(folder, name) })).rejects.toThrow(cause);
  });
});
