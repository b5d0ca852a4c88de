import type pg from 'pg';
import { describe, expect, it, onTestFinished } from 'vitest';
import { ServerConnection } from '../../../src/postgres/connection.ts';
import { readReadOnlyDefault } from '../../../src/session/access/read-only-default.ts';
import { WITH_WORKERS } from '../../support/cluster.ts';
import { useCluster } from '../../support/fixture.ts';
import { BOTH_VERSIONS, startPostgres } from '../../support/postgres.ts';
import { waitFor } from '../../support/wait-for.ts';

const NAME = 'default_transaction_read_only';
const READ_ONLY = { code: '25006' };

const shown = async (client: pg.Client): Promise<string> =>
  (await client.query<Record<string, string>>(`SHOW ${NAME}`)).rows[0][NAME];

describe(`a server's ${NAME}`, () => {
  const c = useCluster({ nodes: 2, asSuperuser: true, ...WITH_WORKERS });

  it('holds for new and open sessions that have no value of their own, and does not stop the replay', async () => {
    await c.on(1, 'CREATE TABLE t (n int PRIMARY KEY)');
    const [open, chosen, inBlock] = [await c.connect(1), await c.connect(1), await c.connect(1)];
    const server = await c.direct(1);
    // Each worker notices a reload by itself.
    const follows = (client: pg.Client, value: string) =>
      waitFor('the open session follows', async () => (await shown(client)) === value);
    const configure = async (value: string): Promise<void> => {
      await server.query(`ALTER SYSTEM SET ${NAME} = ${value}`);
      await server.query('SELECT pg_reload_conf()');
      await follows(open, value);
    };
    await chosen.query(`SET ${NAME} = off`);
    await inBlock.query('BEGIN');
    await configure('on');
    const fresh = await c.connect(1);
    await inBlock.query('INSERT INTO t VALUES (1)');
    await inBlock.query('COMMIT');
    await follows(inBlock, 'on');
    for (const client of [open, fresh, inBlock])
      await expect(client.query('INSERT INTO t VALUES (0)')).rejects.toMatchObject(READ_ONLY);
    await chosen.query('INSERT INTO t VALUES (2)');
    await chosen.query(`RESET ${NAME}`);
    await follows(chosen, 'on');
    await expect(chosen.query('CREATE TABLE u ()')).rejects.toMatchObject(READ_ONLY);
    await open.query('BEGIN READ WRITE; INSERT INTO t VALUES (3); COMMIT');
    await c.on(2, 'INSERT INTO t VALUES (4)', 'ALTER TABLE t ADD m int');
    await c.on(2, 'CREATE INDEX CONCURRENTLY ON t (m)');
    await configure('off');
    await follows(fresh, 'off');
    await fresh.query('INSERT INTO t VALUES (5)');
    expect(await c.rows('SELECT array_agg(n ORDER BY n) FROM t')).toEqual([['{1,2,3,4,5}']]);
  });
});

it.each(BOTH_VERSIONS)(`finds the server's ${NAME} behind that of the proxy's role, on $name`, async (version) => {
  const postgres = await startPostgres({ bin: version.postgresBin });
  onTestFinished(() => postgres.stop());
  const admin = await postgres.connect();
  const read = async (): Promise<boolean> => {
    const { host, port } = postgres;
    const options = { host, port, user: 'postgres', database: 'postgres', applicationName: 'pgmm test' };
    const connection = await ServerConnection.connect({ ...options, settings: { [NAME]: undefined } });
    return await readReadOnlyDefault(connection).finally(() => connection.end());
  };
  await admin.query(`ALTER ROLE postgres SET ${NAME} = on`);
  expect(await read()).toBe(false);
  await admin.query(`ALTER ROLE postgres SET ${NAME} = off`);
  await admin.query(`ALTER SYSTEM SET ${NAME} = yes`);
  await postgres.reload();
  expect(await read()).toBe(true);
});
