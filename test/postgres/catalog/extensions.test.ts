import { execFile } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { describe, expect, it } from 'vitest';
import { checkWorkers } from '../../../src/cli/check/extensions.ts';
import type { Config } from '../../../src/config/schema.ts';
import { DEBIAN_BIN, has } from '../../support/programs.ts';
import { Fixture, useCluster } from '../../support/fixture.ts';
import { waitFor } from '../../support/wait-for.ts';

const PACKAGES = ['cron', 'partman', 'postgis-3', 'repack'] as const;
/** pg_cron starts a job once a minute. */
const NEXT_MINUTE = { timeout: 150_000, interval: 500 };

/** Returns the SQL code blocks that follow a heading in the manual's page on extensions. */
function recipe(heading: string): string[] {
  const page = readFileSync('docs/reference/extensions.md', 'utf8');
  return [...page.slice(page.indexOf(`## ${heading}`)).matchAll(/```sql\n([^`]*)```/g)].map(([, sql]) => sql);
}

describe.runIf(has(...PACKAGES.map((name) => `postgresql-15-${name}` as const)))('extensions', () => {
  const c = useCluster({
    asSuperuser: true,
    postgresBin: DEBIAN_BIN,
    serverSettings: [`shared_preload_libraries = 'pg_cron, pg_stat_statements'`, `cron.host = '127.0.0.1'`],
  });

  it('PostGIS builds a topology, and its values are the same on all nodes', async () => {
    await c.each('CREATE EXTENSION postgis', 'CREATE EXTENSION postgis_topology');
    await c.run(`SELECT topology.CreateTopology('city', 4326)`);
    await c.run(`SELECT topology.TopoGeo_AddPolygon('city', ST_MakeEnvelope(0, 0, 1 / 3.0, 1, 4326))`);
    await c.run(`SELECT topology.TopoGeo_AddLineString('city', 'SRID=4326;LINESTRING(0 0.5, 1 0.5)')`);
    expect(await c.rows('SELECT count(*) FROM city.face WHERE face_id > 0')).toEqual([['2']]);
    await c.expectSame();
  });

  it("PostGIS is upgraded by the manual's recipe", async () => {
    const versions = `SELECT extversion FROM pg_extension WHERE extname ~ '^postgis'`;
    const before = await c.rows(versions);
    // The upgrade script can deadlock with autovacuum of this table, also on a single server.
    await c.run('ALTER TABLE spatial_ref_sys SET (autovacuum_enabled = off)');
    await c.run(
      `CREATE OR REPLACE FUNCTION postgis_scripts_installed() RETURNS text LANGUAGE sql AS $$SELECT '3.3.0'$$`,
    );
    expect(await c.refusal(1, 'SELECT postgis_extensions_upgrade()')).toMatchObject({ code: '0A000' });
    for (const name of ['postgis', 'postgis_topology']) await c.run(recipe('PostGIS')[0].replaceAll('postgis', name));
    expect(await c.rows(versions)).toEqual(before);
    expect(await c.rows('SELECT postgis_scripts_installed() = postgis_scripts_released()')).toEqual([['t']]);
    await c.expectSame();
  });

  it('a value whose text drops digits is refused, and verify sees one that bypassed the proxy', async () => {
    const third = 'Box2D(ST_MakePoint(1 / 3.0::float8, 1))';
    await c.run('CREATE DOMAIN extent AS box2d', 'CREATE TABLE boxes (b box2d, many extent[])');
    for (const values of [`${third}, NULL`, `NULL, ARRAY[${third}]`])
      expect(await c.refusal(2, `INSERT INTO boxes VALUES (${values})`)).toMatchObject({ code: '0A000' });
    await c.run(`INSERT INTO boxes VALUES (${third}::text::box2d, '{}')`);
    await c.expectSame();
    const direct = await c.direct(2);
    await direct
      .query(`SET session_replication_role = replica; UPDATE boxes SET b = ${third}`)
      .finally(() => direct.end());
    expect((await c.differences(0)).join('\n')).toContain('boxes');
    await c.run('DROP TABLE boxes');
  });

  it('so is one inside a row type or a range, also after ADD ATTRIBUTE', async () => {
    const third = 'Box2D(ST_MakePoint(1 / 3.0::float8, 1))';
    await c.run(`CREATE SCHEMA nested; SET LOCAL search_path = nested, public;
      CREATE TYPE pair AS (n int, "100%" box2d); CREATE TYPE deep AS (pairs pair[]); CREATE TYPE later AS (n int);
      CREATE TYPE span AS RANGE (subtype = pair, multirange_type_name = spans);
      CREATE TABLE every (p pair, d deep[], s spans); CREATE TABLE grown (l later)`);
    const pair = (box: string) => `(1, ${box})::nested.pair`;
    const inserts = (box: string) => [
      `INSERT INTO nested.every (p) VALUES (${pair(box)})`,
      `INSERT INTO nested.every (d) VALUES (ARRAY[ROW(ARRAY[NULL, ${pair(box)}])::nested.deep])`,
      `INSERT INTO nested.every (s) VALUES (nested.spans(nested.span(NULL, ${pair(box)})))`,
      `INSERT INTO nested.grown VALUES ((1, ${box}))`,
    ];
    const old = await c.connect(2);
    await old.query('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT');
    await c.run('ALTER TYPE nested.later ADD ATTRIBUTE b box2d');
    await expect(old.query(inserts(third)[3]).finally(() => old.end())).rejects.toMatchObject({ code: '40001' });
    for (const sql of inserts(third)) expect(await c.refusal(2, sql), sql).toMatchObject({ code: '0A000' });
    await c.run(...inserts(`${third}::text::box2d`));
    await c.run(`BEGIN ISOLATION LEVEL REPEATABLE READ; ${inserts(`${third}::text::box2d`).join('; ')}; COMMIT`);
    await c.expectSame();
    await c.run('DROP SCHEMA nested CASCADE');
  });

  it.each(['ADD other box2d', 'ALTER spare TYPE box2d USING NULL'])(
    'so is one under a snapshot from before %s',
    async (change) => {
      await c.run('CREATE TABLE boxes (b box2d, spare int)');
      const old = await c.connect(2);
      const insert = `INSERT INTO boxes (${change.split(' ')[1]}) VALUES (Box2D(ST_MakePoint(1 / 3.0::float8, 1)))`;
      await old.query('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT');
      await c.run(`ALTER TABLE boxes ${change}`);
      await expect(old.query(insert)).rejects.toMatchObject({ code: '40001' });
      await old.query('ROLLBACK; BEGIN ISOLATION LEVEL REPEATABLE READ');
      await expect(old.query(insert)).rejects.toMatchObject({ code: '0A000' });
      await old.end();
      await c.run('DROP TABLE boxes');
    },
  );

  it('pg_partman maintains partitions and moves rows by its procedures', async () => {
    await c.run('CREATE SCHEMA partman', 'CREATE EXTENSION pg_partman SCHEMA partman');
    await c.run('CREATE TABLE event (at timestamptz NOT NULL) PARTITION BY RANGE (at)');
    await c.run(`SELECT partman.create_parent('public.event', 'at', 'native', 'daily', p_premake => 1)`);
    await c.run(`INSERT INTO event VALUES (now()), (now() - interval '30 days')`);
    await c.run('UPDATE partman.part_config SET premake = 3');
    const partitions = async (): Promise<number> =>
      (await c.rows(`SELECT FROM pg_inherits WHERE inhparent = 'event'::regclass`)).length;
    const before = await partitions();
    await c.each('CALL partman.run_maintenance_proc()', 'CALL partman.run_maintenance_proc()');
    expect(await partitions()).toBe(before + 2);
    await c.run(`CALL partman.partition_data_proc('public.event', p_wait => 0)`);
    await c.run(`CALL partman.run_analyze(p_parent_table => 'public.event')`);
    expect(await c.rows('SELECT count(*) FROM event_default')).toEqual([['0']]);
    await c.expectSame();
  });

  it('pg_repack is refused before it has changed anything', async () => {
    await c.run(
      'CREATE EXTENSION pg_repack',
      'CREATE TABLE bloated (id int PRIMARY KEY)',
      'CREATE TABLE copy (id int)',
    );
    const objects = `SELECT count(*), pg_relation_filenode('bloated') FROM pg_class`;
    const { rows } = await c.on(1, objects);
    const words = [
      '-h',
      '127.0.0.1',
      '-p',
      String(c.cluster.firstPort),
      '-U',
      'postgres',
      '-d',
      'postgres',
      '-t',
      'bloated',
    ];
    await expect(promisify(execFile)(join(DEBIAN_BIN, 'pg_repack'), words)).rejects.toThrow(
      'pg_repack is not supported',
    );
    expect((await c.on(1, objects)).rows).toEqual(rows);
  });

  it('a base type can be made outside an extension, statement by statement', async () => {
    await c.run('CREATE TYPE amount');
    await c.run(`CREATE FUNCTION amount_in(cstring) RETURNS amount STRICT IMMUTABLE LANGUAGE internal AS 'int4in'`);
    await c.run(`CREATE FUNCTION amount_out(amount) RETURNS cstring STRICT IMMUTABLE LANGUAGE internal AS 'int4out'`);
    await c.run('CREATE TYPE amount (INPUT = amount_in, OUTPUT = amount_out, LIKE = int4)');
    expect((await c.run(`SELECT '7'::amount AS v`)).rows).toEqual([{ v: '7' }]);
    await c.run('DROP TYPE amount CASCADE');
  });

  it('a swap of files from C does not commit', async () => {
    const [{ id }] = (await c.on(1, `SELECT 'bloated_pkey'::regclass::oid AS id`)).rows;
    await c.on(1, `CREATE UNIQUE INDEX index_${Number(id)} ON bloated (id)`);
    // The proxy treats every function call as a write until it has reread the catalogs.
    await waitFor('a stable function runs as a read', async () => {
      const before = await c.cluster.intercepted(1, 'wrapped');
      await c.on(1, 'SELECT postgis_lib_version()');
      return (await c.cluster.intercepted(1, 'wrapped')) === before;
    });
    const refusal = await c.refusal(1, `SELECT repack.repack_index_swap(${Number(id)})`);
    expect(refusal).toMatchObject({ code: '0A000', message: expect.stringContaining('change of the files') as string });
  });

  it('pg_stat_statements gets no entry for each commit', async () => {
    await c.run('CREATE EXTENSION pg_stat_statements', 'CREATE TABLE counted (id serial PRIMARY KEY)');
    for (let i = 0; i < 9; i++) await c.each('INSERT INTO counted DEFAULT VALUES', `COMMENT ON TABLE counted IS 'c'`);
    const entries = `SELECT count(*) FILTER (WHERE query ~ '^(PREPARE TRANSACTION|COMMIT PREPARED)'),
      count(*) FILTER (WHERE query = 'INSERT INTO counted DEFAULT VALUES') FROM pg_stat_statements`;
    expect(await c.rows(entries)).toEqual([['0', '1']]);
  });

  it('check names the libraries that write from inside the server', async () => {
    const config = { guard: 'on', listen: { host: '::' }, postgres: { host: '/run' } } as Config;
    const results = await checkWorkers(c.client(1), { ...config, guard: 'off' });
    expect(results).toMatchObject([{ name: 'extension pg_cron', status: 'warning' }]);
    expect(results[0].cure).toContain('guard: on');
    expect(await checkWorkers(c.client(1), config)).toEqual([]);
    const [remote] = await checkWorkers(c.client(1), { ...config, listen: { ...config.listen, host: '192.0.2.1' } });
    expect(remote.cure).toContain('listen.host');
  });

  it('pg_cron cannot bypass the proxy, and runs a job that claims its own run once, also without a node', async () => {
    await c.each('CREATE EXTENSION pg_cron', 'CREATE TABLE run (job text, at timestamptz DEFAULT now())');
    // The proxy does not redirect a job with a list of hosts.
    await c.on(
      1,
      `SELECT cron.schedule('direct', '* * * * *', $$INSERT INTO run VALUES ('direct')$$)`,
      `UPDATE cron.job SET nodename = 'localhost,localhost', nodeport = ${c.cluster.node(2).postgresPort}`,
    );
    await c.on(1, 'CREATE TABLE cron_claim (job text, due timestamptz, PRIMARY KEY (job, due))');
    // On one machine each proxy has a different port, so each needs its own cron job.
    for (const node of [1, 2, 3]) {
      const port = new URL(c.cluster.node(node).uri).port;
      await c.on(
        1,
        `SELECT cron.schedule('purge ${node}', '* * * * *', $job$ DO $$ BEGIN
          INSERT INTO cron_claim VALUES ('purge', date_trunc('minute', now())) ON CONFLICT DO NOTHING;
          IF FOUND THEN INSERT INTO run VALUES ('purge'); END IF;
        END $$ $job$)`,
        `UPDATE cron.job SET nodename = '127.0.0.1', nodeport = ${port} WHERE jobname = 'purge ${node}'`,
      );
    }
    // Stop the origin. The schedulers of the other nodes have received the jobs only through replay.
    await c.cluster.dev('kill', '1');
    const history = `SELECT count(*) FILTER (WHERE status = 'succeeded') >= 2
      AND bool_or(return_message LIKE '%bypassing the proxy%') AS done FROM cron.job_run_details`;
    for (const node of [2, 3])
      await expect.poll(async () => (await c.on(node, history)).rows, NEXT_MINUTE).toEqual([{ done: true }]);
    const runs = `SELECT DISTINCT job, count(*)::int FROM run GROUP BY job, date_trunc('minute', at)`;
    expect((await c.on(2, runs)).rows).toEqual([{ job: 'purge', count: 1 }]);
  });
});

describe('pgvector', () => {
  it('finds the same neighbors on all nodes', async (context) => {
    const c = await Fixture.start({ asSuperuser: true, nodes: 2 });
    try {
      if ((await c.rows(`SELECT FROM pg_available_extensions WHERE name = 'vector'`)).length === 0) context.skip();
      await c.run('CREATE EXTENSION vector', 'CREATE TABLE item (id int PRIMARY KEY, v vector(3), h halfvec(2))');
      await c.run(
        'INSERT INTO item SELECT g, ARRAY[g / 3.0, random(), 1], ARRAY[g / 7.0, 1] FROM generate_series(1, 500) g',
      );
      await c.each(
        'CREATE INDEX CONCURRENTLY ON item USING hnsw (v vector_l2_ops)',
        `UPDATE item SET v = '[0, 0, 9]' WHERE id = 77`,
      );
      expect(await c.rows(`SELECT id FROM item ORDER BY v <-> '[0, 0, 9]' LIMIT 1`)).toEqual([['77']]);
      await c.rows('SELECT vector_send(v), halfvec_send(h) FROM item ORDER BY id');
    } finally {
      await c.stop();
    }
  });
});
