import type pg from 'pg';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { isOwnRow } from '../../../src/catalog/sql/fragments.ts';
import { inSingleUserMode } from '../../support/initdb.ts';
import { age, canAge } from '../../support/lived-in/age.ts';
import { testedBin } from '../../support/postgres.ts';
import { DEBIAN_BIN, has } from '../../support/programs.ts';
import { queryOnce } from '../../support/query-once.ts';
import { Fixture } from '../../support/fixture.ts';

const bin = canAge(testedBin) ? testedBin : DEBIAN_BIN;

/**
 * The next transaction ID of each node. Nodes 1 and 2 are about to reuse the `xmin` values of their frozen rows. On
 * node 3, those values appear to be in the future.
 */
const NEXT_XIDS = [2 ** 32 - 1000, 2 ** 32 - 1000, 2 ** 31 + 1_000_000];

const OLD_OBJECTS = [
  `CREATE TABLE old (id serial PRIMARY KEY, v int CHECK (v > 0), made timestamptz DEFAULT clock_timestamp())`,
  'CREATE TABLE parent (id int PRIMARY KEY) PARTITION BY LIST (id)',
  'CREATE TABLE first PARTITION OF parent FOR VALUES IN (0)',
  `SELECT lo_from_bytea(1, repeat('a', 10000)::bytea), lo_from_bytea(2, 'old')`,
  'CREATE TABLE secret (id int PRIMARY KEY)',
  'INSERT INTO secret VALUES (1)',
  'CREATE ROLE ordinary',
  `CREATE VIEW telling AS SELECT pg_notify('old', 'view') IS NULL AS nothing`,
  `CREATE FUNCTION tell() RETURNS void BEGIN ATOMIC SELECT pg_notify('old', 'function'); END`,
  `CREATE TABLE told (id int PRIMARY KEY, note text DEFAULT pg_notify('old', 'default'))`,
  `CREATE RULE tell AS ON DELETE TO told DO ALSO SELECT pg_notify('old', 'rule')`,
  'CREATE SEQUENCE ticket',
  `CREATE VIEW resetting AS SELECT setval('ticket', 400)`,
  `CREATE FUNCTION reset_ticket(n bigint) RETURNS bigint BEGIN ATOMIC SELECT setval('ticket', n, true); END`,
  `CREATE TABLE resets (id int PRIMARY KEY, n bigint DEFAULT setval('ticket', 200))`,
  `CREATE RULE reset AS ON DELETE TO resets DO ALSO SELECT setval('ticket', 100)`,
];

/**
 * Consumes all transaction IDs up to 1000 past the wraparound in subtransactions, including every frozen row's `xmin`.
 */
const TAKE_FROZEN_XIDS = `DO $$
DECLARE
  taken xid;
BEGIN
  LOOP
    BEGIN
      INSERT INTO filler DEFAULT VALUES RETURNING xmin INTO taken;
    EXCEPTION WHEN unique_violation THEN RAISE;
    END;
    EXIT WHEN taken::text::bigint BETWEEN 1000 AND 2 ^ 31;
  END LOOP;
END $$`;

const NEXT_OID = `pg_nextoid('pg_largeobject_metadata', 'oid', 'pg_largeobject_metadata_oid_index')`;

