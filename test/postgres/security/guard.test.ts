import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type pg from 'pg';
import { parse, stringify } from 'yaml';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { targetsOfPlayground, verify } from '../../../src/cli/verify.ts';
import { startCluster } from '../../support/cluster.ts';
import type { TestCluster } from '../../support/cluster.ts';
import { BOTH_VERSIONS } from '../../support/postgres.ts';
import { isReady } from '../../support/ready.ts';
import { waitFor } from '../../support/wait-for.ts';
import { openClient } from '../../support/clients.ts';

const PATIENCE = { timeoutMs: 90_000 };
describe.each(BOTH_VERSIONS)('guard: on, $name', ({ postgresBin }) => {
  let cluster: TestCluster;
  const open: pg.Client[] = [];

  async function connect(uri: string, more: pg.ClientConfig = {}): Promise<pg.Client> {
    const client = await openClient({ connectionString: uri, ...more }, { mayBeLost: true });
    open.push(client);
    return client;
  }
  const asApp = (uri: string) => uri.replace('postgres@', 'app@');
  const direct = (node = 1) => connect(asApp(cluster.node(node).postgresUri));
  const proxied = (node = 1) => connect(asApp(cluster.node(node).uri));

  /** Restarts the proxies with this setting, or without any. */
  async function guard(value?: 'off'): Promise<void> {
    for (const id of [1, 2]) {
      const file = join(cluster.dir, `node${id}`, 'pgmm.yaml');
      writeFileSync(file, stringify({ ...(parse(readFileSync(file, 'utf8')) as object), guard: value }));
      await cluster.dev('kill', String(id), 'proxy');
      await cluster.dev('start', String(id), 'proxy');
    }
    for (const id of [1, 2]) await waitFor(`node ${id} takes writes`, () => isReady(cluster, id), PATIENCE);
  }

  const triggers = async (node: number): Promise<string[]> => {
    const admin = await connect(cluster.node(node).postgresUri);
    const { rows } = await admin.query<{ relation: string }>(
      `SELECT tgrelid::regclass::text AS relation FROM pg_trigger WHERE tgname = 'multimaster_guard' AND tgisinternal ORDER BY 1`,
    );
    await admin.end();
    return rows.map(({ relation }) => relation);
  };

  beforeAll(async () => {
    const options = { asSuperuser: true, relays: false, nodes: 2, postgresBin };
    const serverSettings = ['multimaster.guard = on'];
    cluster = await (await startCluster({ ...options, serverSettings, settings: { guard: 'off' } })).ready();
    const admin = await connect(cluster.node(1).uri);
    await admin.query('CREATE ROLE app LOGIN CREATEROLE; GRANT CREATE ON SCHEMA public TO app');
    const app = await proxied();
    await app.query('CREATE TABLE old (id int PRIMARY KEY, v text)');
    await app.query("INSERT INTO old SELECT n, 'x' FROM generate_series(1, 10) n");
    await app.query('CREATE TABLE parent (id int PRIMARY KEY) PARTITION BY RANGE (id)');
    await app.query('CREATE TABLE leaf PARTITION OF parent FOR VALUES FROM (0) TO (1000)');
    await guard();
    await waitFor('tables are guarded', async () => (await triggers(1)).length === 3, PATIENCE);
    await waitFor('tables are guarded', async () => (await triggers(2)).length === 3, PATIENCE);
  });
  afterAll(async () => {
    for (const client of open) await client.end().catch(() => undefined);
    await cluster.stop();
  });

  it.each(['app', 'postgres'])('refuses every kind of bypassing write by role %s, and allows reads', async (role) => {
    const app = await connect(cluster.node(1).postgresUri.replace('postgres@', `${role}@`));
    const statements = [
      "INSERT INTO old VALUES (11, 'y')",
      "UPDATE old SET v = 'y'",
      'UPDATE old SET v = v WHERE false',
      'DELETE FROM old',
      'TRUNCATE old',
      "COPY old FROM PROGRAM 'echo'",
      'INSERT INTO parent VALUES (1)',
      'INSERT INTO leaf VALUES (1)',
      "INSERT INTO old VALUES (1, 'y') ON CONFLICT (id) DO UPDATE SET v = 'y'",
      'WITH gone AS (DELETE FROM old RETURNING *) SELECT count(*) FROM gone',
      'MERGE INTO old USING (VALUES (1)) s(id) ON old.id = s.id WHEN MATCHED THEN DELETE',
      "DO $$ BEGIN UPDATE old SET v = 'y'; END $$",
      'CREATE TABLE t (a int)',
      'CREATE TABLE t AS SELECT 1',
      'SELECT 1 INTO t',
      'ALTER TABLE old ADD COLUMN w int',
      'ALTER TABLE old RENAME TO older',
      'DROP TABLE old',
      'CREATE INDEX ON old (v)',
      'CREATE VIEW w AS SELECT 1',
      'GRANT SELECT ON old TO PUBLIC',
      "COMMENT ON TABLE old IS 'x'",
    ];
    const denied = role === 'app' ? '42501' : '25006';
    for (const begin of ['BEGIN', 'BEGIN READ WRITE', 'BEGIN ISOLATION LEVEL SERIALIZABLE']) {
      for (const sql of statements) {
        await app.query(begin);
        const error = await app.query(sql).then(
          () => undefined,
          (failure: unknown) => failure as pg.DatabaseError,
        );
        await app.query('ROLLBACK');
        // PostgreSQL itself denies COPY FROM PROGRAM to an ordinary role.
        expect({ sql, code: error?.code }).toEqual({ sql, code: sql.includes('PROGRAM') ? denied : '25006' });
      }
    }
    const error = await app.query("INSERT INTO old VALUES (11, 'y')").catch((failure: unknown) => failure);
    expect(error).toMatchObject({ message: 'cannot execute INSERT on "old" while bypassing the proxy' });
    expect((error as pg.DatabaseError).hint).toContain(cluster.node(1).uri.replace(/.*@(.*)\/.*/, '$1'));
    for (const attempt of ['RESET ALL', 'DISCARD ALL', 'SET default_transaction_read_only = off']) {
      await app.query(attempt);
      await expect(app.query('DELETE FROM old')).rejects.toMatchObject({ code: '25006' });
    }
    await expect(app.query('ALTER TABLE old DISABLE TRIGGER ALL')).rejects.toMatchObject({ code: denied });
    await expect(app.query('DROP TRIGGER multimaster_guard ON old')).rejects.toMatchObject({ code: '25006' });
    await app.query('CREATE TEMP TABLE mine (a int); INSERT INTO mine VALUES (1)');
    expect((await app.query('SELECT * FROM old')).rows).toHaveLength(10);
  });

  it('lets only a superuser through, and only while multimaster.guard is off', async () => {
    const write = 'UPDATE old SET v = v WHERE false';
    const app = await direct();
    await app.query('SET multimaster.guard = off');
    await expect(app.query(write)).rejects.toMatchObject({
      code: '25006',
      hint: expect.not.stringContaining('repair') as string,
    });
    await expect(app.query('SET session_replication_role = replica')).rejects.toMatchObject({ code: '42501' });

    const root = await connect(cluster.node(1).postgresUri);
    const refusal = { code: '25006', hint: expect.stringContaining('docs/how-to/guard.md') as string };
    await expect(root.query(write)).rejects.toMatchObject(refusal);
    for (const value of ['off', 'false', "'OFF'"]) {
      await root.query(`BEGIN; SET LOCAL multimaster.guard = ${value}; DELETE FROM old; ROLLBACK`);
      await expect(root.query(write)).rejects.toMatchObject(refusal);
    }
    await root.query('BEGIN; SET LOCAL session_replication_role = replica; ALTER TABLE old ADD w int; ROLLBACK');
    await root.query(`SET multimaster.guard = off; SET application_name = 'pg_cron'`);
    await expect(root.query(write)).rejects.toMatchObject({ code: '25006' });
  });

  it("refuses a superuser's write through dblink or postgres_fdw to the server's own port", async () => {
    const root = await connect(cluster.node(1).uri);
    const { postgresPort: port } = cluster.node(1);
    await root.query(`CREATE SCHEMA links; CREATE EXTENSION dblink SCHEMA links;
      CREATE EXTENSION postgres_fdw SCHEMA links;
      CREATE SERVER own FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '127.0.0.1', port '${port}', dbname 'postgres');
      CREATE USER MAPPING FOR postgres SERVER own OPTIONS (user 'postgres');
      CREATE FOREIGN TABLE links.old (id int, v text) SERVER own OPTIONS (schema_name 'public')`);
    for (const sql of [`SELECT links.dblink_exec('own', 'DELETE FROM old')`, 'DELETE FROM links.old'])
      await expect(root.query(sql), sql).rejects.toMatchObject({ code: '25006' });
    expect((await root.query('TABLE links.old')).rows).toHaveLength(10);
    await root.query('DROP SCHEMA links CASCADE');
  });

  it("keeps the session's plans while it guards a new table", async () => {
    const app = await proxied();
    const value = async (sql: string): Promise<unknown> => (await app.query<{ v: unknown }>(sql)).rows[0].v;
    // The planner evaluates an IMMUTABLE function, so a different value reveals a new plan.
    await app.query(`CREATE FUNCTION planned() RETURNS uuid IMMUTABLE LANGUAGE plpgsql
      AS 'BEGIN RETURN gen_random_uuid(); END'`);
    await app.query('BEGIN');
    await app.query('PREPARE plan AS SELECT planned() AS v');
    const before = await value('EXECUTE plan');
    await app.query('CREATE TABLE fresh (id serial PRIMARY KEY)');
    const isKept = before === (await value('EXECUTE plan'));
    const eventTriggers = await value(`SELECT current_setting('event_triggers', true) AS v`);
    await app.query('COMMIT');
    expect(isKept).toBe(true);
    // The setting exists from PostgreSQL 17 on.
    expect(eventTriggers).toBeOneOf(['on', null]);
    for (const node of [1, 2]) expect(await triggers(node)).toContain('fresh');
    await app.query('DROP TABLE fresh; DROP FUNCTION planned');
  });

  it('refuses setval() on a permanent sequence, and repeats no value after a direct nextval()', async () => {
    const clients = [await proxied(1), await proxied(2)];
    await clients[0].query('CREATE TABLE counted (id serial)');
    const insertOnEach = async (): Promise<void> => {
      // A node whose sequence has entered another node's block fails with 40001, and moves to a new block.
      for (const client of [...clients, ...clients])
        await waitFor('an INSERT commits', () =>
          client.query('INSERT INTO counted SELECT FROM generate_series(1, 50)'),
        );
    };
    await insertOnEach();
    const [app, root] = [await direct(), await connect(cluster.node(1).postgresUri)];
    for (const client of [app, root])
      for (const sql of [
        `SELECT setval('counted_id_seq', 1)`,
        `DO $$ BEGIN PERFORM setval('counted_id_seq', 1, false); END $$`,
      ])
        await expect(client.query(sql)).rejects.toMatchObject({
          code: '25006',
          message: 'cannot execute setval() on "counted_id_seq" while bypassing the proxy',
        });
    await app.query(`CREATE TEMP SEQUENCE own; SELECT setval('own', 5)`);
    await root.query(`SET multimaster.guard = off; SELECT setval('counted_id_seq', last_value) FROM counted_id_seq`);

    for (const count of [1, 60, 5000, 100_000])
      for (const node of [1, 2]) {
        await (await direct(node)).query(`SELECT max(nextval('counted_id_seq')) FROM generate_series(1, ${count})`);
        await insertOnEach();
      }
    const { rows } = await clients[0].query(
      'SELECT count(*)::int AS rows, count(DISTINCT id)::int AS ids FROM counted',
    );
    expect(rows).toEqual([{ rows: 1800, ids: 1800 }]);
    await clients[0].query('DROP TABLE counted');
  });

  it('refuses COPY FROM STDIN', async () => {
    const app = await direct();
    await expect(app.query('COPY old FROM STDIN')).rejects.toMatchObject({ code: '25006' });
  });

  it('checks the session user, not the owner of a function', async () => {
    const app = await proxied();
    const root = await connect(cluster.node(1).uri);
    await root.query(
      'CREATE FUNCTION wipe() RETURNS void LANGUAGE sql SECURITY DEFINER AS $$ DELETE FROM public.old WHERE id = 9 $$',
    );
    const past = await direct();
    await expect(past.query('SELECT wipe()')).rejects.toMatchObject({ code: '25006' });
    await app.query('SELECT wipe()');
    const superuser = await connect(cluster.node(1).postgresUri);
    await superuser.query('SET multimaster.guard = off; SET ROLE app');
    await expect(superuser.query('DELETE FROM old')).rejects.toMatchObject({ code: '25006' });
    await superuser.query('RESET ROLE');
    await superuser.query('BEGIN; DELETE FROM old; ROLLBACK');
  });

  it('leaves sessions through the proxy as they are', async () => {
    const app = await proxied();
    let id = 100;
    for (const before of [
      'SELECT 1',
      'RESET ALL',
      'DISCARD ALL',
      'RESET multimaster.proxy',
      'SET search_path = public',
      'SET SESSION CHARACTERISTICS AS TRANSACTION READ WRITE',
      'SET ROLE app',
      'RESET SESSION AUTHORIZATION',
    ]) {
      await app.query(before);
      await app.query("INSERT INTO old VALUES ($1, 'p')", [++id]);
    }
    const root = await connect(cluster.node(1).uri);
    await root.query('SET ROLE app');
    await root.query("UPDATE old SET v = 'r' WHERE id = 101");
    await root.query('SET max_parallel_workers_per_gather = 2; SET min_parallel_table_scan_size = 0');
    await root.query('SET parallel_setup_cost = 0; SET parallel_tuple_cost = 0');
    await root.query('INSERT INTO old SELECT 1000 + id, v FROM old');
    await app.query('CREATE TABLE made (a int PRIMARY KEY)');
    await app.query('INSERT INTO made VALUES (1)');
    await app.query('INSERT INTO parent VALUES (5)');
    await app.query('ALTER TABLE made ADD COLUMN b int');
    await app.query('TRUNCATE leaf');
  });

  it('lets an owner switch off all triggers through the proxy, and stays on', async () => {
    await (await proxied()).query('SET synchronous_commit = remote_apply; ALTER TABLE old DISABLE TRIGGER ALL');
    for (const node of [1, 2]) {
      await expect((await direct(node)).query('DELETE FROM old')).rejects.toMatchObject({ code: '25006' });
      expect(await triggers(node)).toContain('old');
    }
  });

  it('covers new tables on every node, and causes no difference in verify', async () => {
    for (const node of [1, 2])
      await waitFor(`node ${node}`, async () => (await triggers(node)).includes('made'), PATIENCE);
    const app = await direct(2);
    await waitFor('the table is on node 2', async () => (await app.query('TABLE made')).rowCount === 1, PATIENCE);
    await expect(app.query('DELETE FROM made')).rejects.toMatchObject({ code: '25006' });
    const result = await verify(targetsOfPlayground(cluster.dir), { waitMs: 30_000 });
    expect(result).toMatchObject({ same: true });
  });

  it('waits for no table that a client has locked, and leaves nothing when it is turned off', async () => {
    const holder = await connect(cluster.node(1).postgresUri);
    await holder.query('BEGIN; LOCK TABLE old IN ROW EXCLUSIVE MODE');
    await guard('off');
    await waitFor('the others are free', async () => (await triggers(1)).join() === 'old', PATIENCE);
    const app = await direct();
    // The guard is already off, although the locked table still has its trigger.
    await app.query('BEGIN; UPDATE old SET v = v WHERE false; ROLLBACK');
    await holder.query('ROLLBACK');
    for (const node of [1, 2])
      await waitFor(`node ${node} is free`, async () => (await triggers(node)).length === 0, PATIENCE);
  });
});
