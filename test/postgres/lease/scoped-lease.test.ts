import pg from 'pg';
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { endOf } from '../../support/lease-cases.ts';
import { useCluster } from '../../support/fixture.ts';
import { waitFor } from '../../support/wait-for.ts';

const SCHEMA = `
  CREATE TABLE account (id int PRIMARY KEY, n int, changed timestamptz) PARTITION BY RANGE (id);
  CREATE TABLE low PARTITION OF account FOR VALUES FROM (0) TO (3);
  CREATE TABLE high PARTITION OF account DEFAULT;
  CREATE TABLE audit (id serial PRIMARY KEY, account int);
  CREATE TABLE token (name text PRIMARY KEY, id int UNIQUE);
  CREATE TABLE payment (account int REFERENCES account DEFERRABLE INITIALLY DEFERRED);
  CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS
    'BEGIN NEW.changed := now(); INSERT INTO audit (account) VALUES (NEW.id); RETURN NEW; END';
  CREATE TRIGGER note BEFORE UPDATE ON account FOR EACH ROW EXECUTE FUNCTION note()`;

const NODES = [1, 2, 3];
const increment = (id: number | string): string => `UPDATE account SET n = n + 1 WHERE id = ${id}`;
const insert = (name: string): string => `INSERT INTO token VALUES ('${name}')`;
const pidOf = (client: pg.Client): number => (client as unknown as { processID: number }).processID;

