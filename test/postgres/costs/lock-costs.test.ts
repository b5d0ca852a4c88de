import type pg from 'pg';
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import { createCatalog } from '../../../src/catalog/install.ts';
import { ServerConnection } from '../../../src/postgres/connection.ts';
import { decodeLocks } from '../../../src/replication/row-locks/lock-record.ts';
import { LockSurvey, type SurveyTarget } from '../../../src/replication/row-locks/lock-survey.ts';
import { SharedWalIndex } from '../../../src/replication/row-locks/wal-index.ts';
import { WalReader } from '../../../src/replication/row-locks/wal-reader.ts';
import { parseLsn, type Lsn } from '../../../src/runtime/ids.ts';
import { installedBin, startPostgres, type TestPostgres } from '../../support/postgres.ts';
import { waitFor } from '../../support/wait-for.ts';

const versions: [string, string | undefined][] = [['from npm', undefined]];
if (installedBin !== undefined) versions.push(['installed', installedBin]);

const MEGABYTE = 1024 * 1024;
const lock = (id: number): string => `SELECT FROM s.t WHERE id = ${id} FOR UPDATE`;

describe.each(versions)('the work that transactions share to find their locks, on PostgreSQL %s', (_name, bin) => {
  let postgres: TestPostgres;
  let client: pg.Client;
  let neighbor: pg.Client;
  let connections: ServerConnection[];
  let survey: LockSurvey;

  beforeAll(async () => {
    postgres = await startPostgres({ bin, settings: { autovacuum: 'off' } });
    client = await postgres.connect();
    neighbor = await postgres.connect({ database: 'template1' });
    await createCatalog(client);
    await client.query('CREATE ROLE app');
    await client.query("SELECT pg_create_physical_replication_slot('live', true)");
    await neighbor.query('CREATE TABLE noise (n int)');
  });
  afterAll(() => postgres.stop());

  beforeEach(async () => {
    await client.query(`DROP SCHEMA IF EXISTS s, old CASCADE; CREATE SCHEMA s AUTHORIZATION app; SET ROLE app;
      CREATE TABLE s.t (id int PRIMARY KEY, n int NOT NULL UNIQUE);
      INSERT INTO s.t SELECT i, -i FROM generate_series(1, 9) i; ANALYZE s.t; RESET ROLE`);
    connections = [];
    survey = await openSurvey();
  });
  afterEach(async () => {
    vi.restoreAllMocks();
    for (const connection of connections) connection.end();
    await rollBack();
  });

  async function openSurvey(index?: SharedWalIndex): Promise<LockSurvey> {
    const { host, port } = postgres;
    const options = { host, port, user: 'postgres', database: 'postgres', applicationName: 'survey' };
    const connection = await ServerConnection.connect(options);
    connections.push(connection);
    return await LockSurvey.open(connection, 'live', index);
  }

  async function rollBack(): Promise<void> {
    for (const { gid } of (await client.query<{ gid: string }>('TABLE pg_prepared_xacts')).rows)
      await client.query(`ROLLBACK PREPARED '${gid}'`);
  }

  const position = async (): Promise<Lsn> =>
    parseLsn((await neighbor.query<{ at: string }>('SELECT pg_current_wal_flush_lsn() AS at')).rows[0].at);
  const writeNoise = (rows: number): Promise<unknown> =>
    neighbor.query(`INSERT INTO noise SELECT generate_series(1, ${rows})`);

  /** Runs each text in a transaction of its own. `meanwhile` runs before the transactions are prepared. */
  async function prepare(
    texts: readonly string[],
    meanwhile?: (first: pg.Client) => Promise<unknown>,
  ): Promise<SurveyTarget[]> {
    const from = await position();
    const sessions = await Promise.all(texts.map(() => postgres.connect()));
    for (const [i, session] of sessions.entries()) await session.query(`BEGIN; ${texts[i]}`);
    await meanwhile?.(sessions[0]);
    const targets: SurveyTarget[] = [];
    for (const session of sessions) {
      const [{ xid }] = (await session.query<{ xid: string }>('SELECT pg_current_xact_id()::xid AS xid')).rows;
      await session.query(`PREPARE TRANSACTION '${xid}'`);
      await session.end();
      targets.push({ xid: Number(xid), from, to: await position() });
    }
    return targets;
  }

  async function locksOf(target: SurveyTarget, by = survey): Promise<string[]> {
    const all = (await by.findLocks(target)).map((record) => decodeLocks(record.subarray(4)));
    return all.flatMap(({ tables, rows }) => [
      ...tables.map(({ mode }) => mode),
      ...rows.map(({ schema, table, columns, rows: keys }) => `${schema}.${table} ${columns.join()} ${keys.join(' ')}`),
    ]);
  }

  /** Finds a lock twice, which prepares the table's statements. */
  async function warmUp(): Promise<void> {
    const [target] = await prepare([lock(1)]);
    for (let i = 0; i < 2; i++) await locksOf(target);
    await rollBack();
  }

  /** Returns a function that reports the bytes of WAL that were parsed since its previous call. */
  function watchWal(): () => number {
    const { mock } = vi.spyOn(WalReader.prototype, 'feed');
    return () => mock.calls.splice(0).reduce((sum, [page]) => sum + page.length, 0);
  }

  it.each([30_000, 150_000])('parses the WAL of %i unrelated rows once', async (rows) => {
    const index = new SharedWalIndex();
    const [first, second] = [await openSurvey(index), await openSurvey(index)];
    const [late, ...together] = await prepare([1, 2, 3, 4].map(lock), () => writeNoise(rows));
    const parsed = watchWal();
    const locks = await Promise.all(together.map((target) => locksOf(target, first)));
    expect(locks).toEqual([['s.t id 2'], ['s.t id 3'], ['s.t id 4']]);
    expect(parsed()).toBeLessThan(1.05 * Number(late.to - late.from));
    expect(await locksOf(late, second)).toEqual(['s.t id 1']);
    expect(parsed()).toBe(0);
  });

  it('lets a short transaction pass the scan for a long one', async () => {
    await warmUp();
    const [long] = await prepare([lock(1)], () => writeNoise(100_000));
    const [short] = await prepare([lock(2)]);
    const all = [locksOf(long), locksOf(short)];
    expect(await Promise.race(all)).toEqual(['s.t id 2']);
    expect(await all[0]).toEqual(['s.t id 1']);
  });

  it('finds the same locks whatever the index has evicted', async () => {
    const texts = [`SAVEPOINT a; SELECT pg_logical_emit_message(true, 'long', repeat('x', ${MEGABYTE}))`, lock(9)];
    const [nested, plain] = await prepare(texts, async (first) => {
      for (const sql of [lock(1), `SAVEPOINT b; SAVEPOINT c; ${lock(2)}; RELEASE c`, 'ROLLBACK TO b', lock(3)]) {
        await neighbor.query('SELECT pg_switch_wal()');
        await writeNoise(10_000);
        await first.query(sql);
      }
    });
    for (const extents of [1, 2000, MEGABYTE]) {
      for (const entries of [1, MEGABYTE]) {
        const index = new SharedWalIndex({ extents, entries });
        const surveys = [await openSurvey(index), await openSurvey(index)];
        expect(await locksOf(plain, surveys[0])).toEqual(['s.t id 9']);
        expect(await Promise.all(surveys.map((by) => locksOf(nested, by)))).toEqual([['s.t id 1 3'], ['s.t id 1 3']]);
      }
    }
  });

  it('finds the locks of a subtransaction whose first record comes from a parallel worker', async () => {
    // The worker's scan prunes this table's pages, and logs that under the ID of subtransaction "a".
    await client.query('CREATE TABLE s.dead AS SELECT generate_series(1, 1000) n');
    await client.query('DELETE FROM s.dead');
    const [target] = await prepare([
      `SELECT set_config(name, 'on', true) FROM pg_settings WHERE name ~ '^(force_parallel_mode|debug_parallel_query)';
      SAVEPOINT a; SAVEPOINT b; ${lock(1)}; RELEASE b; TABLE s.dead; ${lock(2)}`,
    ]);
    expect(await locksOf(target)).toEqual(['s.t id 1 2']);
  });

  it.each(['general', 'prepared', 'alias'])('finds a row that is updated while the %s reader runs', async (reader) => {
    await client.query(`ALTER TABLE s.t ADD v int;
      ALTER FUNCTION currtid2 RENAME TO original;
      CREATE FUNCTION pg_catalog.currtid2(text, tid) RETURNS tid LANGUAGE sql SET lock_timeout = 0
        AS 'SELECT pg_advisory_xact_lock_shared(1); SELECT original($1, $2)'`);
    onTestFinished(async () => {
      await client.query('DROP FUNCTION pg_catalog.currtid2; ALTER FUNCTION original RENAME TO currtid2');
    });
    const waitForWaiter = (type: string): Promise<unknown> =>
      waitFor(`a wait for a lock of type ${type}`, async () => {
        const { rows } = await neighbor.query('SELECT FROM pg_locks WHERE NOT granted AND locktype = $1', [type]);
        return rows.length > 0;
      });
    if (reader === 'prepared') await warmUp();
    const [target] = await prepare(['SELECT FROM s.t WHERE id < 3 FOR KEY SHARE']);
    await client.query('UPDATE s.t SET v = 1 WHERE id = 1');
    await client.query('BEGIN; UPDATE s.t SET v = 2 WHERE id = 1; SELECT pg_advisory_xact_lock(1)');
    const migration = await postgres.connect();
    const migrated = migration.query(reader === 'alias' ? 'BEGIN; LOCK s.t; COMMIT' : '');
    if (reader === 'alias') await waitForWaiter('relation');
    const locks = locksOf(target);
    await waitForWaiter('advisory');
    await client.query('COMMIT');
    expect(await locks).toEqual(['s.t id 2 1']);
    await rollBack();
    await migrated;
    await migration.end();
  });

  it.each([10, 10_000])('reads no catalog and no other of %i rows, in two round trips', async (rows) => {
    await warmUp();
    await client.query(`INSERT INTO s.t SELECT i, -i FROM generate_series(10, ${rows}) i`);
    const [connection] = connections;
    const [target] = await prepare([lock(2)]);
    const scans = `SELECT sum(pg_stat_get_xact_numscans(r))
      FROM unnest('{s.t, pg_class_oid_index, pg_index_indrelid_index, pg_attribute_relid_attnum_index}'::regclass[]) r`;
    // The counters are not reset within a transaction. The first query fills the catalog caches for the later ones.
    await connection.query(`BEGIN; ${scans}`);
    const before = await connection.query(scans);
    const request = vi.spyOn(connection, 'request');
    expect(await locksOf({ ...target, onlyRows: true })).toEqual(['s.t id 2']);
    expect(request).toHaveBeenCalledTimes(2);
    expect(await connection.query(scans)).toEqual(before);
  });

  it('lists the table locks of several transactions with one query', async () => {
    const targets = await prepare(['LOCK s.t IN SHARE MODE', 'TABLE s.t', 'LOCK s.t IN SHARE MODE']);
    const query = vi.spyOn(connections[0], 'query');
    expect(await Promise.all(targets.map((target) => locksOf(target)))).toEqual([['SHARE'], [], ['SHARE']]);
    expect(query).toHaveBeenCalledOnce();
  });

  const USER_CODE = `CREATE FUNCTION s.f() RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN 1; END';
    CREATE INDEX ON s.t ((id + s.f()))`;
  const SUCCESSOR = 'CREATE TABLE s.t (id int PRIMARY KEY); INSERT INTO s.t VALUES (7)';

  it.each([
    [`ALTER TABLE s.t RENAME TO u; ${SUCCESSOR}`, 's.u', 'id 1'],
    [`ALTER SCHEMA s RENAME TO old; CREATE SCHEMA s; ${SUCCESSOR}`, 'old.t', 'id 1'],
    ['ALTER TABLE s.t RENAME id TO k; ALTER TABLE s.t RENAME n TO id', 's.t', 'k 1'],
    ['ALTER TABLE s.t REPLICA IDENTITY USING INDEX t_n_key', 's.t', 'n -1'],
    ['ALTER TABLE s.t DROP CONSTRAINT t_pkey', 's.t', 'id,n 1,-1'],
    ['ALTER TABLE s.t ALTER id TYPE oid', 's.t', 'id 1'],
    [USER_CODE, 's.t', 'id 1'],
  ])('does not rely on prepared statements after %s', async (change, table, key) => {
    await warmUp();
    await client.query(change);
    const [target] = await prepare([`SET ROLE app; SELECT FROM ${table} WHERE ctid = '(0,1)' FOR UPDATE`]);
    const request = vi.spyOn(connections[0], 'query');
    for (let i = 0; i < 2; i++) expect(await locksOf(target)).toEqual([`${table} ${key}`]);
    expect(request).toHaveBeenCalledWith(expect.stringContaining('table_of_file'));
  });

  it("stops using the proxy's role when the owner of a table with code is no longer a superuser", async () => {
    await client.query(`${USER_CODE}; ALTER ROLE app SUPERUSER`);
    await warmUp().finally(() => neighbor.query('ALTER ROLE app NOSUPERUSER'));
    const prepared = "SELECT FROM pg_prepared_statements WHERE name ~ '^keys'";
    expect(await connections[0].query(prepared)).toHaveLength(3);
    await warmUp();
    expect(await connections[0].query(prepared)).toEqual([]);
  });
});
