import { writeFileSync } from 'node:fs';
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { BOTH_VERSIONS, startPostgres, type TestPostgres } from '../../support/postgres.ts';
import { waitFor } from '../../support/wait-for.ts';
import { startProxyFor, type SessionProxy } from '../session/session-proxy.ts';

describe.each(BOTH_VERSIONS)('reserved connections on $name', ({ postgresBin: bin }) => {
  let server: TestPostgres;
  let proxy: SessionProxy;

  beforeAll(async () => {
    server = await startPostgres({ bin, settings: { superuser_reserved_connections: '2' } });
    const admin = await server.connect();
    await admin.query(`CREATE ROLE ann LOGIN; CREATE ROLE monitor LOGIN; CREATE ROLE aloof LOGIN NOINHERIT;
      CREATE ROLE boss LOGIN SUPERUSER PASSWORD 'secret' ROLE ann`);
    if (server.major >= 16) {
      await admin.query('GRANT pg_use_reserved_connections TO monitor, aloof');
      await admin.query('ALTER SYSTEM SET reserved_connections = 1');
    }
    const { rows } = await admin.query<{ hba_file: string }>('SHOW hba_file');
    const lines = ['local all boss md5', 'host all boss all md5', 'local all all trust', 'host all all all trust'];
    writeFileSync(rows[0].hba_file, `${lines.join('\n')}\n`);
    await admin.end();
    await server.server.stop();
    await server.server.start(60_000);
  });
  beforeEach(async () => {
    proxy = await startProxyFor(server, { limits: { maxConnections: 1 } });
    await proxy.connect({ user: 'ann' });
  });
  afterEach(() => proxy.stop());
  afterAll(() => server.stop());

  async function expectRefusal(users: readonly string[], words: string): Promise<void> {
    const error = { code: '53300', severity: 'FATAL', message: expect.stringContaining(words) as string };
    for (const user of users) await expect(proxy.connect({ user })).rejects.toMatchObject(error);
  }

  it('admits only the roles that PostgreSQL would', async () => {
    if (server.major >= 16) {
      await expectRefusal(['ann', 'aloof', 'unknown'], 'privileges of the "pg_use_reserved_connections" role');
      await proxy.connect({ user: 'monitor' });
    }
    const words = server.major >= 16 ? 'the SUPERUSER attribute' : 'non-replication superuser connections';
    await expectRefusal(['ann', 'monitor', 'unknown'], words);
    await Promise.all([proxy.connect(), proxy.connect()]);
    await expectRefusal(['ann', 'postgres'], 'sorry, too many clients already');
  });

  it('takes a reserved connection back from a client that does not log in', async () => {
    const boss = await proxy.connect({ user: 'boss', password: 'secret' });
    const released = (): Promise<unknown> => waitFor('two sessions remain', () => proxy.listener.sessions === 2);
    await expect(proxy.connect({ user: 'boss', password: 'wrong' })).rejects.toMatchObject({ code: '28P01' });
    await released();
    await expect(proxy.connect({ database: 'template1' })).rejects.toMatchObject({ code: '0A000' });
    await released();
    const never = (): Promise<string> => new Promise(() => undefined);
    await expect(proxy.connect({ user: 'boss', password: never })).rejects.toThrow('Connection terminated');
    await released();
    await boss.query('SELECT');
  });
});
