import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { startCluster } from '../../support/cluster.ts';
import { transcript, TwoPhaseCluster } from '../../support/two-phase.ts';
import { waitFor } from '../../support/wait-for.ts';
import { openClient } from '../../support/clients.ts';

const PREPARE = "PREPARE TRANSACTION 'x'";
const COMMIT = "COMMIT PREPARED 'x'";
const ROLLBACK = "ROLLBACK PREPARED 'x'";
const LIST = 'SELECT gid, owner, transaction IS NOT NULL, database = current_database() FROM PG_prepared_xacts';
let nodes: TwoPhaseCluster;

beforeAll(async () => {
  const serverSettings = ['max_prepared_transactions = 200'];
  nodes = new TwoPhaseCluster(await (await startCluster({ asSuperuser: true, relays: false, serverSettings })).ready());
  await nodes.allReady();
  await nodes.on(1, 'CREATE TABLE t (id int PRIMARY KEY, n int)', 'INSERT INTO t VALUES (1, 0), (2, 0)');
  await nodes.on(1, 'CREATE ROLE ann', 'CREATE ROLE bob');
  await nodes.expectEverywhere('SELECT count(*) FROM t', '2');
});
afterAll(() => nodes.cluster.stop());

/** No script changes a table, so each can also run directly on PostgreSQL for comparison. */
const SCRIPTS: Record<string, string[]> = {
  'an empty transaction': ['BEGIN', PREPARE, LIST, COMMIT, LIST, COMMIT, ROLLBACK],
  'a read-only one': ['BEGIN ISOLATION LEVEL SERIALIZABLE READ ONLY', 'SELECT count(*) FROM t', PREPARE, COMMIT],
  'a name in use': ['BEGIN', PREPARE, 'BEGIN', PREPARE, LIST, ROLLBACK],
  'odd names': ["''", "'ü''\\'", `'${'n'.repeat(199)}'`, `'${'ü'.repeat(100)}'`].flatMap((name) => [
    ...['BEGIN', `PREPARE TRANSACTION ${name}`, LIST, `COMMIT PREPARED ${name}`],
  ]),
  'no block, a failed one': [PREPARE, 'BEGIN', 'SELECT 1/0', PREPARE, LIST],
  'an end within a block': ['BEGIN', PREPARE, 'BEGIN', COMMIT, ROLLBACK, 'END', `SELECT 1; ${COMMIT}`, ROLLBACK],
  'an implicit block': [`SELECT 1; ${PREPARE}`, LIST, ROLLBACK],
  'another role': ['SET ROLE ann', 'BEGIN', PREPARE, 'SET ROLE bob', LIST, COMMIT, ROLLBACK, 'SET ROLE ann', COMMIT],
  'a superuser': ['BEGIN', 'SET LOCAL ROLE ann', PREPARE, LIST, COMMIT],
  notifications: ['BEGIN', 'NOTIFY c', PREPARE, 'BEGIN', 'LISTEN c', PREPARE, LIST],
  'a cursor WITH HOLD': ['BEGIN', 'DECLARE c CURSOR WITH HOLD FOR SELECT 1', PREPARE, LIST],
  'temporary tables': [
    ...['CREATE TEMP TABLE s (n int) ON COMMIT DELETE ROWS', 'BEGIN', 'TABLE s', PREPARE],
    ...['BEGIN', 'DROP TABLE s', PREPARE, 'BEGIN', PREPARE, COMMIT],
  ],
  'temporary functions': [
    ...['CREATE FUNCTION pg_temp.f() RETURNS int RETURN 1', 'BEGIN', 'DROP FUNCTION pg_temp.f()', PREPARE],
    ...['BEGIN', 'CREATE FUNCTION pg_temp.g() RETURNS int RETURN 1', PREPARE, LIST],
  ],
  "the session's advisory lock": ['SELECT pg_advisory_lock(1)', 'BEGIN', PREPARE, COMMIT],
  'an advisory lock of both kinds': [
    'BEGIN',
    'SELECT pg_advisory_lock(3)',
    'SELECT pg_advisory_xact_lock(3)',
    PREPARE,
    LIST,
  ],
};

describe.each(['simple', 'extended'])('answers as PostgreSQL does, in the %s protocol', (protocol) => {
  it.each(Object.entries(SCRIPTS))('%s', async (_, script) => {
    const { uri, postgresUri } = nodes.cluster.node(2);
    const expected = await transcript(postgresUri, script, protocol === 'extended');
    expect(await transcript(uri, script, protocol === 'extended')).toEqual(expected);
  });
});

