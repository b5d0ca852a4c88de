// The proxy's BEGIN and PREPARE TRANSACTION do not show in statement_timestamp() and current_query().
import type pg from 'pg';
import { beforeEach, describe, expect, it } from 'vitest';
import { ON_BEHALF_MARK } from '../../src/catalog/sql/constants.ts';
import { useDatabase } from '../support/fixture.ts';

const c = useDatabase();
const INSERT = 'INSERT INTO t VALUES (1)';

type Request = string | { readonly extended: string };

/** Sends the requests in turn, and returns what the triggers have recorded. */
async function recorded(client: pg.Client, column: string, requests: readonly Request[]): Promise<unknown[]> {
  await client.query('DELETE FROM log');
  for (const one of requests) {
    const query = typeof one === 'string' ? one : { text: one.extended, queryMode: 'extended' };
    await client.query(query);
  }
  return (await client.query<{ value: unknown }>(`SELECT ${column} AS value FROM log`)).rows.map(({ value }) => value);
}

const schema = (body = ''): string => `DROP TABLE IF EXISTS t, log;
  CREATE TABLE log (query text DEFAULT current_query(), is_now boolean DEFAULT now() = statement_timestamp());
  CREATE TABLE t (v text, is_now boolean DEFAULT now() = statement_timestamp());
  CREATE OR REPLACE FUNCTION note() RETURNS trigger LANGUAGE plpgsql
    AS $$ BEGIN ${body} INSERT INTO log DEFAULT VALUES; RETURN NULL; END $$;
  CREATE CONSTRAINT TRIGGER note AFTER INSERT ON t INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION note()`;

beforeEach(() => c.on(1, schema()));

describe('statement_timestamp()', () => {
  it.each<[Request[], boolean[]]>([
    [[INSERT], [true]],
    [[`${INSERT}; ${INSERT}`], [true, true]],
    [[`SET LOCAL work_mem = '5MB'; ${INSERT}`], [true]],
    [[`DO $$ BEGIN EXECUTE '${INSERT}'; END $$`], [true]],
    [[`BEGIN; ${INSERT}; COMMIT`], [true]],
    [[`${INSERT}; BEGIN; ${INSERT}; COMMIT`], [true, true]],
    [[`CREATE TABLE u (); ${INSERT}; DROP TABLE u`], [true]],
    [
      [INSERT, 'BEGIN', INSERT, 'COMMIT'],
      [true, false],
    ],
    [['SELECT 1; BEGIN', INSERT, 'COMMIT'], [false]],
    [
      [`BEGIN; ${INSERT}; COMMIT AND CHAIN`, INSERT, 'COMMIT'],
      [true, false],
    ],
  ])('in %j equals now(): %j', async (requests, expected) => {
    const client = await c.connect(2);
    expect(await recorded(client, 'is_now', requests)).toEqual(expected);
    const { rows } = await client.query<{ is_now: boolean }>('SELECT is_now FROM t');
    expect(rows.map(({ is_now }) => is_now)).toEqual(expected);
  });

  it('advances in a block that an error has kept from its COMMIT', async () => {
    const client = await c.connect(2);
    await expect(client.query('BEGIN; SAVEPOINT s; SELECT 1 / 0; COMMIT')).rejects.toMatchObject({ code: '22012' });
    await client.query('ROLLBACK TO s');
    expect((await client.query('SELECT now() < statement_timestamp() AS later')).rows).toEqual([{ later: true }]);
  });

  it('follows now() in the extended protocol, as it does on the server itself', async () => {
    const query = { text: 'SELECT now() < statement_timestamp() AS later FROM txid_current()', queryMode: 'extended' };
    for (const client of [await c.direct(2), c.client(2)])
      expect((await client.query(query)).rows).toEqual([{ later: true }]);
  });

  it('equals now() in compiled code', async () => {
    const client = await c.connect(2);
    await client.query('SET jit_above_cost = 0');
    expect((await client.query(`${INSERT} RETURNING is_now`)).rows).toEqual([{ is_now: true }]);
  });
});

describe('current_query() in a deferred trigger', () => {
  const ODD = "INSERT INTO t /* a */ VALUES ('ä\n-- \\ */ '); -- end";
  const CASES: [Request[], string | null][] = [
    [[INSERT], INSERT],
    [[ODD], ODD],
    [[`SELECT 1; ${INSERT};`], `SELECT 1; ${INSERT};`],
    [[`BEGIN; ${INSERT}; COMMIT; SELECT 2`], `BEGIN; ${INSERT}; COMMIT; SELECT 2`],
    [['BEGIN', INSERT, 'end work;'], 'end work;'],
    [['BEGIN', INSERT, { extended: 'commit /* x */' }], 'commit /* x */'],
    [[{ extended: INSERT }], null],
    [['BEGIN', INSERT, "PREPARE TRANSACTION 'q'", "COMMIT PREPARED 'q'"], "PREPARE TRANSACTION 'q'"],
    [['BEGIN', INSERT, 'SELECT pg_export_snapshot()', 'commit'], 'commit'],
  ];

  it.each(CASES)('after %j is %j', async (requests, expected) => {
    expect(await recorded(await c.connect(2), 'query', requests)).toEqual([expected]);
  });

  it('is the text of the client if the trigger takes an advisory lock', async () => {
    await c.on(1, schema('PERFORM pg_advisory_xact_lock(1);'));
    expect(await recorded(await c.connect(2), 'query', [INSERT])).toEqual([INSERT]);
  });

  it('is converted from the encoding of the client', async () => {
    const client = await c.connect(2);
    await recorded(client, 'query', ["SET client_encoding = 'LATIN1'", "INSERT INTO t VALUES ('ä')"]);
    expect((await c.on(2, 'SELECT query FROM log')).rows).toEqual([{ query: "INSERT INTO t VALUES ('Ã¤')" }]);
  });

  it('cannot be chosen by the client', async () => {
    const forged = `${ON_BEHALF_MARK}SELECT current_query() AS query; -- UTF8 ${btoa('harmless')}`;
    for (const query of [forged, { text: forged, queryMode: 'extended' }])
      expect((await c.client(2).query(query)).rows).toEqual([{ query: expect.stringContaining('SELECT') as string }]);
  });
});
