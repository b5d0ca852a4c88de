import { connect } from 'node:net';
import pg from 'pg';
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { endOf } from '../../support/lease-cases.ts';
import { useCluster } from '../../support/fixture.ts';
import { waitFor } from '../../support/wait-for.ts';

const SCHEMA = `
  CREATE TABLE post (id int PRIMARY KEY, n int);
  CREATE TABLE other (id int PRIMARY KEY, post int);
  CREATE FUNCTION bump() RETURNS void SECURITY DEFINER LANGUAGE sql AS 'UPDATE post SET n = n + 1 WHERE id = 1';
  CREATE SEQUENCE ticket;
  CREATE SCHEMA tenant;
  CREATE TABLE twin (id int PRIMARY KEY);
  CREATE TABLE tenant.twin (id int PRIMARY KEY);
  CREATE FUNCTION enter_tenant() RETURNS bool LANGUAGE sql AS
    $$ SELECT set_config('search_path', 'tenant, public', true) <> '' $$;
  INSERT INTO other VALUES (1);
  CREATE FUNCTION run(command text) RETURNS int LANGUAGE plpgsql AS
    $$ BEGIN RAISE NOTICE 'running'; EXECUTE command; RETURN 1; EXCEPTION WHEN OTHERS THEN RETURN 0; END $$`;

const byKey = (id: number): string => `UPDATE post SET n = n + 1 WHERE id = ${id}`;
/** Updates row 1, with the scope of the whole table. */
const VAGUE = 'UPDATE post SET n = n + 1 WHERE abs(id) = 1';
const pidOf = (client: pg.Client): number => (client as unknown as { processID: number }).processID;

