import { afterAll, beforeAll, expect, it } from 'vitest';
import { openClient } from '../../support/clients.ts';
import { useCluster } from '../../support/fixture.ts';
import { startPostgres, type TestPostgres } from '../../support/postgres.ts';

const c = useCluster({ asSuperuser: true, nodes: 2 });
let server: TestPostgres;

beforeAll(async () => {
  server = await startPostgres();
});
afterAll(() => server.stop());

const create = (name: string, encoding: string): string =>
  `CREATE DATABASE ${name} TEMPLATE template0 ENCODING '${encoding}' LOCALE 'C'`;

it.each([
  // The first two characters have the same code point, and the last has none.
  ['EUC_JP', 'EUC_JP', 'adf0a2e2f5a1', 'adf0a2e2f5a1'],
  ['LATIN1', 'SQL_ASCII', '4dfc', '4dfc'],
  ['UTF8', 'WIN1252', 'e282ac', '80'],
])("copies and follows text from %s into %s as PostgreSQL's worker does", async (from, to, sent, stored) => {
  const [database, table] = [to.toLowerCase(), 'CREATE TABLE t (id int PRIMARY KEY, v text)'];
  const admin = await server.connect();
  await admin.query(create(database, from)).finally(() => admin.end());
  const publisher = await server.connect({ database });
  const insert = (id: number) => publisher.query(`INSERT INTO t VALUES (${id}, convert_from('\\x${sent}', '${from}'))`);
  await publisher.query(`${table}; CREATE PUBLICATION p FOR TABLE t`);
  await insert(1);

  await c.on(1, create(database, to));
  const [one, two] = await Promise.all(
    [1, 2].map((node) => openClient(c.cluster.node(node).uri.replace(/\w+$/, database))),
  );
  await one.query(table);
  const conninfo = `host=127.0.0.1 port=${server.port} user=postgres dbname=${database}`;
  await one.query(`CREATE SUBSCRIPTION ${database} CONNECTION '${conninfo}' PUBLICATION p`);
  const text = `SELECT encode(convert_to(v, '${to}'), 'hex') FROM t`;
  const bytes = async () => (await two.query<string[]>({ text, rowMode: 'array' })).rows.flat();
  await expect.poll(bytes).toEqual([stored]);
  await insert(2);
  await expect.poll(bytes).toEqual([stored, stored]);
  await one.query(`DROP SUBSCRIPTION ${database}`);
  await publisher.end();
});
