/** Text arrives byte for byte, also where PostgreSQL cannot convert it to UTF-8 and back. */
import { beforeAll, describe, expect, it } from 'vitest';
import type { StatusAnswer } from '../../src/admin/status.ts';
import { FrontendWriter } from '../../src/wire/frontend.ts';
import { RawClient } from '../postgres/session/session-raw.ts';
import { useCluster } from '../support/fixture.ts';
import { waitFor } from '../support/wait-for.ts';

/** In this file, each character of a string stands for one byte. */
const SAMPLES = [
  ['WIN1252', '\xe2\x80\x9d'],
  // The first two characters have the same code point, and the last has none.
  ['EUC_JP', '\xad\xf0\xa2\xe2\xf5\xa1'],
  ['MULE_INTERNAL', '\x81\xe9\x92\xc6\xfc'],
  ['SQL_ASCII', 'M\xfcller'],
];
const NODES = [1, 2, 3];

const comparison = { share: 60, interval: '5s' };
const c = useCluster({
  asSuperuser: true,
  settings: { election: { timeout: '1s' }, comparison },
});

beforeAll(async () => {
  for (const [encoding] of SAMPLES)
    await c.on(1, `CREATE DATABASE "${encoding}" TEMPLATE template0 ENCODING '${encoding}' LOCALE 'C'`);
});

const connect = (uri: string, encoding: string): Promise<RawClient> =>
  RawClient.connect(Number(new URL(uri).port), { database: encoding, synchronous_commit: 'remote_apply' });

/** Returns the rows of a result with one column. */
async function query(client: RawClient, sql: string): Promise<string[]> {
  client.send(new FrontendWriter().query(Buffer.from(sql, 'latin1')).take());
  const messages = await client.ready();
  const error = messages.find(({ type }) => type === 'E');
  if (error !== undefined) throw new Error(`${error.body.toString('latin1').replaceAll('\0', ' ')} in: ${sql}`);
  return messages.filter(({ type }) => type === 'D').map(({ body }) => body.toString('latin1', 6));
}

async function runAt(uri: string, encoding: string, ...statements: string[]): Promise<string[]> {
  const client = await connect(uri, encoding);
  try {
    const rows: string[] = [];
    for (const sql of statements) rows.push(...(await query(client, sql)));
    return rows;
  } finally {
    client.destroy();
  }
}

const run = (encoding: string, ...statements: string[]): Promise<string[]> =>
  runAt(c.cluster.node(1).uri, encoding, ...statements);

async function expectEverywhere(encoding: string, sql: string, ...rows: string[]): Promise<void> {
  for (const node of NODES) expect(await runAt(c.cluster.node(node).uri, encoding, sql)).toEqual(rows);
}

it.each(SAMPLES)('replays values and keys in %s', async (encoding, x) => {
  await run(
    encoding,
    'CREATE TABLE t (k text PRIMARY KEY, v text[]); CREATE TABLE keyless (k text REFERENCES t, j jsonb)',
    `INSERT INTO t VALUES ('${x}', '{${x}}')`,
    `INSERT INTO t SELECT '${x}' || i FROM generate_series(1, 5200) i`,
    `UPDATE t SET v = '{${x}}' WHERE k LIKE '%0'`,
    `DELETE FROM t WHERE k LIKE '%00'`,
    `BEGIN; SELECT FROM t WHERE k = '${x}1' FOR UPDATE; INSERT INTO keyless VALUES ('${x}'); COMMIT`,
    `UPDATE keyless SET j = to_jsonb(repeat(k, 300000))`,
  );
  await expectEverywhere(encoding, `SELECT count(*) FROM t WHERE k LIKE '${x}%' AND v[1] = '${x}'`, '469');
  await expectEverywhere(encoding, 'SELECT k FROM keyless WHERE j = to_jsonb(repeat(k, 300000))', x);
});

