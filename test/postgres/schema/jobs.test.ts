import type pg from 'pg';
import { beforeAll, describe, expect, it } from 'vitest';
import { useCluster } from '../../support/fixture.ts';
import { waitFor } from '../../support/wait-for.ts';
import { extended } from '../session/session-raw.ts';

const INDEXES = `SELECT indexrelid::regclass::text, indisvalid FROM pg_index WHERE indrelid = 'job_t'::regclass ORDER BY 1`;
const DATABASES = `SELECT datname::text FROM pg_database WHERE datname LIKE 'job%'`;

describe('statements that run outside a transaction', () => {
  const cluster = useCluster({ asSuperuser: true });

  beforeAll(async () => {
    await cluster.each(
      'CREATE TABLE job_t (id int PRIMARY KEY, a int)',
      'INSERT INTO job_t SELECT i, i % 10 FROM generate_series(1, 100) i',
    );
  });

  const jobsEnded = (): Promise<unknown> =>
    waitFor(
      'the jobs to end',
      async () => (await cluster.on(1, 'SELECT FROM multimaster.job WHERE NOT ended')).rowCount === 0,
    );

  it('create the same index on every node, and drop it on every node', async () => {
    await cluster.on(1, 'CREATE INDEX CONCURRENTLY ON job_t (a)');
    expect(await cluster.rows(INDEXES)).toEqual([
      ['job_t_a_idx', 't'],
      ['job_t_pkey', 't'],
    ]);
    await cluster.on(2, 'REINDEX TABLE CONCURRENTLY job_t');
    await cluster.on(3, 'VACUUM FULL job_t');
    await cluster.on(2, 'DROP INDEX CONCURRENTLY job_t_a_idx');
    expect(await cluster.rows(INDEXES)).toEqual([['job_t_pkey', 't']]);
  });

  it('are not repeated if the connection that records their completion is lost', async () => {
    const direct = await cluster.direct(2);
    const holder = await cluster.connect(2);
    const jobConnections = `SELECT pid FROM pg_stat_activity WHERE application_name = 'pgmm jobs'`;
    try {
      await holder.query('BEGIN');
      await holder.query('LOCK TABLE job_t IN ROW EXCLUSIVE MODE');
      const created = cluster.on(1, 'CREATE INDEX CONCURRENTLY job_slow ON job_t (a)');
      await waitFor('node 2 is at it', async () => {
        const { rowCount } = await direct.query(
          `SELECT FROM pg_stat_activity WHERE application_name = 'pgmm job' AND wait_event_type = 'Lock'`,
        );
        return rowCount === 1;
      });
      const before = (await direct.query<{ pid: number }>(jobConnections)).rows.map(({ pid }) => pid);
      await direct.query('SELECT pg_terminate_backend(pid) FROM unnest($1::int[]) pid', [before]);
      await waitFor('its other connection is opened again', async () => {
        const { rows } = await direct.query<{ pid: number }>(jobConnections);
        return rows.some(({ pid }) => !before.includes(pid));
      });
      await holder.query('ROLLBACK');
      await created;
      const begun = cluster.cluster
        .log(2, 'proxy')
        .split('\n')
        .filter((line) => line.includes('job_slow'));
      expect(begun).toHaveLength(1);
      await cluster.on(1, 'DROP INDEX job_slow');
    } finally {
      await holder.end();
      await direct.end();
    }
  });

  it('do the same by the extended protocol, which JDBC uses for everything', async () => {
    const client = cluster.client(1);
    await client.query(extended('CREATE INDEX CONCURRENTLY job_e ON job_t (a)'));
    expect(await cluster.rows(INDEXES)).toEqual([
      ['job_e', 't'],
      ['job_t_pkey', 't'],
    ]);
    await client.query({ name: 'drop', text: 'DROP INDEX CONCURRENTLY job_e' });
    expect(await cluster.rows(INDEXES)).toEqual([['job_t_pkey', 't']]);
    await client.query(extended('CREATE DATABASE job_d'));
    expect(await cluster.rows(DATABASES)).toEqual([['job_d']]);
    await client.query(extended('DROP DATABASE job_d'));
    expect(await cluster.rows(DATABASES)).toEqual([]);
  });

  it('leave an invalid index on every node if rows make the build fail, for REINDEX or DROP', async () => {
    const code = async (node: number, sql: string) => (await cluster.refusal(node, sql))?.code;
    expect(await code(2, 'CREATE UNIQUE INDEX CONCURRENTLY "job U" ON job_t (a)')).toBe('23505');
    expect(await code(3, 'REINDEX INDEX CONCURRENTLY "job U"')).toBe('23505');
    expect((await cluster.rows(INDEXES)).join(' ')).toBe('"job U",f "job U_ccnew",f job_t_pkey,t');
    await cluster.each('DROP INDEX "job U_ccnew"', 'UPDATE job_t SET a = id', 'REINDEX INDEX CONCURRENTLY "job U"');
    expect((await cluster.rows(INDEXES)).join(' ')).toBe('"job U",t job_t_pkey,t');
    await cluster.each('DROP INDEX "job U"', 'UPDATE job_t SET a = id % 10');
  });

  it('leave it invalid on all nodes where its build fails on one', async () => {
    const port = new URL(cluster.cluster.node(2).postgresUri).port;
    await cluster.run(`CREATE FUNCTION not_on_2(int) RETURNS int IMMUTABLE LANGUAGE plpgsql
      AS $$ BEGIN RETURN $1 / (current_setting('port') <> '${port}')::int; END $$`);
    for (const sql of [
      'CREATE INDEX CONCURRENTLY job_one ON job_t (not_on_2(a))',
      'REINDEX INDEX job_one',
      'REINDEX INDEX CONCURRENTLY job_one',
    ]) {
      expect((await cluster.refusal(1, sql))?.code).toBe('22012');
      expect(
        await cluster.rows(`SELECT indisvalid, indisready FROM pg_index WHERE indexrelid = 'job_one'::regclass`),
      ).toEqual([['f', 'f']]);
      await cluster.expectSame();
    }
    await cluster.each('INSERT INTO job_t VALUES (0, 0)', 'DROP INDEX job_one, job_one_ccnew');
  });

  it('leave nothing behind where they do not get their locks in time', async () => {
    const holder = await cluster.connect(2);
    await holder.query('BEGIN; LOCK TABLE job_t IN ROW EXCLUSIVE MODE');
    await cluster.on(1, `SET lock_timeout = '100ms'`);
    const refused = cluster.refusal(1, 'CREATE INDEX CONCURRENTLY job_late ON job_t (a)');
    await waitFor('node 2 takes it back', async () => {
      const dropping = `SELECT FROM pg_stat_activity WHERE query LIKE 'DROP INDEX CONCURRENTLY%job_late%'`;
      return (await cluster.on(2, dropping)).rowCount === 1;
    });
    expect((await refused)?.code).toBe('55P03');
    await holder.end();
    await jobsEnded();
    await cluster.on(1, 'RESET lock_timeout');
    expect(await cluster.rows(INDEXES)).toEqual([['job_t_pkey', 't']]);
  });

  it('show their client as waiting for their blocker, and are cancelled by its process ID', async () => {
    const [client, holder, admin] = [await cluster.connect(1), await cluster.connect(1), cluster.client(1)];
    const pidOf = async (one: pg.Client) =>
      Number((await one.query<{ pid: unknown }>('SELECT pg_backend_pid() AS pid')).rows[0].pid);
    const [pid, blocker] = [await pidOf(client), await pidOf(holder)];
    const shown = `SELECT FROM pg_stat_activity a, unnest(pg_blocking_pids(a.pid)) job
      WHERE a.pid = ${pid} AND a.state = 'active' AND a.query LIKE '%CREATE INDEX CONCURRENTLY job_c%'
        AND ${blocker} = ANY (pg_blocking_pids(job))`;
    await holder.query('BEGIN; LOCK TABLE job_t IN ROW EXCLUSIVE MODE');
    let ended: unknown;
    const created = client
      .query('CREATE INDEX CONCURRENTLY job_c ON job_t (a)')
      .catch((error: unknown) => (ended = error));
    await waitFor('the client to show as waiting', async () => (await admin.query(shown)).rowCount === 1);
    const undone = `SELECT FROM pg_stat_activity WHERE query LIKE 'DROP INDEX CONCURRENTLY IF EXISTS %job_c%'`;
    await waitFor('the job to be taken back', async () => {
      await admin.query(`SELECT pg_cancel_backend(${pid})`);
      return (await admin.query(undone)).rowCount === 1;
    });
    await created;
    await holder.query('ROLLBACK');
    await jobsEnded();
    expect(ended).toMatchObject({ code: '57014' });
    expect(await cluster.rows(INDEXES)).toEqual([['job_t_pkey', 't']]);
    expect(await pidOf(client)).toBe(pid);
    await Promise.all([client.end(), holder.end()]);
  });

  it('end at statement_timeout while they wait for a transaction or for an earlier job', async () => {
    const [client, holder] = [await cluster.connect(1), await cluster.connect(2)];
    await cluster.on(1, 'CREATE INDEX job_dropped ON job_t (a)');
    await holder.query('BEGIN; LOCK TABLE job_t IN ROW EXCLUSIVE MODE');
    await client.query(`SET statement_timeout = '1100ms'`);
    for (const sql of [
      'CLUSTER job_t USING job_t_pkey',
      'REINDEX TABLE CONCURRENTLY job_t',
      'VACUUM FULL job_t',
      'DROP INDEX CONCURRENTLY job_dropped',
    ])
      await expect(client.query(sql)).rejects.toThrow('canceling statement due to statement timeout');
    await Promise.all([client.end(), holder.end()]);
    await jobsEnded();
    expect(await cluster.rows(INDEXES)).toEqual([['job_t_pkey', 't']]);
    expect(await cluster.rows('SELECT count(*) FROM pg_index WHERE indisclustered')).toEqual([['0']]);
  });

  it.each(['REINDEX TABLE CONCURRENTLY t', 'DROP INDEX CONCURRENTLY job_s.i'])(
    'keep schema changes away from the pending work of %s',
    async (sql) => {
      const [client, holder] = [await cluster.connect(1), await cluster.connect(2)];
      await client.query('CREATE SCHEMA job_s CREATE TABLE t (a int) CREATE INDEX i ON t (a)');
      await expect(client.query('CREATE UNIQUE INDEX CONCURRENTLY job_bad ON job_t (a)')).rejects.toThrow('unique');
      await holder.query('BEGIN; LOCK TABLE job_s.t IN ROW EXCLUSIVE MODE');
      await client.query(`SET statement_timeout = '1100ms'; SET search_path = public, job_s`);
      await expect(client.query(sql)).rejects.toMatchObject({ code: '57014' });
      // The rename waits for the locks of the job and of the writer.
      const rename = ['SET LOCAL lock_timeout = 2000', 'ALTER SCHEMA job_s RENAME TO job_r'];
      expect((await cluster.refusal(1, ...rename))?.code).toBe('55P03');
      await cluster.on(1, 'DROP INDEX job_bad; CREATE INDEX job_bad ON job_t (a)');
      await Promise.all([client.end(), holder.end()]);
      await jobsEnded();
      expect(await cluster.rows(INDEXES)).toContainEqual(['job_bad', 't']);
      await cluster.expectSame();
      await cluster.on(1, 'DROP INDEX job_bad; DROP SCHEMA job_s CASCADE');
    },
  );

  it('refuse changes to each table of an interrupted job until it has ended', async () => {
    const [client, holder] = [await cluster.connect(1), await cluster.connect(2)];
    await client.query('CREATE TABLE "job U" (a int); CREATE INDEX job_i ON "job U" (a)');
    await holder.query('BEGIN; LOCK TABLE job_t IN ROW EXCLUSIVE MODE');
    await client.query(`SET statement_timeout = '1100ms'`);
    for (const sql of ['REINDEX TABLE CONCURRENTLY job_t', 'CLUSTER "job U" USING job_i'])
      await expect(client.query(sql)).rejects.toMatchObject({ code: '57014' });
    for (const sql of ['DROP INDEX job_i', 'ALTER INDEX job_i RENAME TO j', 'ALTER TABLE "job U" CLUSTER ON job_i'])
      expect((await cluster.refusal(1, sql))?.code).toBe('55006');
    await Promise.all([client.end(), holder.end()]);
    await jobsEnded();
    await cluster.on(1, 'DROP TABLE "job U"');
  });

  it('respect the client_min_messages of their client', async () => {
    const client = await cluster.connect(1);
    const notices: unknown[] = [];
    client.on('notice', ({ message }) => notices.push(message));
    await client.query('DROP INDEX CONCURRENTLY IF EXISTS job_told');
    await client.query('SET client_min_messages = warning');
    await client.query('DROP INDEX CONCURRENTLY IF EXISTS job_untold');
    expect(notices).toEqual(['index "job_told" does not exist, skipping']);
    await client.end();
  });

  it('refuse changes to a table from which only some nodes have detached a partition', async () => {
    await cluster.each(
      'CREATE TABLE job_parent (a int) PARTITION BY LIST (a)',
      'CREATE TABLE job_part PARTITION OF job_parent FOR VALUES IN (1)',
    );
    const reader = await cluster.connect(1);
    await reader.query('BEGIN; TABLE job_parent');
    const detached = cluster.on(2, 'ALTER TABLE job_parent DETACH PARTITION job_part CONCURRENTLY');
    const state = `SELECT FROM pg_inherits WHERE inhrelid = 'job_part'::regclass`;
    await waitFor('node 3 to be done', async () => (await cluster.client(3).query(state)).rowCount === 0);
    await expect(reader.query('DROP TABLE job_parent; COMMIT')).rejects.toMatchObject({ code: '55006' });
    await detached;
    await reader.query('DROP TABLE job_parent');
    await reader.end();
    await cluster.run('DROP TABLE job_part');
    await cluster.expectSame();
  });

  it('reindex schemas and databases as one server does', async () => {
    const client = await cluster.connect(1);
    const notices: unknown[] = [];
    client.on('notice', ({ message }) => notices.push(message));
    const file = async (index: string) =>
      (await client.query<{ file: number }>('SELECT pg_relation_filenode($1) AS file', [index])).rows[0].file;
    const rebuilds = async (sql: string, index: string) => {
      const before = await file(index);
      await client.query(sql);
      expect([before, null]).not.toContain(await file(index));
    };
    await client.query('CREATE TABLE job_bare (a int); CREATE TEMP TABLE job_own (a int PRIMARY KEY)');
    await rebuilds('REINDEX SCHEMA public', 'job_t_pkey');
    const { rows } = await client.query<{ name: string }>('SELECT pg_my_temp_schema()::regnamespace AS name');
    // PostgreSQL ignores CONCURRENTLY for temporary tables, so the index keeps its OID.
    const { rows: own } = await client.query<{ oid: number }>(`SELECT 'job_own_pkey'::regclass::oid`);
    for (const command of ['SCHEMA', 'SCHEMA CONCURRENTLY', '(CONCURRENTLY on) SCHEMA'])
      await rebuilds(`REINDEX ${command} ${rows[0].name}`, String(own[0].oid));
    expect(notices).toEqual([]);
    await expect(client.query('REINDEX DATABASE another')).rejects.toMatchObject({ code: '0A000' });
    await client.query('CREATE ROLE job_keeper');
    await client.query('SET ROLE job_keeper');
    await expect(client.query('REINDEX SCHEMA public')).rejects.toMatchObject({ code: '42501' });
    if ((await client.query(`SELECT FROM pg_roles WHERE rolname = 'pg_maintain'`)).rowCount === 1) {
      await cluster.on(1, 'GRANT pg_maintain TO job_keeper');
      await rebuilds('REINDEX SCHEMA public', 'job_t_pkey');
    }
    await client.end();
  });

  it('see earlier rows in the statistics, and leave no statistics of a dropped index', async () => {
    await cluster.on(1, 'CREATE TABLE job_counted (a int PRIMARY KEY)');
    for (let rows = 1; rows <= 3; rows++) {
      await cluster.on(1, `INSERT INTO job_counted VALUES (${rows})`);
      const counted = await cluster.on(1, `SELECT pg_stat_get_live_tuples('job_counted'::regclass)::int AS n`);
      expect(counted.rows).toEqual([{ n: rows }]);
    }
    const database = '(SELECT oid FROM pg_database WHERE datname = current_database())';
    for (const sql of ['REINDEX INDEX CONCURRENTLY job_counted_pkey', 'DROP TABLE job_counted']) {
      const [{ old }] = (await cluster.on(1, `SELECT 'job_counted_pkey'::regclass::oid AS old`)).rows;
      await cluster.on(1, 'SET LOCAL enable_seqscan = off', 'SELECT FROM job_counted WHERE a = 1');
      await cluster.on(1, sql);
      const kept = await cluster.on(1, `SELECT WHERE pg_stat_have_stats('relation', ${database}, ${Number(old)})`);
      expect(kept.rowCount, sql).toBe(0);
    }
  });

  it("run an ordinary role's statements on every node, unless they could get the proxy's role", async () => {
    await cluster.each('CREATE ROLE job_app', 'CREATE SCHEMA job_app AUTHORIZATION job_app');
    const app = await cluster.connect(1);
    await app.query('SET SESSION AUTHORIZATION job_app');
    await app.query(`CREATE TYPE mood AS ENUM ('good'); CREATE DOMAIN positive AS int CHECK (VALUE > 0);
      CREATE FUNCTION twice(int) RETURNS int IMMUTABLE LANGUAGE sql RETURN $1 * 2;
      CREATE TABLE p (a int, mood mood) PARTITION BY LIST (a); CREATE TABLE p1 PARTITION OF p FOR VALUES IN (1);
      CREATE TABLE p2 PARTITION OF p (CHECK (twice(a) > 0)) FOR VALUES IN (2)`);
    await app.query(`CREATE INDEX CONCURRENTLY ON p1 (twice(a)) WHERE mood = 'good'`);
    await app.query('ALTER TABLE p DETACH PARTITION p1 CONCURRENTLY');
    for (const sql of [
      `CREATE INDEX CONCURRENTLY ON p1 (a) WHERE cardinality('{1}'::positive[]) > 0`,
      'ALTER TABLE p DETACH PARTITION p2 CONCURRENTLY',
    ])
      await expect(app.query(sql)).rejects.toMatchObject({ code: '0A000' });
    await app.end();
    const relations = `SELECT relname::text, relispartition FROM pg_class WHERE relnamespace = 'job_app'::regnamespace`;
    expect((await cluster.rows(`${relations} ORDER BY 1`)).join(' ')).toBe('p,f p1,f p1_twice_idx,f p2,t');
    await cluster.expectSame();
  });

  it('are refused in a transaction block, as on one server', async () => {
    const refusal = await cluster.refusal(1, 'SELECT 1', 'CREATE INDEX CONCURRENTLY ON job_t (a)');
    expect(refusal?.code).toBe('25001');
  });

  it('leave the invalid index on a node that was absent, too', async () => {
    await cluster.cluster.dev('kill', '3', 'proxy');
    expect((await cluster.refusal(1, 'CREATE UNIQUE INDEX CONCURRENTLY job_away ON job_t (a)'))?.code).toBe('23505');
    await cluster.on(1, 'ALTER INDEX job_away RENAME TO job_renamed');
    await cluster.cluster.dev('start', '3');
    await cluster.cluster.ready();
    await cluster.expectSame(60_000);
  });
});