describe.runIf(has('postgresql-15'))('on old servers', () => {
  let c: Fixture;

  beforeAll(async () => {
    c = await Fixture.start({
      asSuperuser: true,
      postgresBin: bin,
      prepare: async (dataDir, node) => {
        // Advance the OID counter first, because single-user mode would assign OIDs from the range of built-in objects.
        await age(bin, dataDir, { oid: 50_000 });
        await inSingleUserMode(bin, dataDir, OLD_OBJECTS.join('\n'));
        await age(bin, dataDir, { xid: NEXT_XIDS[node - 1], oid: 2 ** 32 - 20_000 });
      },
    });
    await c.on(3, 'CREATE TABLE filler (id uuid PRIMARY KEY DEFAULT gen_random_uuid())');
  });
  afterAll(() => c.stop());

  async function connect(node: number): Promise<pg.Client> {
    const client = await c.connect(node);
    onTestFinished(() => client.end());
    return client;
  }

  /** Changes old objects in the node's open transaction, and commits it. */
  async function expectChangesArrive(node: number): Promise<void> {
    const untouched = async (): Promise<unknown> =>
      (await c.on((node % 3) + 1, 'SELECT xmin FROM pg_largeobject WHERE loid = 1')).rows;
    const before = await untouched();
    onTestFinished(async () => {
      await c.on(node, 'ROLLBACK');
    });
    for (const sql of [
      `SELECT lo_put(2, 0, 'new ${node}')`,
      `ALTER TABLE old ADD c${node} timestamptz DEFAULT now()`,
      'SAVEPOINT s',
      'CREATE INDEX ON old (v)',
      `CREATE TABLE part${node} (id int PRIMARY KEY)`,
      `ALTER TABLE parent ATTACH PARTITION part${node} FOR VALUES IN (1 + floor(random() * 1e9))`,
      `DO $$ BEGIN CREATE ROLE role${node}; END $$`,
      'COMMIT',
    ])
      await c.on(node, sql);
    expect(await c.rows(`SELECT encode(lo_get(2), 'escape')`)).toEqual([[`new ${node}`]]);
    expect(await untouched()).toEqual(before);
    await c.expectSame();
  }

  it('objects from before the installation notify all nodes', async () => {
    const listener = await connect(2);
    const heard: unknown[] = [];
    listener.on('notification', ({ payload }) => heard.push(payload));
    await listener.query('LISTEN old');
    for (const sql of ['TABLE telling', 'SELECT tell()', 'INSERT INTO told VALUES (1)', 'DELETE FROM told'])
      await c.on(3, sql);
    await expect.poll(() => heard).toEqual(['view', 'function', 'default', 'rule']);
  });

  it.each([
    ['TABLE resetting', '401'],
    ['SELECT reset_ticket(300)', '301'],
    ['INSERT INTO resets VALUES (1)', '201'],
    ['DELETE FROM resets', '101'],
  ])('an object from before the installation sets a sequence back on all nodes: %s', async (sql, next) => {
    await c.on(2, `SELECT setval('ticket', 1000)`);
    await c.on(3, `SELECT nextval('ticket')`);
    await c.on(3, sql);
    expect((await c.on(1, `SELECT nextval('ticket')`)).rows).toEqual([{ nextval: next }]);
  });

  it('the guard stops such an object on a direct connection', async () => {
    const direct = queryOnce(c.cluster.node(1).postgresUri, 'SET multimaster.guard = on; TABLE resetting');
    await expect(direct).rejects.toThrow('setval()');
  });

  it('a transaction distinguishes its rows from frozen ones that appear to be in the future', async () => {
    await c.on(3, 'BEGIN ISOLATION LEVEL REPEATABLE READ');
    await expectChangesArrive(3);
  });

  it("a transaction distinguishes its rows from frozen ones with another transaction's ID", async () => {
    const other = await connect(2);
    await c.on(2, 'BEGIN');
    const { rows } = await c.on(2, 'SELECT pg_current_xact_id_here() AS xid');
    expect(Number(rows[0]['xid'])).toBeLessThan(2 ** 32);
    await other.query('BEGIN');
    await other.query(TAKE_FROZEN_XIDS);
    await expectChangesArrive(2);
  });

  it('a transaction distinguishes its rows from frozen ones with its own IDs, across 2^32', async () => {
    await c.on(1, 'BEGIN ISOLATION LEVEL REPEATABLE READ');
    const { rows } = await c.on(1, 'SELECT pg_current_xact_id_here() AS xid');
    expect(Number(rows[0]['xid'])).toBeLessThan(2 ** 32);
    await c.on(1, TAKE_FROZEN_XIDS);
    await c.on(1, 'CREATE FUNCTION own() RETURNS int RETURN 1');
    await (await connect(1)).query('CHECKPOINT');
    // The bootstrap rows have xmin 1, which is also among the IDs that the transaction spans.
    const own = await c.on(1, `SELECT proname FROM pg_proc p WHERE ${isOwnRow('p')}`);
    expect(own.rows).toEqual([{ proname: 'own' }]);
    // Every role may call is_own_row(), so it must not reveal whether a user's table has a frozen row at a given ctid.
    const secret = await c.on(
      1,
      `SELECT multimaster.is_frozen_row(xmin, tableoid, ctid) AS frozen,
        multimaster.is_own_row(xmin, tableoid, ctid) AS present,
        multimaster.is_own_row(xmin, tableoid, '(0,2)') AS absent FROM secret`,
    );
    expect(secret.rows).toEqual([{ frozen: true, present: true, absent: true }]);
    await expectChangesArrive(1);
  });

  it.each([
    `'pg_authid'::regclass`,
    `'pg_authid_oid_index'::regclass`,
    `'pg_shadow'::regclass`,
    `'secret'::regclass`,
    '0',
    '4294967295',
    'NULL',
  ])('is_own_row() gives an ordinary role the same answer for every place in %s', async (relation) => {
    const places = `'{"(0,0)", "(0,1)", "(0,65535)", "(131072,1)", "(4294967295,65535)", NULL}'::tid[]`;
    // is_own_row() reads files only after 2^32 transactions, so the query also confirms the server's age.
    const { rows } = await c.on(
      1,
      'SET LOCAL ROLE ordinary',
      `SELECT DISTINCT xid >= '4294967296' AS old, multimaster.is_own_row(xid::xid, ${relation}, place) AS own
       FROM pg_current_xact_id_here() xid, unnest(${places}) place`,
    );
    expect(rows).toEqual([{ old: true, own: true }]);
  });

  it('a new role with a lower OID takes the name of a renamed one', async () => {
    await c.on(1, 'CREATE ROLE reader');
    await c.on(1, `SELECT count(${NEXT_OID}) FROM generate_series(1, 30000)`);
    await c.on(1, 'DO $$ BEGIN ALTER ROLE reader RENAME TO former_reader; CREATE ROLE reader LOGIN; END $$');
    expect(await c.rows(`SELECT rolname, rolcanlogin FROM pg_roles WHERE rolname ~ 'reader$' ORDER BY 1`)).toEqual([
      ['former_reader', 'f'],
      ['reader', 't'],
    ]);
  });

  it('a new role takes the name of a dropped one', async () => {
    await c.on(1, 'CREATE ROLE writer');
    await c.on(1, 'DO $$ BEGIN DROP ROLE writer; CREATE ROLE writer LOGIN; END $$');
    expect(await c.rows(`SELECT rolcanlogin FROM pg_roles WHERE rolname = 'writer'`)).toEqual([['t']]);
  });

  it('the frozen catalog rows of a new database are recognized', async () => {
    await c.on(1, 'CREATE DATABASE fresh');
    const uri = c.cluster.node(1).postgresUri.replace(/[^/]+$/, 'fresh');
    const frozen = `SELECT multimaster.is_frozen_row(xmin, tableoid, ctid) AS "isFrozen" FROM pg_namespace
      WHERE nspname = 'information_schema'`;
    expect(await queryOnce(uri, frozen)).toEqual([{ isFrozen: true }]);
  });

  it("a new file may have the number of another relation's OID", async () => {
    await c.on(
      2,
      `DO $$ BEGIN FOR i IN 1..100000 LOOP
      EXIT WHEN ${NEXT_OID} = 'parent'::regclass::oid::bigint - 1; END LOOP; END $$`,
    );
    await c.on(2, 'TRUNCATE filler');
    const { rows } = await c.on(2, `SELECT pg_relation_filenode('filler')::regclass::text AS name`);
    expect(rows).toEqual([{ name: 'parent' }]);
    expect(await c.refusal(2, 'GRANT SELECT ON filler, parent TO PUBLIC')).toBeUndefined();
  });
});
