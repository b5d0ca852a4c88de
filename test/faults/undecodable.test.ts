/** A transaction that PostgreSQL cannot decode fails, and its node goes on. */
import { beforeAll, expect, it, onTestFinished } from 'vitest';
import { targetsOfPlayground, verify } from '../../src/cli/verify.ts';
import { isReady } from '../support/ready.ts';
import { Fixture, useCluster } from '../support/fixture.ts';
import { waitFor } from '../support/wait-for.ts';

const BAD = `INSERT INTO t VALUES (0, mute(1))`;
const MANY = 'INSERT INTO t SELECT 0 FROM generate_series(1, 10000)';
const unprepared = (sql: string): string => `DO $$ BEGIN ${sql}; COMMIT; END $$`;
const REFUSED = {
  code: '22P03',
  message: 'could not decode the transaction for the other nodes: invalid internal value for enum: 1',
};

// The output function fails for the results of mute(), as that of jsonb does for a text of more than 1 GB.
const SCHEMA = [
  'CREATE TYPE mute AS ENUM ()',
  `CREATE FUNCTION mute(int) RETURNS mute IMMUTABLE STRICT LANGUAGE internal AS 'int4up'`,
  'CREATE TABLE t (n int, m mute)',
];

const c = useCluster({ asSuperuser: true, settings: { election: { timeout: '1s' } } });

beforeAll(async () => {
  await c.run(...SCHEMA);
});

const log = (): string => c.cluster.log(1, 'proxy');
const failures = (): number => log().split('PostgreSQL could not decode a transaction').length - 1;

async function expectToGoOn(rows = 0): Promise<void> {
  await c.on(1, 'INSERT INTO t VALUES (1)');
  await waitFor('the decoder streams', () => c.on(1, unprepared('INSERT INTO t VALUES (1)')));
  expect(await c.rows('SELECT count(*) FROM t')).toEqual([[String(rows + 2)]]);
  expect(log()).not.toMatch(/lost a connection to the local|bypassed the proxy/);
  await c.on(1, 'TRUNCATE t');
}

it.each([
  ['a small transaction', [BAD]],
  ['a streamed one that begins with the value', [BAD, MANY]],
  ['a streamed one that ends with it', ['SAVEPOINT a', MANY, BAD]],
])('fails %s', async (_name, statements) => {
  expect(await c.refusal(1, ...statements)).toMatchObject(REFUSED);
  await expectToGoOn();
});

it('fails a row of more than 1 GB as text in a table that COMMIT does not scan', async () => {
  await c.run('CREATE TABLE long (data bytea)', 'ALTER TABLE long SET (fillfactor = 10)');
  await c.on(1, `INSERT INTO long SELECT repeat('x', 900)::bytea FROM generate_series(1, 1000)`);
  const refusal = await c.refusal(1, `INSERT INTO long VALUES (convert_to(repeat(repeat('x', 1000), 540000), 'UTF8'))`);
  expect(refusal).toMatchObject({ code: '54000', message: expect.stringContaining('could not decode') as string });
  await expectToGoOn();
});

it('fails an unprepared transaction', async () => {
  expect(await c.refusal(1, unprepared(BAD))).toMatchObject({ code: '55000' });
  await expectToGoOn();
});

it('commits other transactions meanwhile, and the transaction itself once it has rolled the value back', async () => {
  const [bad, large] = await Promise.all([c.connect(1), c.connect(1)]);
  const before = failures();
  await large.query(`BEGIN; ${MANY}`);
  await bad.query(`BEGIN; ${MANY}; SAVEPOINT a; ${BAD}; ${MANY}`);
  await c.on(1, 'INSERT INTO t VALUES (1)');
  await waitFor('the walsender has failed', () => failures() > before);
  await large.query(`${MANY}; COMMIT`);
  await bad.query('ROLLBACK TO a; COMMIT');
  await Promise.all([bad.end(), large.end()]);
  await expectToGoOn(30_001);
});

it('loses none of the transactions around it', async () => {
  const writers = Array.from({ length: 3 }, async () => {
    const client = await c.connect(1);
    for (let i = 0; i < 30; i++) {
      if (i % 10 === 5) await expect(client.query(BAD)).rejects.toMatchObject(REFUSED);
      await client.query('INSERT INTO t VALUES (1)');
    }
    await client.end();
  });
  await Promise.all(writers);
  await expectToGoOn(90);
});

it('gets past such transactions after a restart, and reports one that has bypassed the proxy', async () => {
  expect(await c.refusal(1, BAD)).toMatchObject(REFUSED);
  await c.cluster.dev('kill', '1', 'proxy');
  const direct = await c.direct(1);
  await direct.query('SET session_replication_role = replica');
  await direct.query(`BEGIN; ${BAD}; ${MANY}; PREPARE TRANSACTION 'foreign'`);
  await c.cluster.dev('start', '1');
  await waitFor('node 1 takes writes', async () => {
    const client = await c.connect(1);
    return await client.query('INSERT INTO t VALUES (1)').finally(() => client.end());
  });
  await direct.query(`ROLLBACK PREPARED 'foreign'`);
  expect(log()).not.toContain('bypassed the proxy');
  await direct.query(BAD);
  await direct.end();
  await waitFor('the write is reported', () => log().includes('tables that could not be decoded'));
});

it('fails on the only member too, so that the absent node can catch up', async () => {
  const pair = await Fixture.start({ asSuperuser: true, nodes: 2, witness: true });
  onTestFinished(() => pair.stop());
  await pair.on(1, ...SCHEMA);
  await pair.client(2).end();
  await pair.cluster.dev('kill', '2', 'proxy');
  await waitFor('node 1 goes on alone', () => pair.on(1, 'INSERT INTO t VALUES (1)'));

  await expect(pair.on(1, BAD)).rejects.toMatchObject(REFUSED);
  await expect(pair.on(1, MANY, BAD)).rejects.toMatchObject(REFUSED);
  await expect(pair.on(1, BAD, `PREPARE TRANSACTION 'bad'`)).rejects.toMatchObject(REFUSED);

  await pair.on(1, 'INSERT INTO t VALUES (2)');
  await pair.on(1, 'SELECT pg_current_xact_id()', 'DELETE FROM t WHERE false');
  await pair.on(1, 'SAVEPOINT a', BAD, 'ROLLBACK TO a');
  await pair.on(1, 'LOCK t', 'SELECT FROM t FOR UPDATE');
  await pair.on(1, MANY, `PREPARE TRANSACTION 'good'`);
  await pair.on(1, `COMMIT PREPARED 'good'`);
  await pair.on(1, 'CREATE TABLE u (id serial PRIMARY KEY)');
  const writers = await Promise.all([1, 1, 1, 1].map((node) => pair.connect(node)));
  for (let i = 0; i < 10; i++) await Promise.all(writers.map((one) => one.query('INSERT INTO u DEFAULT VALUES')));
  await Promise.all(writers.map((one) => one.end()));

  await pair.cluster.dev('start', '2');
  await waitFor('node 2 is back', () => isReady(pair.cluster, 2), { timeoutMs: 60_000 });
  const { differences } = await verify(targetsOfPlayground(pair.cluster.dir), { waitMs: 30_000 });
  expect(differences).toEqual([]);
});
