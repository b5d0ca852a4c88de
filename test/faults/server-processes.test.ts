import pg from 'pg';
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { endOf } from '../support/lease-cases.ts';
import { useCluster } from '../support/fixture.ts';
import { NO_LEASE } from '../support/running-cluster.ts';
import { waitFor } from '../support/wait-for.ts';

const ADD = 'ALTER TABLE t ADD note text';
/**
 * The proxy cannot see from this statement's text which table it locks, so the wait for the lock happens in the replay.
 */
const HIDDEN = `SELECT run('${ADD}')`;
const READ = 'BEGIN; SELECT FROM t LIMIT 1';
const VACUUMS = `FROM pg_stat_activity WHERE query LIKE 'autovacuum: VACUUM%public.t%'
  AND pid IN (SELECT pid FROM pg_locks WHERE relation = 't'::regclass)`;

type Release = () => Promise<unknown>;

describe('a lock on another node that no client of the proxy holds', () => {
  const c = useCluster({ serverSettings: ['autovacuum_naptime = 1'] });
  let server: pg.Client;
  const opened: pg.Client[] = [];

  async function direct(parameters = ''): Promise<pg.Client> {
    const client = new pg.Client({ connectionString: c.cluster.node(2).postgresUri + parameters });
    opened.push(client);
    await client.connect();
    return client;
  }

  const finds = (sql: string): Promise<unknown> =>
    waitFor(`node 2 has a row for ${sql}`, async () => (await server.query(sql)).rowCount! > 0);

  async function vacuum(option: string): Promise<void> {
    await c.on(1, `INSERT INTO t SELECT g, repeat('x', 500) FROM generate_series(2, 3000) g`);
    await c.on(
      1,
      `ALTER TABLE t SET (autovacuum_vacuum_cost_delay = 100, autovacuum_vacuum_cost_limit = 1, ${option})`,
    );
  }

  async function wraparound(): Promise<Release> {
    await vacuum('autovacuum_freeze_max_age = 100000');
    await server.query('DO $$ BEGIN FOR i IN 1..101000 LOOP PERFORM pg_current_xact_id(); COMMIT; END LOOP; END $$');
    await finds(`SELECT ${VACUUMS} AND query LIKE '%wraparound)'`);
    return () => server.query(`SELECT pg_cancel_backend(pid) ${VACUUMS}`);
  }

  async function reader(parameters: string, backendType: string): Promise<Release> {
    const client = await direct(parameters);
    await client.query(READ);
    await finds(`SELECT FROM pg_stat_activity WHERE query = '${READ}' AND backend_type = '${backendType}'`);
    return () => client.query('COMMIT');
  }

  async function parallelQuery(): Promise<Release> {
    const client = await direct();
    await client.query(`SELECT set_config(name, 'on', false) FROM pg_settings
      WHERE name IN ('force_parallel_mode', 'debug_parallel_query')`);
    const ended = endOf(client.query('SELECT pg_sleep(600) FROM t'));
    const workers = `FROM pg_stat_activity WHERE backend_type = 'parallel worker' AND wait_event = 'PgSleep'`;
    await finds(`SELECT ${workers}`);
    return async () => {
      await server.query(`SELECT pg_cancel_backend(leader_pid) ${workers}`);
      expect(await ended).toBe('57014');
    };
  }

  async function prepared(): Promise<Release> {
    await server.query(`${READ} FOR UPDATE; PREPARE TRANSACTION 'direct'`);
    return () => server.query(`ROLLBACK PREPARED 'direct'`);
  }

  beforeAll(async () => {
    await c.on(1, `CREATE FUNCTION run(sql text) RETURNS void LANGUAGE plpgsql AS 'BEGIN EXECUTE sql; END'`);
    await c.on(1, 'CREATE TABLE other (n int)');
  });
  beforeEach(async () => {
    server = await direct();
    await c.on(
      1,
      'CREATE TABLE t (id int PRIMARY KEY, v text) WITH (autovacuum_enabled = off, fillfactor = 10)',
      'INSERT INTO t VALUES (1)',
    );
  });
  afterEach(async () => {
    // A vacuum that prevents wraparound starts again until the table is gone.
    await waitFor('the table is dropped', async () => {
      await server.query(`SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE query LIKE 'auto%wraparound)'`);
      return (await c.refusal(1, `SET LOCAL lock_timeout = '3s'`, 'DROP TABLE t')) === undefined;
    });
    await Promise.all(opened.splice(0).map((client) => client.end()));
  });
  afterAll(() => c.expectSame());

  it.each([
    ['autovacuum that prevents wraparound', wraparound],
    ['a direct session', () => reader('', 'client backend')],
    ['a walsender', () => reader('?replication=database', 'walsender')],
    ['a parallel query', parallelQuery],
    ['a directly prepared transaction', prepared],
  ])('makes a migration wait until its timeout, a cancel request or the end of %s', async (_name, hold) => {
    const release = await hold();
    const limit = 'SET LOCAL lock_timeout = 300';
    const early = await c.refusal(1, limit, ADD);
    expect(early?.code).toBe('55P03');
    expect(early?.detail).toContain('on node 2 holds a lock on public.t');
    expect((await c.refusal(1, limit, HIDDEN))?.code).toBe('55P03');

    const canceller = await c.connect(1);
    opened.push(canceller);
    const cancelled = endOf(c.on(1, HIDDEN));
    const cancel = `SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'PgSleep'`;
    await waitFor('the commit waits', async () => (await canceller.query(cancel)).rowCount! > 0);
    expect(await cancelled).toBe('57014');

    await c.on(2, 'INSERT INTO other VALUES (1)');
    const migration = endOf(c.on(1, HIDDEN));
    await finds(`SELECT FROM pg_locks WHERE relation = 't'::regclass AND NOT granted`);
    await c.on(3, 'INSERT INTO other VALUES (1)');
    await release();
    expect(await migration).toBe('ok');
    expect(await c.rows('SELECT note FROM t WHERE id = 1')).toEqual([[null]]);
  });

  it('makes a write wait for the row of a directly prepared transaction, also without the lease', async () => {
    const release = await prepared();
    const client = await c.connect(1);
    opened.push(client);
    const update = `UPDATE t SET v = 'new'`;
    for (const setting of ['SET lock_timeout = 300', NO_LEASE]) {
      await client.query(setting);
      expect(await endOf(client.query(update))).toBe('55P03');
    }
    for (const limit of ['SET LOCAL lock_timeout = 300', `SELECT set_config('lock_timeout', '300', true)`])
      await expect(c.batch(1, 'BEGIN', limit, update, 'COMMIT')).rejects.toMatchObject({ sqlstate: '55P03' });
    const written = endOf(c.on(1, update));
    await finds(`SELECT FROM pg_locks WHERE NOT granted`);
    for (const node of [2, 3]) await c.on(node, 'INSERT INTO other VALUES (1)');
    await release();
    expect(await written).toBe('ok');
  });

  it('is taken from ordinary autovacuum', async () => {
    await vacuum('autovacuum_enabled = on');
    await finds(`SELECT ${VACUUMS}`);
    await c.on(1, ADD);
    expect(c.cluster.log(2, 'postgres')).toContain('canceling autovacuum task');
  });

  it('is taken from autovacuum that prevents wraparound by a node that catches up', async () => {
    await wraparound();
    await c.cluster.dev('kill', '2', 'proxy');
    await c.on(1, ADD);
    await c.cluster.dev('start', '2', 'proxy');
    await finds(`SELECT FROM pg_attribute WHERE attrelid = 't'::regclass AND attname = 'note'`);
  });
});