describe.each([0, 2])('scopes of the write lease, with %i workers', (workers) => {
  const c = useCluster({ settings: { session: { workers } } });
  const opened: pg.Client[] = [];

  async function begun(node: number, ...statements: readonly (string | pg.QueryConfig)[]): Promise<pg.Client> {
    const client = await c.connect(node);
    opened.push(client);
    for (const statement of ['BEGIN', ...statements]) await client.query(statement);
    return client;
  }

  const finds = (node: number, sql: string): Promise<unknown> =>
    waitFor(`node ${node} has a row for ${sql}`, async () => (await c.on(node, sql)).rowCount! > 0);
  const LONG = `SELECT FROM multimaster.lease WHERE state = 'revoked'`;
  /**
   * Waits until the client has waited longer than `lease.patience`. Only then does its backend run pg_sleep(). That can
   * be brief, because it then waits for the stand-in of a locked row.
   */
  const waitsLong = (node: number, client: pg.Client): Promise<unknown> =>
    finds(node, `SELECT FROM pg_stat_activity WHERE pid = ${pidOf(client)} AND wait_event ~ 'PgSleep|transactionid'`);
  const commitAll = (clients: readonly pg.Client[]): Promise<unknown> =>
    Promise.all(clients.map((client) => client.query('COMMIT')));

  async function grantsOn(node: number): Promise<number> {
    const metrics = await (await fetch(c.cluster.node(node).metrics)).text();
    return Number(/^\w+_lease_wait_seconds_count\S* (\d+)/m.exec(metrics)?.[1] ?? 0);
  }

  async function wideRequestsOn(node: number): Promise<number> {
    const metrics = await (await fetch(c.cluster.node(node).metrics)).text();
    return metrics.matchAll(/scope="database".* (\d+)$/gm).reduce((sum, [, count]) => sum + Number(count), 0);
  }

  beforeAll(async () => {
    await c.on(1, SCHEMA);
  });
  beforeEach(() => c.on(1, 'INSERT INTO account SELECT generate_series(1, 30), 0'));
  afterEach(async () => {
    await Promise.all(opened.splice(0).map((client) => client.end()));
    await c.on(1, 'DELETE FROM payment', 'DELETE FROM account', 'DELETE FROM token');
  });
  afterAll(() => c.expectSame());

  it('lets transactions on different rows stay open on all nodes, without stand-ins', async () => {
    const clients = [
      await begun(1, increment(1), insert('a'), 'INSERT INTO payment VALUES (2)'),
      await begun(2, { text: increment('$1'), values: [2] }, insert('b')),
      await begun(3, { name: 'binary', text: increment('$1'), values: [Buffer.from([0, 0, 0, 3])] }),
      await begun(2, `SELECT set_config('app.tenant', '7', true)`, 'TABLE account'),
      await begun(1, increment(4)),
    ];
    for (const node of NODES) expect((await c.on(node, LONG)).rowCount).toBe(0);
    for (const id of [1, 2, 3, 4]) {
      const other = await begun((id % 3) + 1);
      expect(await endOf(other.query(`SELECT FROM account WHERE id = ${id} FOR NO KEY UPDATE NOWAIT`))).toBe('55P03');
    }
    await commitAll(clients);
    expect(await c.rows('SELECT sum(n) FROM account')).toEqual([['4']]);
  });

  it('follows search_path to the table of a tenant', async () => {
    await c.on(
      1,
      ...['a', 'b'].map((name) => `CREATE SCHEMA ${name} CREATE TABLE invoice (id int PRIMARY KEY)`),
      `CREATE FUNCTION enter(text) RETURNS text LANGUAGE sql AS $$SELECT set_config('search_path', $1, true)$$`,
    );
    const [write, inA, inB] = ['INSERT INTO invoice VALUES (1)', 'SET search_path = a', 'SET search_path = b'];
    const other = { text: 'INSERT INTO invoice VALUES ($1)', values: [2] };
    const holder = await begun(1, inA, write);
    // With an outdated or unknown path, the last INSERT would wait for the holder until its timeout.
    for (const steps of [
      [inB],
      [inA, other, 'SET LOCAL search_path = b, a'],
      [inA, other, { text: `SELECT set_config('search_path', $1, true)`, values: ['b'] }],
      [inA, other, `SELECT public.enter('b')`],
      [inB, 'SAVEPOINT s', inA, other, 'ROLLBACK TO s'],
      [inB, 'COMMIT', 'BEGIN', inA, other, 'ROLLBACK AND CHAIN'],
      [inB, 'COMMIT', `BEGIN; ${inA}; SAVEPOINT s; INSERT INTO invoice VALUES (2); ROLLBACK; BEGIN`],
    ])
      for (const last of [write, { ...other, values: [1] }])
        await begun(2, `SET lock_timeout = '3s'`, ...steps, last, 'ROLLBACK');
    const same = await begun(2, inB, other, inA);
    const waiting = endOf(same.query(write));
    await waitsLong(2, same);
    await holder.query('COMMIT');
    expect(await waiting).toBe('23505');
  });

  it('gives a row to one waiter at a time, and shows for whom each waits', async () => {
    const [first, second, third] = [await begun(1, increment(1)), await begun(2), await begun(3)];
    const waiting = [second.query(increment(1))];
    const waits = { pid: pidOf(second), relation: 'account', blocking_node: 1, blocking_pid: pidOf(first) };
    await finds(1, LONG);
    waiting.push(third.query(increment(1)));
    await waitsLong(3, third);
    await expect.poll(async () => (await c.on(2, 'TABLE multimaster.table_waits')).rows).toEqual([waits]);
    await first.query(increment(1));
    await Promise.all([...waiting, commitAll([first, second, third])]);
    expect(await c.rows('SELECT n FROM account WHERE id = 1')).toEqual([['4']]);
  });

  it.each([
    ['unknown_rows', `DELETE FROM token WHERE name > 'hidden'`, 'DELETE FROM token WHERE name > ?'],
    ['unknown_keys', `INSERT INTO token SELECT md5('hidden')`, 'INSERT INTO token SELECT md5(?)'],
    ['dynamic_sql', `DO $$BEGIN EXECUTE lower('DELETE FROM token hidden'); END$$`, 'DO ?'],
    ['schema_change', `ALTER TABLE token ALTER name SET DEFAULT 'hidden'`, 'ALTER TABLE'],
  ])('names a statement with a wide scope because of %s', async (reason, sql, shown) => {
    await begun(3, sql, 'ROLLBACK');
    const log = (): string => c.cluster.log(3, 'proxy');
    await expect.poll(log).toContain(shown);
    expect(log()).not.toContain('hidden');
    const line = log()
      .split('\n')
      .find((one) => one.includes(shown));
    const shape = /shape\W+(\w{8})/.exec(line ?? '')?.[1];
    expect(await (await fetch(c.cluster.node(3).metrics)).text()).toContain(`reason="${reason}",shape="${shape}"} 1`);
  });

  const TENANT = [
    'CREATE SCHEMA tenant',
    'SET LOCAL search_path = tenant',
    `CREATE TYPE state AS ENUM ('new')`,
    'CREATE TABLE item (id serial PRIMARY KEY, parent int REFERENCES item, state state)',
    'CREATE INDEX ON item (parent)',
    'CREATE TABLE tenant.token (item int) PARTITION BY LIST (item)',
    'CREATE TABLE rest PARTITION OF tenant.token DEFAULT',
    'ALTER TABLE tenant.token ADD FOREIGN KEY (item) REFERENCES item',
    'CREATE VIEW items AS TABLE item',
    `COMMENT ON TABLE item IS 'new'`,
    `INSERT INTO item (state) VALUES ('new'), ('new')`,
    // Another schema has a table of this name, with a trigger.
    'CREATE TABLE account (id int PRIMARY KEY, changed timestamptz DEFAULT now() CHECK (id > 0))',
    'INSERT INTO account SELECT id FROM item ON CONFLICT (id) DO UPDATE SET changed = now()',
    'UPDATE account SET changed = now() WHERE id = 1',
    'DELETE FROM account WHERE id = 2',
  ];

  it.each(['simple', 'extended'])('lets other nodes write while a transaction creates objects (%s)', async (mode) => {
    const early = await begun(2, increment(2));
    const tenant = await begun(3, ...TENANT.map((text, at) => (mode === 'simple' ? text : { text, name: `s${at}` })));
    const writers = [early, await begun(1, increment(1), 'INSERT INTO audit DEFAULT VALUES')];
    for (const node of NODES) expect((await c.on(node, LONG)).rowCount).toBe(0);
    await commitAll([tenant, ...writers]);
    await c.on(1, 'INSERT INTO tenant.item DEFAULT VALUES', 'DROP SCHEMA tenant CASCADE');
  });

  it.each([
    ['CREATE TABLE receipt (token text REFERENCES token)'],
    ['CREATE TABLE IF NOT EXISTS token ()', 'CREATE INDEX ON token (id)'],
    [
      'CREATE SCHEMA own',
      'SET search_path = own',
      'CREATE TABLE token ()',
      'RESET search_path',
      'ALTER TABLE token ADD n int',
    ],
  ])('makes a statement about an older table wait for its writers, after %s', async (...statements) => {
    const writer = await begun(1, insert('a'));
    const migration = await begun(2, ...statements.slice(0, -1), 'SET LOCAL lock_timeout = 300');
    expect(await endOf(migration.query(statements.at(-1)!))).toBe('55P03');
    await writer.query('COMMIT');
  });

  const LOCKING = `CREATE FUNCTION lower(int) RETURNS int LANGUAGE sql AS '${increment(1)} RETURNING 1'`;
  const NOTE = 'CREATE TRIGGER note BEFORE INSERT ON fresh FOR EACH ROW EXECUTE FUNCTION note()';
  const FRESH = 'CREATE TABLE fresh (id int PRIMARY KEY)';

  it.each([
    [FRESH, 'INSERT INTO fresh SELECT id FROM account FOR UPDATE'],
    [FRESH, `WITH u AS (${increment(1)}) INSERT INTO fresh VALUES (1)`],
    [FRESH, `INSERT INTO fresh VALUES (1); ${increment(1)}`],
    [FRESH, LOCKING, 'INSERT INTO fresh VALUES (lower(1))'],
    [LOCKING, 'CREATE TABLE fresh (id int DEFAULT lower(1))', 'INSERT INTO fresh DEFAULT VALUES'],
    [FRESH, NOTE, 'INSERT INTO fresh VALUES (1)'],
    [FRESH, 'CREATE TABLE child (id int REFERENCES fresh ON DELETE CASCADE)', 'DELETE FROM fresh'],
    ['CREATE TABLE fresh (LIKE account INCLUDING ALL)', 'INSERT INTO fresh VALUES (1)'],
    ['ALTER TABLE token SET (user_catalog_table = true)'],
    ['ALTER TABLE token SET (fillfactor = 90), ADD n int'],
  ])('needs the database for what may reach an older table (%#)', async (...statements) => {
    const writer = await begun(1, increment(1), insert('a'));
    const migration = await begun(2, ...statements.slice(0, -1), 'SET LOCAL lock_timeout = 300');
    const requests = await wideRequestsOn(2);
    await endOf(migration.query(statements.at(-1)!));
    await waitFor('the request is counted', async () => (await wideRequestsOn(2)) > requests);
    await writer.query('COMMIT');
  });

  it.each([
    'ALTER TABLE audit VALIDATE CONSTRAINT positive',
    'ALTER TABLE audit VALIDATE CONSTRAINT known',
    'ALTER TABLE audit SET (fillfactor = 90, autovacuum_enabled = off), ALTER account SET STATISTICS 10',
  ])('lets other nodes write, also to its table, beside %s', async (statement) => {
    await c.on(
      1,
      'ALTER TABLE audit ADD CONSTRAINT positive CHECK (id > 0) NOT VALID, ADD token text',
      'ALTER TABLE audit ADD CONSTRAINT known FOREIGN KEY (token) REFERENCES token NOT VALID',
    );
    const requests = await wideRequestsOn(3);
    const early = await begun(2, increment(2), insert('a'));
    const migration = await begun(3, statement);
    const late = await begun(1, increment(1), 'INSERT INTO audit DEFAULT VALUES');
    for (const node of NODES) expect((await c.on(node, LONG)).rowCount).toBe(0);
    for (const client of [migration, early, late]) await client.query('COMMIT');
    expect(await wideRequestsOn(3)).toBe(requests);
    await c.on(1, 'ALTER TABLE audit DROP CONSTRAINT positive, DROP token');
  });

  it('needs the database to validate a foreign key under row security', async () => {
    await c.on(
      1,
      'CREATE TABLE secured (name text); ALTER TABLE secured ENABLE ROW LEVEL SECURITY',
      'ALTER TABLE secured ADD CONSTRAINT known FOREIGN KEY (name) REFERENCES token NOT VALID',
    );
    const requests = await wideRequestsOn(3);
    await begun(3, 'ALTER TABLE secured VALIDATE CONSTRAINT known', 'COMMIT');
    await waitFor('the request is counted', async () => (await wideRequestsOn(3)) > requests);
    await c.on(1, 'DROP TABLE secured');
  });

  it('does not count the filling of a new table as a request for the database', async () => {
    await begun(3, 'CREATE TABLE filled AS SELECT 1 AS a', 'ROLLBACK');
    const metrics = await (await fetch(c.cluster.node(3).metrics)).text();
    expect(metrics).not.toMatch(/scope="database",reason="(?:no_privilege|unknown_rows)"/);
  });

  it('determines by a lookup whether a name and an ID mean the same row', async () => {
    const lock = (condition: string): string => `SELECT FROM token WHERE ${condition} FOR UPDATE`;
    await c.on(1, `INSERT INTO token VALUES ('é', 1), ('b', 2)`);
    const [first, queued, late] = [await begun(1, lock(`name = 'é'`)), await begun(1), await begun(3)];
    const waiting = [queued.query(lock(`name = 'é'`))];
    await finds(1, `SELECT FROM pg_stat_activity WHERE pid = ${pidOf(queued)} AND wait_event_type = 'Lock'`);
    await begun(2, { text: lock('id = $1'), values: [2] }, 'COMMIT');
    expect((await c.on(1, LONG)).rowCount).toBe(0);
    waiting.push(late.query(lock('id = 1')));
    await waitsLong(3, late);
    await Promise.all([...waiting, commitAll([first, queued, late])]);
  });

  it('makes a second INSERT of a key wait, despite an idle timeout', async () => {
    const first = await begun(1, insert('a'));
    const second = await begun(2, `SET idle_in_transaction_session_timeout = '1800ms'`);
    const waiting = second.query(`${insert('a')} ON CONFLICT DO NOTHING`);
    // The wait lasts twice as long as the timeout.
    await finds(2, `SELECT FROM pg_stat_activity WHERE pid = ${pidOf(second)} AND now() - xact_start > '3600ms'`);
    await first.query('COMMIT');
    expect((await waiting).rowCount).toBe(0);
  });

  it('ends that wait by a timeout or a signal, and continues from a savepoint', async () => {
    const first = await begun(1, insert('a'));
    const second = await begun(2, increment(1), 'SAVEPOINT s');
    for (const [setting, sqlstate] of [
      ['lock_timeout = 300', '55P03'],
      ['statement_timeout = 700', '57014'],
    ]) {
      for (const extended of [{}, { queryMode: 'extended' }]) {
        await second.query(`SET LOCAL ${setting}`);
        expect(await endOf(second.query({ text: insert('a'), ...extended }))).toBe(sqlstate);
        await second.query('ROLLBACK TO s');
      }
    }
    const waiting = endOf(second.query(insert('a')));
    await waitsLong(2, second);
    await c.on(2, `SELECT pg_cancel_backend(${pidOf(second)})`);
    expect(await waiting).toBe('57014');
    await second.query('ROLLBACK TO s');
    await commitAll([second, first]);
    expect(await c.rows('SELECT sum(n) FROM account')).toEqual([['1']]);
  });

  it.each([
    ['new keys', insert('a'), insert('b'), '40P01'],
    ['a row and a new key', increment(1), insert('b'), '40P01'],
    ['a row and an advisory lock', increment(1), 'SELECT pg_advisory_xact_lock(1)', '40P01'],
    ['rows that do not exist', increment(101), increment(102), 'ok'],
  ])('ends a cycle over %s as one server does', async (_name, a, b, sqlstate) => {
    const [first, second] = [await begun(1, a), await begun(2, b)];
    const ends = [first.query(`${b}; ROLLBACK`), second.query(`${a}; ROLLBACK`)].map(endOf);
    expect((await Promise.all(ends)).sort()).toEqual([sqlstate, 'ok']);
  });

  it('lets no role block a table that it may not lock', async () => {
    const asRole = async (username: string): Promise<pg.Client> => {
      const client = new pg.Client(Object.assign(new URL(c.cluster.node(1).uri), { username }).href);
      opened.push(client);
      await client.connect();
      return client;
    };
    const admin = await asRole('postgres');
    await admin.query('CREATE ROLE guest LOGIN');
    const guest = await asRole('guest');
    const before = await grantsOn(1);
    const sleeping = endOf(guest.query(`BEGIN; SELECT pg_sleep(3600); ${increment(1)}`));
    const sleeps = `SELECT FROM pg_stat_activity WHERE pid = ${pidOf(guest)} AND wait_event = 'PgSleep'`;
    await waitFor('the guest sleeps', async () => (await admin.query(sleeps)).rowCount === 1);
    expect(await grantsOn(1)).toBeGreaterThan(before);
    await begun(2, increment(1), 'COMMIT');
    await admin.query(`SELECT pg_cancel_backend(${pidOf(guest)})`);
    expect(await sleeping).toBe('57014');
  });

  it('keeps no key for an INSERT that has inserted nothing', async () => {
    const first = await begun(1, 'SAVEPOINT s');
    expect(await endOf(first.query(`${insert('a')} RETURNING missing`))).toBe('42703');
    await begun(2, insert('a'), 'COMMIT');
    expect(await c.rows('SELECT name FROM token')).toEqual([['a']]);
  });

  it('requests scopes again for the rows that FETCH and a deferred constraint lock', async () => {
    const TAKE = 'SELECT id FROM account ORDER BY id FOR UPDATE';
    const first = await begun(1, `DECLARE c CURSOR FOR ${TAKE}`, 'FETCH c', 'INSERT INTO payment VALUES (9)');
    const second = await begun(2, 'SELECT FROM account WHERE id = 9 FOR UPDATE');
    await first.query('FETCH c');
    expect((await second.query(`${TAKE} SKIP LOCKED LIMIT 1`)).rows).toEqual([{ id: 3 }]);
    const commit = endOf(first.query('COMMIT'));
    await finds(1, `SELECT FROM pg_stat_activity WHERE pid = ${pidOf(first)} AND wait_event_type = 'Lock'`);
    expect([await endOf(second.query('COMMIT')), await commit]).toEqual(['ok', 'ok']);
  });

  it('requests scopes again for the rows of a deferred constraint at PREPARE TRANSACTION', async () => {
    const first = await begun(1, 'INSERT INTO payment VALUES (9)');
    const second = await begun(2, 'SELECT FROM account WHERE id = 9 FOR UPDATE');
    const prepare = endOf(first.query(`PREPARE TRANSACTION 'payment'`));
    const waits = `SELECT FROM pg_stat_activity WHERE pid = ${pidOf(first)} AND wait_event_type = 'Lock'`;
    await waitFor('PREPARE TRANSACTION waits or ends', () =>
      Promise.race([prepare, c.on(1, waits).then(({ rowCount }) => rowCount === 1)]),
    );
    const ends = [await endOf(second.query('COMMIT')), await prepare];
    await c.on(3, `COMMIT PREPARED 'payment'`);
    expect(ends).toEqual(['ok', 'ok']);
  });

  it('requests scopes before a single statement once the session has had a result too large for a retry', async () => {
    const client = await begun(2, 'COMMIT');
    const large = `UPDATE token SET id = 1 WHERE name = 'a' RETURNING repeat('x', 300000)`;
    await c.on(1, insert('a'));
    await client.query(large);
    const holder = await begun(1, `DELETE FROM token WHERE name = 'a'`);
    const update = client.query(large);
    await finds(1, LONG);
    await holder.query('COMMIT');
    expect((await update).rowCount).toBe(0);
  });

  it('lets 102 workers hold a job each at the same time', async () => {
    await c.on(1, 'INSERT INTO token SELECT id, id FROM generate_series(1, 102) id');
    const clients = await Promise.all(Array.from({ length: 102 }, (_, at) => begun(NODES[at % 3])));
    const take = 'SELECT id FROM token ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED';
    const jobs = await Promise.all(
      clients.map(async (client) => (await client.query<{ id: number }>(take)).rows[0].id),
    );
    expect(new Set(jobs).size).toBe(102);
    await Promise.all(clients.map((client, at) => client.query(`DELETE FROM token WHERE id = ${jobs[at]}; COMMIT`)));
    expect(await c.rows('TABLE token')).toEqual([]);
  });

  it('hands out each job once by single statements whose results are too large for a retry', async () => {
    const take = `DELETE FROM account WHERE id = (SELECT id FROM account LIMIT 1 FOR UPDATE SKIP LOCKED)
      RETURNING id, repeat('x', 300000)`;
    const jobs = new Set<unknown>();
    await Promise.all(
      NODES.map(async (node) => {
        for (let i = 0; i < 10; i++) jobs.add((await c.on(node, take)).rows[0]['id']);
      }),
    );
    expect(jobs.size).toBe(30);
  });
});
