import { execFile } from 'node:child_process';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';
import pg from 'pg';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { recloneCommand } from '../../../src/cli/reclone.ts';
import { PlaygroundDirectory } from '../../../src/cli/dev/directory.ts';
import { startPostgres, type TestPostgres } from '../../support/postgres.ts';
import { DEBIAN_BIN, has } from '../../support/programs.ts';
import { Fixture } from '../../support/fixture.ts';
import { waitFor } from '../../support/wait-for.ts';
import { openClient } from '../../support/clients.ts';

const SETUP = [
  'CREATE ROLE author; GRANT CREATE ON SCHEMA public TO author',
  'CREATE TABLE t (id serial PRIMARY KEY, v text); CREATE PUBLICATION everything FOR ALL TABLES',
  `SET ROLE author; CREATE TABLE u (id int); CREATE FUNCTION f(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT $1';
   CREATE INDEX ON u (f(id)); INSERT INTO u VALUES (1); RESET ROLE`,
];
const WORK = [
  `CREATE ROLE somebody PASSWORD 'made-up'`,
  `DO $$ BEGIN ALTER ROLE somebody PASSWORD 'made-up'; CREATE TABLE made AS SELECT 1 AS one; END $$`,
  `INSERT INTO t VALUES (1, 'a'), (2, 'b'); NOTIFY c`,
  `ALTER TABLE t ADD token uuid DEFAULT gen_random_uuid(); ALTER TABLE t DROP token; UPDATE t SET v = 'c' WHERE id = 1`,
  'ALTER TABLE u ADD chance float8 DEFAULT random()',
  'CREATE MATERIALIZED VIEW m AS TABLE t WITH NO DATA',
  'REFRESH MATERIALIZED VIEW m',
  `SELECT pg_logical_emit_message(true, 'outbox', 'hello')`,
  'TRUNCATE t',
];

const PLUGINS = {
  test_decoding: { 'include-xids': 'off', 'skip-empty-xacts': 'on' },
  wal2json: { 'format-version': '2', 'include-transaction': 'off' },
  pgoutput: { proto_version: '1', publication_names: 'everything' },
};
type Plugin = keyof typeof PLUGINS;

/** Reduces a pgoutput message to its type, because LSNs, timestamps and OIDs differ between servers. */
const comparable = (plugin: Plugin, data: Buffer): string =>
  plugin === 'pgoutput' ? String.fromCharCode(data[0]) : data.toString();
/** Excludes Relation messages, because the server's caches decide when they are sent again. */
const isCompared = (line: string): boolean => line !== 'R';

/** The proxy recognizes plugins by name, so the full path of test_decoding counts as an unknown plugin. */
const OTHER_PLUGIN = join(dirname(DEBIAN_BIN), 'lib', 'test_decoding');

/** Recent releases of PostgreSQL load only the plugins that a setting names. */
async function allowPlugins(connectionString: string): Promise<void> {
  const client = await openClient(connectionString);
  const setting = `SELECT setting FROM pg_settings WHERE name = 'output_plugin_libraries'`;
  if ((await client.query(setting)).rowCount === 1) {
    const names = [...Object.keys(PLUGINS), OTHER_PLUGIN].map((name) => pg.escapeLiteral(name));
    await client.query(`ALTER SYSTEM SET output_plugin_libraries = ${names.join(', ')}`);
    await client.query('SELECT pg_reload_conf()');
    const isLoaded = async (): Promise<boolean> =>
      JSON.stringify((await client.query(setting)).rows).includes('wal2json');
    await waitFor('the setting is loaded', isLoaded);
  }
  await client.end();
}

async function bySql(client: pg.Client, plugin: Plugin): Promise<string[]> {
  const { rows } = await client.query<{ data: Buffer }>(
    'SELECT data FROM pg_logical_slot_peek_binary_changes($1, NULL, NULL, VARIADIC $2::text[])',
    [plugin, Object.entries(PLUGINS[plugin]).flat()],
  );
  return rows.map(({ data }) => comparable(plugin, data)).filter(isCompared);
}

async function byProtocol(client: pg.Client, plugin: Plugin, slot: string = plugin): Promise<string[]> {
  const [{ end }] = (await client.query<{ end: string }>('SELECT pg_current_wal_lsn() AS end')).rows;
  const options = Object.entries(PLUGINS[plugin]).map(([name, value]) => `--option=${name}=${value}`);
  const where = ['-h', client.host, '-p', String(client.port), '-U', 'postgres', '-d', 'postgres', '-S', slot];
  const words = [...where, ...options, '--start', '--no-loop', `--endpos=${end}`, '-f', '-'];
  const { stdout } = await promisify(execFile)(join(DEBIAN_BIN, 'pg_recvlogical'), words);
  return stdout.split('\n').filter((line) => line !== '' && isCompared(line));
}

