import type pg from 'pg';
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { endOf } from '../../support/lease-cases.ts';
import { useCluster } from '../../support/fixture.ts';
import { waitFor } from '../../support/wait-for.ts';

const SCHEMA = `
  CREATE TABLE team (id int PRIMARY KEY);
  CREATE TABLE member (id int PRIMARY KEY, mail text UNIQUE, team int REFERENCES team ON DELETE CASCADE)`;
const DELETE = 'DELETE FROM member WHERE id = 1';
const INSERT = `INSERT INTO member VALUES (1, 'new')`;
const BOUND = { text: 'INSERT INTO member VALUES ($1, $2)', values: [1, 'new'] };
const WAITERS = `SELECT pid FROM pg_stat_activity WHERE wait_event = 'transactionid' AND usename = current_user`;

describe.each([0, 2])('an INSERT of a key that another node is removing, with %i workers', (workers) => {
  const c = useCluster({ settings: { session: { workers }, lease: { patience: '300ms' } } });
  let holder: pg.Client;
  let waiter: pg.Client;

  /** Sends a statement, and returns once it waits for a stand-in. */
  async function blocked(statement: string | pg.QueryConfig): Promise<{ end: Promise<string> }> {
    let early: string | undefined;
    const end = endOf(waiter.query(statement)).then((code) => (early = code));
    await waitFor('the statement to wait', async () => early !== undefined || (await c.on(2, WAITERS)).rowCount === 1);
    expect(early).toBeUndefined();
    return { end };
  }

  beforeAll(async () => {
    await c.on(1, SCHEMA);
  });
  beforeEach(async () => {
    await c.on(1, `INSERT INTO team VALUES (7); INSERT INTO member VALUES (1, 'a', 7), (2, 'b', NULL)`);
    [holder, waiter] = [await c.connect(1), await c.connect(2)];
    await holder.query('BEGIN');
  });
  afterEach(async () => {
    await Promise.all([holder.end(), waiter.end()]);
    await c.on(1, 'DELETE FROM member; DELETE FROM team');
  });
  afterAll(() => c.expectSame());

  describe.each(['BEGIN', 'SELECT'])('after %s', (first) => {
    beforeEach(() => waiter.query(first));

    it.each([
      [DELETE, INSERT],
      [DELETE, `${INSERT} ON CONFLICT (id) DO UPDATE SET mail = 'updated'`],
      [`DELETE FROM member WHERE mail < 'b'`, `${INSERT}, (3, 'c') ON CONFLICT DO NOTHING`],
      ['DELETE FROM team', BOUND],
      ['UPDATE member SET id = 9 WHERE id = 1', { ...BOUND, text: `${BOUND.text} ON CONFLICT DO NOTHING` }],
    ])('waits for %s: %j', async (removal, insert) => {
      await holder.query(removal);
      const { end } = await blocked(insert);
      await holder.query('COMMIT');
      expect(await end).toBe('ok');
      await waiter.query('COMMIT');
      expect(await c.rows('SELECT mail FROM member WHERE id = 1')).toEqual([['new']]);
    });

    it.each([
      ['COMMIT', 'ok'],
      ['ROLLBACK', '23505'],
      [`INSERT INTO member VALUES (1, 'a'); COMMIT`, '23505'],
    ])('waits in a second index until %s', async (last, code) => {
      await holder.query(DELETE);
      const { end } = await blocked(`INSERT INTO member VALUES (5, 'a')`);
      await holder.query(last);
      expect(await end).toBe(code);
    });

    it('does not wait with other keys, and respects lock_timeout', async () => {
      await holder.query('DELETE FROM team');
      await waiter.query(`INSERT INTO member VALUES (3, 'c') ON CONFLICT DO NOTHING`);
      expect((await c.on(1, `SELECT FROM multimaster.lease WHERE state = 'revoked'`)).rowCount).toBe(0);
      await waiter.query(`INSERT INTO member VALUES (2, 'b') ON CONFLICT DO NOTHING`);
      await waiter.query(`SET lock_timeout = '100ms'`);
      expect(await endOf(waiter.query(INSERT))).toBe('55P03');
    });

    it('does not wait for a row that is only locked', async () => {
      await holder.query(`SELECT FROM member WHERE mail = 'a' FOR UPDATE`);
      expect(await endOf(waiter.query(INSERT))).toBe('23505');
    });
  });

  it('finds a key of many types, in the schema that search_path chooses', async () => {
    const table = `CREATE TABLE typed (a numeric(5, 1), b date, c timestamptz, d bytea, e inet, f char(4), g varchar,
      h int, UNIQUE NULLS NOT DISTINCT (a, b, c, d, e, f, g, h))`;
    const insert = String.raw`INSERT INTO typed
      VALUES (1.26, '2020-02-03', '2020-02-03 04:05+02', '\x00FF', '::1', 'a', 'é"\,', NULL)`;
    await c.on(1, `${table}; CREATE SCHEMA tenant ${table}`);
    await waiter.query(`SET search_path = tenant; SET DateStyle = 'SQL, DMY'`);
    await waiter.query(insert);
    await holder.query('DELETE FROM tenant.typed');
    const { end } = await blocked(insert);
    await holder.query('COMMIT');
    expect(await end).toBe('ok');
  });

  it.each(['SELECT', 'UPDATE'])('does not fail for lack of %s', async (privilege) => {
    await c.on(1, `REVOKE ${privilege} ON member FROM current_user`);
    await holder.query('DELETE FROM member');
    await waiter.query('BEGIN');
    const ends = [
      await endOf(waiter.query({ ...BOUND, values: [3, 'c'] })),
      await endOf(waiter.query(`${INSERT} ON CONFLICT DO NOTHING`)),
      await endOf(waiter.query('COMMIT')),
    ];
    await holder.query('ROLLBACK');
    await c.on(1, `GRANT ${privilege} ON member TO current_user`);
    expect(ends).toEqual(['ok', 'ok', 'ok']);
    expect(await c.rows('SELECT mail FROM member WHERE id = 3')).toEqual([['c']]);
  });

  it('waits in an index on lower() of one of two tables with a name, but only for the removed row', async () => {
    const table = 'CREATE TABLE login (mail varchar) CREATE UNIQUE INDEX ON login (lower(mail))';
    await c.on(1, `CREATE SCHEMA a ${table}; CREATE SCHEMA b ${table}; INSERT INTO b.login VALUES ('Ann'), ('Bob')`);
    await holder.query(`DELETE FROM b.login WHERE mail < 'B'`);
    await waiter.query('SET search_path = b');
    await waiter.query('BEGIN');
    await waiter.query(`INSERT INTO login VALUES ('BOB') ON CONFLICT DO NOTHING`);
    const { end } = await blocked(`INSERT INTO login VALUES ('ANN')`);
    await holder.query('COMMIT');
    expect(await end).toBe('ok');
  });

  it('ends a deadlock', async () => {
    await holder.query(DELETE);
    await waiter.query('BEGIN; DELETE FROM member WHERE id = 2');
    const { end } = await blocked(INSERT);
    expect(await Promise.all([end, endOf(holder.query('INSERT INTO member VALUES (2)'))])).toEqual(['40P01', '23505']);
  });
});