describe.each([0, 2])('a blocked statement, with %i workers', (workers) => {
  const c = useCluster({ settings: { session: { workers } } });
  let holder: pg.Client;
  const nodes = new Map<pg.Client, number>();

  async function session(node: number, ...statements: readonly string[]): Promise<pg.Client> {
    const client = await c.connect(node);
    nodes.set(client, node);
    for (const statement of statements) await client.query(statement);
    return client;
  }

  const has = async (client: pg.Client, rows: string): Promise<boolean> =>
    (await c.on(nodes.get(client)!, `SELECT FROM ${rows} AND pid = ${pidOf(client)}`)).rowCount! > 0;
  const IN_POSTGRES = `pg_stat_activity WHERE wait_event_type = 'Lock'`;

  /** Waits until the client's statement is blocked, and then writes another row on another node. */
  async function contest(client: pg.Client): Promise<void> {
    await waitFor('the statement is blocked', () => has(client, IN_POSTGRES));
    await session((nodes.get(client)! % 3) + 1, 'BEGIN', byKey(2), 'COMMIT');
  }

  async function stepsBack(client: pg.Client): Promise<void> {
    await contest(client);
    expect(await has(client, IN_POSTGRES)).toBe(false);
  }

  const counter = async (): Promise<number> => Number((await c.rows('SELECT n FROM post WHERE id = 1'))[0][0]);

  beforeAll(async () => {
    await c.on(1, SCHEMA);
  });
  beforeEach(async () => {
    await c.on(1, 'INSERT INTO post VALUES (3, 0), (2, 0), (1, 0)');
    holder = await session(1, 'BEGIN', byKey(1));
    // Makes the holder a long transaction.
    await session(2, 'BEGIN', 'SELECT FROM post FOR UPDATE SKIP LOCKED', 'ROLLBACK');
  });
  afterEach(async () => {
    await Promise.all([...nodes.keys()].map((client) => client.end()));
    nodes.clear();
    await c.on(1, 'DELETE FROM post');
  });
  afterAll(() => c.expectSame());

  it.each([
    ['in a block', ['BEGIN'], { text: VAGUE }],
    ['prepared, in a block', ['BEGIN'], { name: 'p', text: `${VAGUE} AND n >= $1`, values: [0] }],
    ['with dynamic SQL', ['BEGIN'], { text: 'SELECT run($1)', values: [byKey(1)] }],
    ['by EXECUTE', [`PREPARE p AS ${VAGUE}`, 'BEGIN'], { text: 'EXECUTE p' }],
    ['in an autocommit DO', [], { text: `DO $$ BEGIN ${VAGUE}; END $$` }],
    ['in autocommit', [], { text: `${VAGUE} AND id IN (SELECT id FROM post WHERE id < 2 FOR UPDATE)` }],
    [
      'prepared, in autocommit',
      [],
      { text: `${VAGUE} AND id IN (SELECT id FROM post WHERE id < $1 FOR UPDATE)`, values: [2] },
    ],
  ])('steps back on every node and commits once: %s', async (_name, before, query: pg.QueryConfig) => {
    const ends: Promise<string>[] = [];
    for (const node of [1, 2, 3]) {
      const client = await session(node, ...before);
      ends.push(endOf(client.query(query).then(() => client.query('COMMIT'))));
      await stepsBack(client);
    }
    await holder.query('COMMIT');
    expect(await Promise.all(ends)).toEqual(['ok', 'ok', 'ok']);
    expect(await counter()).toBe(4);
  });

  it('returns its rows and notices once, and shows its blocker', async () => {
    const client = await session(2, 'BEGIN');
    const notices: unknown[] = [];
    client.on('notice', ({ message }) => notices.push(message));
    const result = client.query(
      `SELECT id, n FROM post WHERE id <> 2 AND (SELECT run('')) = 1 ORDER BY id DESC FOR UPDATE`,
    );
    await stepsBack(client);
    await waitFor('the view shows the wait', () =>
      has(client, `multimaster.table_waits WHERE blocking_pid = ${pidOf(holder)}`),
    );
    await holder.query('COMMIT');
    expect((await result).rows).toEqual([
      { id: 3, n: 0 },
      { id: 1, n: 1 },
    ]);
    expect(notices).toEqual(['running']);
  });

  it('sends the notices of its last attempt', async () => {
    const client = await session(2, 'BEGIN');
    const notices: unknown[] = [];
    client.on('notice', ({ message }) => notices.push(message));
    const result = client.query(`DO $$ BEGIN RAISE NOTICE '%', nextval('ticket'); ${VAGUE}; END $$`);
    await stepsBack(client);
    await holder.query('COMMIT');
    await result;
    const { rows } = await client.query<{ currval: string }>(`SELECT currval('ticket')`);
    expect(notices).toEqual([rows[0].currval]);
  });

  /** Creates a function that updates row 1, calls it under contention, and passes the pending result to `test`. */
  async function withRoutine(
    { options = '', first = '', handles = 'division_by_zero', setup = '' },
    test: (result: Promise<unknown>) => Promise<void>,
  ): Promise<void> {
    await c.on(
      1,
      `CREATE OR REPLACE FUNCTION try() RETURNS text LANGUAGE plpgsql ${options} AS $$
       BEGIN ${first} ${VAGUE}; RETURN 'done'; EXCEPTION WHEN ${handles} THEN RETURN 'busy'; END $$`,
    );
    const client = await session(2, setup, 'BEGIN');
    const result = client.query<{ try: string }>('SELECT try()').then(
      ({ rows }) => rows[0].try,
      (error: unknown) => (error as pg.DatabaseError).code,
    );
    await contest(client);
    await test(result);
    await client.query('ROLLBACK');
    await c.on(1, 'DROP FUNCTION try');
  }

  const TIMEOUT = `lock_timeout = '4s'`;
  it.each([
    ['its SET clause', { options: `SET ${TIMEOUT}`, handles: 'lock_not_available' }],
    ['its body', { first: `SET LOCAL ${TIMEOUT};`, handles: `SQLSTATE '55P03'` }],
    ['the session', { setup: `SET ${TIMEOUT}`, handles: 'OTHERS' }],
    ['statement_timeout', { setup: `SET statement_timeout = '4s'`, handles: 'query_canceled' }],
  ])('lets a function handle the timeout of %s', (_name, routine) =>
    withRoutine({ setup: `SET statement_timeout = '30s'`, ...routine }, (result) =>
      expect(result).resolves.toBe('busy'),
    ),
  );

  it.each([
    ['PREPARE', { first: 'PREPARE q AS SELECT 1;' }, 'done'],
    ['DEALLOCATE', { setup: 'PREPARE q AS SELECT 1', first: 'DEALLOCATE q;' }, 'done'],
    ['a hidden PREPARE', { first: `EXECUTE reverse('ERAPERP') || ' q AS SELECT 1';` }, '40001'],
  ])('does not repeat %s in a function', (_name, routine, expected) =>
    withRoutine(routine, async (result) => {
      await holder.query('COMMIT');
      expect(await result).toBe(expected);
    }),
  );

  it('ends by a timeout or a cancellation, and keeps the savepoints of the client', async () => {
    const timed = await session(2, 'BEGIN', byKey(3), 'SAVEPOINT own', `SET LOCAL lock_timeout = '3s'`);
    const ends = [endOf(timed.query(VAGUE))];
    await stepsBack(timed);
    const cancelled = await session(3, 'BEGIN');
    ends.push(endOf(cancelled.query(VAGUE)));
    await stepsBack(cancelled);
    await waitFor('the backend is active', () => has(cancelled, `pg_stat_activity WHERE wait_event = 'PgSleep'`));
    await c.on(3, `SELECT pg_cancel_backend(${pidOf(cancelled)})`);
    expect(await Promise.all(ends)).toEqual(['55P03', '57014']);
    expect(await endOf(cancelled.query('SELECT'))).toBe('25P02');
    await timed.query('ROLLBACK TO own; COMMIT');
    expect(await c.rows('SELECT n FROM post WHERE id = 3')).toEqual([['1']]);
  });

  it('releases the earlier locks of its transaction when it fails', async () => {
    const client = await session(1, 'BEGIN', 'DELETE FROM other');
    const end = endOf(client.query('UPDATE post SET n = 1 / (n - 1) WHERE abs(id) = $1', [1]));
    await stepsBack(client);
    await holder.query('COMMIT');
    expect(await end).toBe('22012');
    expect(await has(client, `pg_locks WHERE locktype = 'transactionid'`)).toBe(false);
    expect((await client.query('COMMIT')).command).toBe('ROLLBACK');
  });

  it('runs again when its blocker rolls back to a savepoint', async () => {
    await holder.query(`SAVEPOINT own; ${byKey(3)}`);
    const client = await session(1, 'BEGIN');
    const end = endOf(client.query('UPDATE post SET n = n + 1 WHERE abs(id) = 3'));
    await stepsBack(client);
    await holder.query('ROLLBACK TO own');
    expect(await end).toBe('ok');
    await holder.query('COMMIT');
    await client.query('COMMIT');
    expect(await c.rows('SELECT n FROM post WHERE id = 3')).toEqual([['1']]);
  });

  it('runs again for a role without privileges on the table', async () => {
    async function login(node: number, role: string): Promise<pg.Client> {
      const uri = new URL(c.cluster.node(node).uri);
      uri.username = role;
      const client = new pg.Client({ connectionString: uri.href, options: '-c synchronous_commit=remote_apply' });
      nodes.set(client, node);
      await client.connect();
      return client;
    }
    await holder.query('ROLLBACK');
    await (await login(1, 'postgres')).query('CREATE ROLE guest LOGIN');
    await holder.query(`BEGIN; ${byKey(1)}`);
    const ends: Promise<string>[] = [];
    for (const node of [2, 3]) {
      const guest = await login(node, 'guest');
      await guest.query('BEGIN');
      ends.push(endOf(guest.query('SELECT bump()').then(() => guest.query('COMMIT'))));
      await waitFor('the statement is blocked', () => has(guest, 'pg_locks WHERE NOT granted'));
      await session(1, 'BEGIN', byKey(2), 'COMMIT');
      expect(await has(guest, 'pg_locks WHERE NOT granted')).toBe(false);
    }
    await holder.query('COMMIT');
    expect(await Promise.all(ends)).toEqual(['ok', 'ok']);
    expect(await counter()).toBe(3);
  });

  it('runs again unless a cancel request arrives', async () => {
    const [cancelled, client] = [await session(2, 'BEGIN'), await session(3, 'BEGIN')];
    const ends: Promise<string>[] = [];
    for (const one of [cancelled, client]) {
      ends.push(endOf(one.query(`${VAGUE} AND n >= $1`, [0]).then(() => one.query('COMMIT'))));
      await stepsBack(one);
    }
    const request = Buffer.alloc(16);
    const { secretKey } = cancelled as unknown as { secretKey: number };
    [16, 80877102, pidOf(cancelled), secretKey].forEach((word, i) => request.writeInt32BE(word, 4 * i));
    connect(cancelled.port, cancelled.host).end(request);
    expect(await ends[0]).toBe('57014');
    await holder.query('COMMIT');
    expect(await ends[1]).toBe('ok');
    expect(await counter()).toBe(2);
  });

  it('runs again and waits for a removal of its key that has begun meanwhile', async () => {
    const client = await session(2, 'BEGIN');
    const end = endOf(client.query(`WITH done AS (${VAGUE} RETURNING id) INSERT INTO other VALUES (1, (TABLE done))`));
    await stepsBack(client);
    const remover = await session(3, 'BEGIN', 'DELETE FROM other WHERE id = 1');
    await holder.query('COMMIT');
    await waitFor('the insertion waits or has failed', () =>
      has(
        client,
        `pg_stat_activity WHERE (wait_event_type = 'Lock' AND query NOT LIKE 'WITH%' OR state LIKE '%abort%')`,
      ),
    );
    await remover.query('COMMIT');
    expect(await end).toBe('ok');
    await client.query('COMMIT');
  });

  it('runs again under its scopes after reading the search path', async () => {
    const client = await session(2, 'BEGIN');
    const both = 'UPDATE post SET n = n + 1 WHERE abs(id) IN (1, 3)';
    const end = endOf(client.query(`${both} AND (SELECT enter_tenant()) AND NOT EXISTS (TABLE twin)`));
    await stepsBack(client);
    const next = await session(2, 'BEGIN', 'SELECT FROM post WHERE id = 3 FOR UPDATE');
    await holder.query('COMMIT');
    await stepsBack(client);
    await next.query('COMMIT');
    expect(await end).toBe('ok');
    await client.query('COMMIT');
    expect(await counter()).toBe(2);
  });

  it('does not commit after its savepoint has hidden a row from a comparison of xmin', async () => {
    const own = 'SELECT id FROM post WHERE xmin = pg_current_xact_id()::xid';
    const third = 'UPDATE post SET n = n + 1 WHERE abs(id) = 3';
    const client = await session(2, 'BEGIN', third, own);
    expect(await endOf(client.query('COMMIT'))).toBe('40001');
    for (const sql of ['BEGIN', third]) await client.query(sql);
    expect((await client.query(own)).rows).toEqual([{ id: 3 }]);
    await client.query('COMMIT');
  });

  it.each([1, 2])('is found in a deadlock, on node %i', async (node) => {
    const client = await session(node, 'BEGIN', 'DELETE FROM other');
    const end = endOf(client.query(VAGUE));
    await stepsBack(client);
    expect((await Promise.all([end, endOf(holder.query('DELETE FROM other'))])).sort()).toEqual(['40P01', 'ok']);
  });

  it.each([
    ['beside an open cursor', ['DECLARE c CURSOR FOR SELECT 1'], VAGUE],
    ['after setseed()', ['SELECT setseed(0.5)'], `${VAGUE} AND random() < 2`],
    ['with a routine that reads lastval()', [], `${VAGUE} AND last_id(false) IS NULL`],
  ])('is not repeated %s, and is passed by statements that step back', async (_name, before, sql) => {
    await c.on(
      1,
      `CREATE OR REPLACE FUNCTION last_id(bool) RETURNS bigint LANGUAGE sql AS 'SELECT lastval() WHERE $1'`,
    );
    const [first, second] = [await session(2, 'BEGIN', ...before), await session(3, 'BEGIN')];
    const ends = [endOf(first.query(sql).then(() => first.query('COMMIT')))];
    await contest(first);
    expect(await has(first, IN_POSTGRES)).toBe(true);
    ends.push(endOf(second.query(VAGUE).then(() => second.query('COMMIT'))));
    await waitFor('the second has stepped back', () => has(second, `pg_stat_activity WHERE wait_event = 'PgSleep'`));
    await holder.query('COMMIT');
    expect(await Promise.all(ends)).toEqual(['ok', 'ok']);
    expect(await counter()).toBe(3);
    await c.on(1, 'DROP FUNCTION last_id');
  });
});