describe.runIf(has('postgresql-15', 'postgresql-15-wal2json'))('a consumer of changes at a proxy', () => {
  let server: TestPostgres;
  let plain: pg.Client;
  let c: Fixture;

  beforeAll(async () => {
    [server, c] = await Promise.all([
      startPostgres({ bin: DEBIAN_BIN }),
      Fixture.start({ asSuperuser: true, postgresBin: DEBIAN_BIN }),
    ]);
    plain = await server.connect();
    for (const uri of [server.uri(), ...[1, 2].map((id) => c.cluster.node(id).postgresUri)]) await allowPlugins(uri);
    for (const sql of SETUP) await Promise.all([plain.query(sql), c.on(1, sql)]);
    for (const client of [plain, c.client(1), c.client(2)])
      for (const plugin of Object.keys(PLUGINS))
        await client.query('SELECT pg_create_logical_replication_slot($1, $1)', [plugin]);
    // Stop node 3, so that it must later catch up from a donor that has consumers' slots.
    await c.cluster.dev('kill', '3');
    await waitFor('writes go on', async () => (await c.refusal(2, `COMMENT ON TABLE t IS 'c'`)) === undefined);
    for (const sql of WORK) await Promise.all([plain.query(sql), c.on(2, sql)]);
  });
  afterAll(() => Promise.all([c.stop(), server.stop()]));

  it.each(Object.keys(PLUGINS) as Plugin[])(
    'gets the same changes as from one server, through the SQL functions with %s',
    async (plugin) => {
      const expected = await bySql(plain, plugin);
      expect(expected.length).toBeGreaterThan(4);
      for (const node of [1, 2]) expect(await bySql(c.client(node), plugin)).toEqual(expected);
    },
  );

  it.each(['test_decoding', 'wal2json'] as const)(
    'gets the same changes as from one server, through the replication protocol with %s',
    async (plugin) => {
      const expected = await byProtocol(plain, plugin);
      expect(expected.length).toBeGreaterThan(4);
      for (const node of [1, 2]) expect(await byProtocol(c.client(node), plugin)).toEqual(expected);
    },
  );

  it('gets an error with a plugin whose output the proxy cannot read', async () => {
    await c.client(1).query(`SELECT pg_create_logical_replication_slot('other', $1)`, [OTHER_PLUGIN]);
    await expect(byProtocol(c.client(1), 'test_decoding', 'other')).rejects.toThrow('is not supported');
    const peek = `SELECT pg_logical_slot_peek_changes('other', NULL, NULL)`;
    expect(await c.refusal(1, peek)).toMatchObject({ code: '0A000' });
  });

  it('does not keep a node from catching up on rewritten tables', async () => {
    await c.cluster.dev('kill', '2');
    await c.cluster.dev('start', '3');
    const direct = await c.direct(3);
    const both = 'SELECT (SELECT array_agg(chance) FROM u), (SELECT count(*) FROM m), (SELECT count(*) FROM t) AS t';
    const { rows } = await c.on(1, both);
    await expect.poll(async () => (await direct.query<object>(both)).rows).toEqual(rows);
    await direct.end();
  });

  it('is named before a copy drops its slot', async () => {
    const lines: string[] = [];
    const { config } = new PlaygroundDirectory(c.cluster.dir).node(1);
    const reclone = recloneCommand((line) => lines.push(line)).parseAsync(['--config', config, '--force'], {
      from: 'user',
    });
    await expect(reclone).rejects.toThrow('--drop-slots');
    expect(lines.join()).toContain('replication slots other, pgoutput, test_decoding, wal2json');
  });
});

describe('two subscriptions with origin = none, in opposite directions', () => {
  it('deliver each row once', async () => {
    const [server, c] = await Promise.all([startPostgres(), Fixture.start({ asSuperuser: true, nodes: 2 })]);
    try {
      const plain = await server.connect();
      const schema = 'CREATE TABLE t (v text); CREATE PUBLICATION p FOR TABLE t';
      await Promise.all([plain.query(schema), c.run(schema)]);
      const subscribe = (port: number | string): string =>
        `CREATE SUBSCRIPTION s CONNECTION 'host=127.0.0.1 port=${port} user=postgres' PUBLICATION p
         WITH (origin = none, copy_data = false)`;
      await plain.query(subscribe(new URL(c.cluster.node(2).uri).port));
      await c.run(subscribe(server.port));
      const values = async (client: pg.Client): Promise<string[]> =>
        (await client.query<{ v: string }>('SELECT v FROM t ORDER BY v')).rows.map(({ v }) => v);
      await plain.query(`INSERT INTO t VALUES ('a')`);
      await expect.poll(() => values(c.client(2))).toEqual(['a']);
      await c.each(`INSERT INTO t VALUES ('b')`, `INSERT INTO t VALUES ('c')`);
      await expect.poll(() => values(plain)).toEqual(['a', 'b', 'c']);
      const options = `'proto_version', '1', 'publication_names', 'p', 'origin', 'none'`;
      await c.on(1, `SELECT pg_create_logical_replication_slot('peek', 'pgoutput')`);
      await plain.query(`INSERT INTO t VALUES ('d')`);
      await expect.poll(() => values(c.client(1))).toEqual(['a', 'b', 'c', 'd']);
      await c.run(`INSERT INTO t VALUES ('e')`);
      const kinds = `SELECT string_agg(chr(get_byte(data, 0)), '') AS kinds
        FROM pg_logical_slot_peek_binary_changes('peek', NULL, NULL, ${options})`;
      expect(String((await c.on(1, kinds)).rows[0]['kinds']).replace(/BRC|R/, '')).toBe('BIC');
    } finally {
      await Promise.all([c.stop(), server.stop()]);
    }
  });
});
