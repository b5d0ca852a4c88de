import { readFileSync } from 'node:fs';
import { beforeAll, describe, expect, it } from 'vitest';
import { checkStoredXids } from '../../src/cli/check/stored-xids.ts';
import { waitForFinding } from '../support/findings.ts';
import { sessionOn } from '../support/other-sessions.ts';
import { useDatabase } from '../support/fixture.ts';

const XMIN = 'pg_snapshot_xmin(pg_current_snapshot())';
const OLD_XMIN = 'txid_snapshot_xmin(txid_current_snapshot())';
const c = useDatabase({ asSuperuser: true });
const on = (node: number) => sessionOn(c.cluster.node(node));

beforeAll(async () => {
  await c.on(
    1,
    `CREATE TABLE audit (tx xid8 DEFAULT pg_current_xact_id(), poll int); CREATE TABLE plain (n bigint);
    CREATE TABLE payment (id int, transaction_id bigint);
    CREATE TABLE tick (taken txid_snapshot DEFAULT txid_current_snapshot());
    CREATE VIEW finished AS SELECT * FROM audit WHERE tx < ${XMIN};
    CREATE FUNCTION poll() RETURNS bigint LANGUAGE sql STABLE AS 'SELECT count(*) FROM finished';
    CREATE FUNCTION ticker() RETURNS void LANGUAGE plpgsql AS 'BEGIN INSERT INTO public.tick DEFAULT VALUES; END';
    CREATE FUNCTION own_rows() RETURNS SETOF audit LANGUAGE sql
      AS 'SELECT * FROM audit WHERE xmin::text = txid_current()::text';
    CREATE FUNCTION unread(xid8) RETURNS SETOF audit STABLE LANGUAGE sql AS 'SELECT * FROM audit WHERE tx > $1';
    CREATE FUNCTION horizon() RETURNS xid8 RETURN ${XMIN}`,
  );
});

describe('stored transaction IDs', () => {
  it.each([
    [`SELECT FROM audit WHERE tx < ${XMIN}`, 'table "audit"'],
    [`WITH s AS (SELECT ${XMIN} AS x) DELETE FROM "audit" USING s WHERE tx < x`, 'table "audit"'],
    [`SELECT FROM plain p WHERE p.n <= ${OLD_XMIN}`, 'table "plain"'],
    [`SELECT FROM plain WHERE txid_visible_in_snapshot(n, '1:1:')`, 'table "plain"'],
    [`WITH s AS (SELECT ${OLD_XMIN} AS x) SELECT FROM payment, s WHERE transaction_id < x`, 'table "payment"'],
    ['INSERT INTO tick DEFAULT VALUES', 'table "tick"'],
    ['UPDATE tick SET taken = txid_current_snapshot()', 'table "tick"'],
    ['PREPARE p AS TABLE finished', 'view "finished"'],
    ['SELECT poll()', 'function "poll"'],
    ['DO $$BEGIN PERFORM ticker(); END$$', 'function "ticker"'],
    ['SELECT own_rows()', 'function "own_rows"'],
    // The application passes a position from one query to the next.
    [`SELECT FROM audit WHERE tx >= '7' AND tx < '9'`, 'table "audit"'],
    [`SELECT FROM audit a WHERE '7' <= a.tx`, 'table "audit"'],
    [`DELETE FROM audit WHERE "tx" BETWEEN '7' AND '9'`, 'table "audit"'],
    [`SELECT FROM audit a WHERE (a.tx, a.poll) > ('7', 1)`, 'table "audit"'],
    ['SELECT FROM audit WHERE tx::text::bigint > 7', 'table "audit"'],
    [`SELECT unread('7')`, 'function "unread"'],
  ])('are refused in %s', async (text, object) => {
    const { client } = await on(2);
    for (const name of [undefined, 'extended'])
      await expect(client.query({ text, name })).rejects.toThrow(`${object} are valid on only one node`);
  });

  it('are refused at the end of a long statement', async () => {
    const sql = `SELECT '${'x'.repeat(300_000)}' FROM audit WHERE tx < ${XMIN}`;
    await expect((await on(2)).rows(sql)).rejects.toThrow('valid on only one node');
  });

  it.each([
    'INSERT INTO audit DEFAULT VALUES',
    'UPDATE audit SET poll = 1, tx = pg_current_xact_id()',
    'SELECT count(*), pg_current_snapshot() FROM payment',
    `SELECT ${OLD_XMIN}, horizon(), 'audit' /* poll() */`,
    'SELECT tx, max(poll) FROM audit WHERE tx = pg_current_xact_id() GROUP BY tx',
    'UPDATE payment p SET id = 1 WHERE (p.transaction_id = (SELECT txid_current()))',
    `INSERT INTO plain VALUES (${OLD_XMIN})`,
    'TABLE tick',
    `SELECT tx FROM audit WHERE tx = '7' OR tx <> '8' AND '9' <> tx AND poll > 0`,
    'SELECT FROM payment WHERE transaction_id > 7',
  ])('do not concern %s', async (sql) => {
    const session = await on(3);
    await session.rows(sql);
    expect(session.notices).toEqual([]);
  });

  it('are unique in the cluster', async () => {
    for (const node of [1, 2, 3]) await c.on(node, 'INSERT INTO audit (poll) VALUES (-1)');
    const nodes = await c.rows('SELECT tx::text::bigint / (2 ^ 47)::bigint FROM audit WHERE poll = -1 ORDER BY 1');
    expect(nodes).toEqual([['1'], ['2'], ['3']]);
  });

  it.each([
    'xmin::text = txid_current()::text',
    'plain.xmin::text::bigint <> (SELECT pg_catalog.txid_current())',
    'CAST(xmin AS text) = CAST(txid_current_if_assigned() AS text)',
    '(pg_current_xact_id())::text = (xmax)::text',
    'xmin::text::xid8 = pg_current_xact_id()',
    `xmin::text::bigint < ${OLD_XMIN}`,
  ])('cannot be compared without their epoch in %s', async (condition) => {
    const refusal = await c.refusal(2, `SELECT FROM plain WHERE ${condition}`);
    expect(refusal?.message).toBe('cannot compare a 32-bit transaction ID with a 64-bit one');
  });

  it.each([
    'xmin = pg_current_xact_id()::xid',
    'xmin::text = (pg_current_xact_id())::xid::text',
    'xmin::text = (txid_current() % (2^32)::bigint)::text',
    'xmin::text::bigint = txid_current() & 4294967295',
    'mod(txid_current(), 4294967296) = xmin::text::bigint',
    'xmin = CAST(pg_current_xact_id() AS xid)',
  ])("find the transaction's own rows by %s", async (condition) => {
    const { rowCount } = await c.on(2, 'INSERT INTO plain VALUES (1)', `SELECT FROM plain WHERE ${condition}`);
    expect(rowCount).toBe(1);
  });

  it('are named by check and by the status', async () => {
    const node = c.cluster.node(1);
    const { client } = await sessionOn({ ...node, uri: node.postgresUri });
    const found = JSON.stringify(await checkStoredXids(client, 'db'));
    expect(found).toContain('function own_rows, function poll, function ticker, function unread, view finished:');
    expect((await waitForFinding(c.cluster, 2, 'stored-transaction-ids')).explanation).toContain('function ticker in');
  });
});

