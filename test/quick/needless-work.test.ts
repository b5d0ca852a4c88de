/** Statements that change nothing need no commit, and those that only read need no probe. */
import type pg from 'pg';
import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest';
import { describe as lines, RawClient, send } from '../postgres/session/session-raw.ts';
import { openClient } from '../support/clients.ts';
import { SharedCluster } from '../support/shared-cluster.ts';
import { waitFor } from '../support/wait-for.ts';

let cluster: SharedCluster;
let client: pg.Client;

beforeAll(async () => {
  cluster = await SharedCluster.createDatabase({ asSuperuser: true });
  client = await openClient(cluster.node(1).uri);
  await client.query(`CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1); CREATE TABLE log (n int)`);
});
afterAll(async () => {
  await client.end();
  await cluster.stop();
});

const REFUSED = 'ALTER EVENT TRIGGER multimaster_10_start DISABLE';
const beRefused = (): Promise<void> => expect(client.query(REFUSED)).rejects.toMatchObject({ code: '42501' });

/** Workers report their counters periodically. Once a refusal is counted, so are the session's earlier statements. */
async function counted(kind: string, refusal = beRefused): Promise<number> {
  const refused = await cluster.intercepted(1, 'refused');
  await refusal();
  await waitFor('the refusal is counted', async () => (await cluster.intercepted(1, 'refused')) > refused);
  return await cluster.intercepted(1, kind);
}

async function countOf(kind: string, sql: string): Promise<number> {
  const before = await counted(kind);
  await client.query(sql);
  return (await counted(kind)) - before;
}

const schemaIsRead = (): Promise<unknown> =>
  waitFor('a read is forwarded', async () => (await countOf('wrapped', 'TABLE t')) === 0);

it.each([
  ['CREATE TABLE IF NOT EXISTS t (id int)', 0],
  ['DROP TABLE IF EXISTS absent', 0],
  ['DROP ROLE IF EXISTS absent', 0],
  ['ALTER TABLE t ADD IF NOT EXISTS id int', 0],
  ['CREATE SCHEMA IF NOT EXISTS public; CREATE INDEX IF NOT EXISTS t_pkey ON t (id)', 0],
  ['CREATE TABLE IF NOT EXISTS fresh (id int)', 1],
  ['DROP TABLE IF EXISTS absent, fresh', 1],
  ['DROP TABLE IF EXISTS absent; CREATE TABLE second ()', 1],
  ['INSERT INTO t VALUES (2); DROP TABLE IF EXISTS absent', 1],
])('%s takes %i commits', async (sql, commits) => {
  await schemaIsRead();
  expect(await countOf('committed', sql)).toBe(commits);
});

const DROP = 'DROP TABLE IF EXISTS absent';

it.each([
  ['a skipped statement', [send.run(DROP)], 0],
  ['two of them', [send.run(DROP), send.run('ALTER TABLE t ADD IF NOT EXISTS id int')], 0],
  ['a statement that is not skipped', [send.run(DROP), send.run('CREATE TABLE IF NOT EXISTS third ()')], 1],
  ['a write', [send.run('INSERT INTO t VALUES (3)'), send.run(DROP)], 1],
  ['a statement that is only bound', [send.run(DROP), send.parse('SELECT $1::int'), send.bind(['1'])], 1],
  ['an analyzed query', [send.run('CREATE TABLE IF NOT EXISTS t AS SELECT 1')], 1],
])('a batch with %s', async (_name, messages, commits) => {
  await schemaIsRead();
  const raw = await RawClient.connect(Number(new URL(cluster.node(1).uri).port), { database: cluster.database });
  onTestFinished(() => raw.destroy());
  const before = await counted('committed');
  raw.send(...messages, send.sync());
  const replies = lines(await raw.ready());
  expect(replies.filter((line) => /^[EZ]/.test(line))).toEqual(['Z I']);
  expect(replies).toContain(messages.some((one) => one.includes(DROP)) ? 'C DROP TABLE' : 'C CREATE TABLE AS');
  const after = await counted('committed', async () => {
    raw.send(send.query(REFUSED));
    expect(lines(await raw.ready())[0]).toContain('42501');
  });
  expect(after - before).toBe(commits);
});

it('sends the notice and the tag of a skipped statement, and keeps a SET beside it', async () => {
  await schemaIsRead();
  const notices: unknown[] = [];
  client.once('notice', ({ message }) => notices.push(message));
  expect((await client.query('DROP TABLE IF EXISTS absent')).command).toBe('DROP');
  expect(notices).toEqual(['table "absent" does not exist, skipping']);
  await client.query(`SET work_mem = '5MB'; DROP TABLE IF EXISTS absent`);
  expect((await client.query('SHOW work_mem')).rows).toEqual([{ work_mem: '5MB' }]);
});

it('does not discard a write that a function makes during a skipped statement', async () => {
  await client.query(`CREATE FUNCTION logs() RETURNS bool LANGUAGE sql AS 'INSERT INTO log VALUES (1) RETURNING true';
    CREATE DOMAIN logged AS int CHECK (logs())`);
  await client.query('BEGIN; SELECT FROM t FOR UPDATE; COMMIT');
  await expect(client.query(`CREATE TABLE IF NOT EXISTS t AS SELECT '{1}'::logged[]`)).rejects.toThrow('writes rows');
  await client.query('DROP FUNCTION logs CASCADE');
});

it('commits what an event trigger does during a skipped statement', async () => {
  await client.query(`CREATE FUNCTION fires() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN SET app.fired = 1; END';
    CREATE EVENT TRIGGER fires ON ddl_command_start WHEN TAG IN ('DROP TABLE') EXECUTE FUNCTION fires()`);
  await schemaIsRead();
  await client.query('DROP TABLE IF EXISTS absent');
  expect((await client.query('SHOW app.fired')).rows).toEqual([{ 'app.fired': '1' }]);
  await client.query('DROP FUNCTION fires CASCADE');
});

it.each([
  ['reads', 'RETURN (SELECT min(id) FROM t)', 0],
  ['may raise an error', `IF NOT EXISTS (TABLE t) THEN RAISE EXCEPTION 'empty'; END IF; RETURN 1`, 0],
  ['writes', 'INSERT INTO log VALUES (2); RETURN 1', 1],
  ['locks a row', 'RETURN (SELECT id FROM t WHERE id = 1 FOR SHARE)', 1],
  ['notifies', `PERFORM pg_notify('c', ''); RETURN 1`, 1],
  ['has a handler', 'RETURN 1; EXCEPTION WHEN OTHERS THEN RETURN 0', 1],
  ['asks for the access mode', `RETURN (current_setting('transaction_read_only') = 'off')::int`, 1],
  ['reads a view that calls a function', 'RETURN (TABLE calling)', 1],
  ['calls a function with a quoted name', 'RETURN "has space"()', 1],
])('a VOLATILE function that %s is probed only if it may do more than read', async (name, body, probes) => {
  await client.query(`CREATE OR REPLACE FUNCTION "has space"() RETURNS int LANGUAGE sql
      AS 'INSERT INTO log VALUES (3) RETURNING 1';
    CREATE OR REPLACE VIEW calling AS SELECT "has space"();
    CREATE OR REPLACE FUNCTION f() RETURNS int LANGUAGE plpgsql AS $$ BEGIN ${body}; END $$`);
  await schemaIsRead();
  // Each case has its own text, because the proxy remembers the texts that have tried to write.
  const retried = await counted('retried');
  expect(await countOf('wrapped', `SELECT 1 / f() /* ${name} */`)).toBe(probes);
  expect(await counted('retried')).toBe(retried);
});