it.each([
  [COMMIT, '11'],
  [ROLLBACK, '1'],
])('keeps writers of its rows waiting on every node until %s, and no others', async (end, sum) => {
  await nodes.on(1, 'UPDATE t SET n = 0');
  await nodes.prepare(1, 'x', 'UPDATE t SET n = 10 WHERE id = 1');
  await nodes.expectEverywhere(LIST, 'x,postgres,true,true');
  const writer = nodes.on(2, 'BEGIN', 'UPDATE t SET n = n + 1 WHERE id = 1', 'COMMIT');
  await waitFor('it waits', async () => (await nodes.on(2, 'SELECT count(*) FROM pg_locks WHERE NOT granted')) === '1');
  await nodes.expectEverywhere('UPDATE t SET n = n + 1 WHERE id = 2', 'UPDATE');
  expect(await nodes.on(3, end)).toBe(end.split(' ')[0]);
  expect(await writer).toBe('COMMIT');
  await nodes.expectEverywhere('SELECT n FROM t WHERE id = 1', sum);
});

it('lets one of several clients end it', async () => {
  await nodes.prepare(1, 'x', 'INSERT INTO t VALUES (3)');
  const answers = await Promise.all([nodes.on(1, COMMIT), nodes.on(2, ROLLBACK), nodes.on(3, COMMIT)]);
  expect(answers.filter((answer) => answer === '42704')).toHaveLength(2);
  await nodes.expectEverywhere('SELECT id FROM t WHERE id = 3', answers.includes('COMMIT') ? '3' : '');
});

it('shows current data to a prepared statement', async () => {
  const client = await openClient(nodes.cluster.node(3).uri);
  const recover = { name: 'recover', text: 'SELECT gid FROM pg_prepared_xacts where database = current_database()' };
  expect((await client.query(recover)).rows).toEqual([]);
  await nodes.prepare(1, 'x');
  expect((await client.query(recover)).rows).toEqual([{ gid: 'x' }]);
  await client.query(ROLLBACK);
  await client.end();
});

it('does not keep others from a sequence whose first value it has taken', async () => {
  await nodes.on(1, 'CREATE TABLE counted (id serial PRIMARY KEY)');
  const insert = 'INSERT INTO counted DEFAULT VALUES';
  await nodes.prepare(2, 'x', 'SET TRANSACTION ISOLATION LEVEL REPEATABLE READ', insert);
  await nodes.expectEverywhere(insert, 'INSERT');
  await nodes.on(3, COMMIT);
  await nodes.expectEverywhere('SELECT count(*) FROM counted', '4');
});

it('may contain schema statements, concurrently with those of other transactions', async () => {
  await nodes.prepare(
    1,
    'x',
    'CREATE TABLE made (id serial)',
    'INSERT INTO made DEFAULT VALUES',
    'ALTER TABLE t ADD m int',
  );
  expect(await nodes.on(2, 'CREATE TABLE beside (id serial)')).toBe('CREATE');
  await nodes.on(3, COMMIT);
  await nodes.expectEverywhere('SELECT made.id, m FROM made, t LIMIT 1', '1,');
});

it('refuses advisory locks and schema renames, which a joining node could not reproduce', async () => {
  const rename = 'ALTER SCHEMA public RENAME TO other';
  expect(await nodes.on(1, 'BEGIN', 'SELECT pg_advisory_xact_lock(2)', PREPARE)).toBe('0A000');
  expect(await nodes.on(1, 'BEGIN', rename, PREPARE)).toBe('0A000');
  await nodes.prepare(1, 'x');
  expect(await nodes.on(2, rename)).toBe('55006');
  await nodes.on(1, ROLLBACK);
});

it('belongs to its database, which cannot be dropped', async () => {
  await nodes.on(1, 'CREATE DATABASE other');
  const uri = new URL('/other', nodes.cluster.node(2).uri).href;
  await transcript(uri, ['BEGIN', PREPARE]);
  expect(await nodes.on(1, 'SELECT database FROM pg_prepared_xacts')).toBe('other');
  expect(await nodes.on(1, COMMIT)).toBe('0A000');
  expect(await nodes.on(1, 'DROP DATABASE other')).toBe('55006');
  expect(await transcript(uri, [COMMIT])).toEqual(['COMMIT']);
});

it('leaves room for the commits of others', async () => {
  const most = Number(await nodes.on(1, "SELECT current_setting('max_prepared_transactions')::int / 2"));
  const names = Array.from({ length: most }, (_, i) => `'${i}'`);
  expect(await nodes.on(1, ...names.map((name) => `BEGIN; PREPARE TRANSACTION ${name}`))).toBe('PREPARE');
  expect(await nodes.on(1, 'BEGIN', PREPARE)).toBe('53200');
  expect(await nodes.on(2, 'UPDATE t SET n = 0')).toBe('UPDATE');
  await nodes.on(3, ...names.map((name) => `ROLLBACK PREPARED ${name}`));
  await nodes.expectSettled();
});