describe('a trigger that compares transaction IDs', () => {
  beforeAll(async () => {
    await c.on(
      1,
      `CREATE TABLE owner (id int PRIMARY KEY); CREATE TABLE outer_table (id int);
      CREATE TABLE versioned (id int PRIMARY KEY, owner int REFERENCES owner ON DELETE SET NULL) PARTITION BY LIST (id);
      CREATE TABLE part PARTITION OF versioned DEFAULT; CREATE VIEW shown AS TABLE versioned;
      CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql
        AS 'BEGIN IF old.xmin::text = txid_current()::text THEN RETURN NULL; END IF; RETURN new; END';
      CREATE FUNCTION pass() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN UPDATE versioned SET id = id; RETURN new; END'`,
    );
    await c.on(
      1,
      `CREATE TRIGGER keep BEFORE UPDATE ON part FOR EACH ROW EXECUTE FUNCTION keep();
      CREATE TRIGGER pass AFTER INSERT ON outer_table EXECUTE FUNCTION pass()`,
    );
  });

  it.each([
    ['UPDATE ONLY part SET id = 1', 'part'],
    ['UPDATE versioned SET id = 1', 'versioned'],
    ['UPDATE shown SET id = 1', 'shown'],
    ['INSERT INTO part VALUES (1) ON CONFLICT (id) DO UPDATE SET id = 2', 'part'],
    ['MERGE INTO part USING owner ON true WHEN MATCHED THEN UPDATE SET id = 2', 'part'],
    ['DELETE FROM owner', 'owner'],
    ['INSERT INTO outer_table VALUES (1)', 'outer_table'],
    ['COPY outer_table FROM STDIN', 'outer_table'],
  ])('refuses %s', async (sql, relation) => {
    await expect.poll(async () => (await c.refusal(2, sql))?.message).toContain(`a trigger of relation "${relation}"`);
  });

  it('refuses no other statement, and none once it is dropped', async () => {
    await c.on(2, 'INSERT INTO part VALUES (7)', 'SELECT FROM part FOR UPDATE', 'UPDATE owner SET id = 1');
    await c.on(2, 'DROP TRIGGER keep ON part');
    await expect.poll(() => c.refusal(2, 'INSERT INTO outer_table VALUES (1)')).toBeUndefined();
  });
});

describe("the manual's recipes deliver every row once", () => {
  const page = readFileSync('docs/how-to/outbox.md', 'utf8');
  const [outbox, take, log, append, read] = Array.from(page.matchAll(/```sql\n(.*?)```/gs), ([, sql]) => sql);

  it.each([
    ['outbox', outbox, 'INSERT INTO outbox (payload) VALUES ($1)', take],
    ['log', log, append, read],
  ])('%s', async (_name, schema, write, poll) => {
    await c.on(1, schema);
    const [readers, got] = [await Promise.all([1, 2, 3].map(on)), [] as unknown[][]];
    const state = { isWriting: true };
    const writers = [1, 2, 3].map(async (node) => {
      const session = await on(node);
      for (let n = 0; n < 5; n++) {
        await session.rows('BEGIN');
        await session.rows(write, 10 * node + n);
        await session.rows(n === 2 ? 'ROLLBACK' : 'COMMIT');
      }
    });
    const consume = async (): Promise<void> => {
      for (let turn = 0, isLast = false; !isLast; turn++) {
        isLast = !state.isWriting;
        got.push(...(await readers[turn % 3].rows(poll, ...(poll === read ? [got.at(-1)?.[0] ?? 0] : []))));
      }
    };
    await Promise.all([Promise.all(writers).finally(() => (state.isWriting = false)), consume()]);
    expect(
      got
        .map(([, payload]) => String(payload))
        .sort()
        .join(),
    ).toBe('10,11,13,14,20,21,23,24,30,31,33,34');
  });
});