describe.each(SAMPLES.slice(0, -1))('in %s', (encoding, x) => {
  it('replays names, defaults, comments and function bodies', async () => {
    await run(
      encoding,
      `CREATE TABLE "${x}" (id serial PRIMARY KEY, "${x}" text DEFAULT '${x}')`,
      `DO $$ BEGIN COMMENT ON TABLE "${x}" IS '${x}'; END $$`,
      `CREATE FUNCTION f() RETURNS text IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN RETURN '${x}'; END $$`,
      `CREATE INDEX CONCURRENTLY ON "${x}" (id) WHERE "${x}" = f()`,
      `CREATE PROCEDURE p() LANGUAGE plpgsql AS $$ BEGIN INSERT INTO "${x}" VALUES (0, '${x}'); COMMIT; END $$`,
      'CALL p()',
      `ALTER TABLE "${x}" ADD r float8 DEFAULT random()`,
    );
    await expectEverywhere(encoding, `INSERT INTO "${x}" DEFAULT VALUES`);
    const all = `SELECT "${x}" || f() || obj_description(tableoid) FROM "${x}"`;
    await expectEverywhere(encoding, all, ...Array<string>(4).fill(x.repeat(3)));
  });

  it('delivers a long notification', async () => {
    const listener = await connect(c.cluster.node(2).uri, encoding);
    await query(listener, `LISTEN "${x}"`);
    await run(encoding, `SELECT pg_notify('${x}', repeat('${x}', 1300))`);
    const [{ body }] = await listener.until((messages) => messages.length > 0);
    listener.destroy();
    expect(body.toString('latin1', 4)).toBe(`${x}\0${x.repeat(1300)}\0`);
  });
});

describe('in SQL_ASCII', () => {
  beforeAll(async () => {
    const existing = `CREATE TABLE "\xfc" (id serial PRIMARY KEY);
      CREATE FUNCTION f() RETURNS int LANGUAGE sql AS 'SELECT 1 -- \xfc'`;
    for (const node of NODES)
      await runAt(c.cluster.node(node).postgresUri, 'SQL_ASCII', 'SET session_replication_role = replica', existing);
  });

  it.each([
    `COMMENT ON TABLE t IS '\xfc'`,
    `DO $$ BEGIN COMMENT ON TABLE t IS '\xfc'; END $$`,
    `INSERT INTO "\xfc" VALUES (1)`,
    `SELECT pg_notify('c', '\xfc')`,
  ])('refuses %s', (sql) => expect(run('SQL_ASCII', sql)).rejects.toThrow('C22021'));
});

it('replicates such text to a node that was down', async () => {
  await c.cluster.dev('kill', '3', 'proxy');
  await waitFor('node 1 commits without node 3', () => c.on(1, 'CREATE TABLE IF NOT EXISTS other ()'));
  for (const [encoding, x] of SAMPLES) await run(encoding, `INSERT INTO t VALUES ('late ${x}')`);
  const [[first, name]] = SAMPLES;
  await run(first, `CREATE TABLE "late ${name}" AS SELECT f()`);
  await c.cluster.dev('start', '3');
  await waitFor('node 3 is ready', async () => (await fetch(new URL('/readyz', c.cluster.node(3).metrics))).ok);
  for (const [encoding, x] of SAMPLES) {
    await run(encoding, 'CREATE TABLE numbered (id serial)');
    await expectEverywhere(encoding, 'INSERT INTO numbered DEFAULT VALUES');
    await expectEverywhere(encoding, `SELECT k FROM t WHERE k LIKE 'late%'`, `late ${x}`);
  }
});

it('compares such text', async () => {
  await c.expectSame();
  const comparison = await waitFor('node 3 has compared all databases', async () => {
    const status = (await (await fetch(new URL('/status', c.cluster.node(3).metrics))).json()) as StatusAnswer;
    return status.comparison?.completedAt === null ? undefined : status.comparison;
  });
  expect(comparison).toMatchObject({ differences: [], skipped: [] });
});
