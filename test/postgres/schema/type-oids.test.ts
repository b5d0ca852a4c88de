import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { BOTH_VERSIONS, majorOf } from '../../support/postgres.ts';
import { DEBIAN_BIN, has } from '../../support/programs.ts';
import { useCluster } from '../../support/fixture.ts';
import { makeTempDir } from '../../support/temp-dir.ts';
import { waitFor } from '../../support/wait-for.ts';
import { CHECK_CATALOGS, INSERT, OIDS, TYPES } from './type-oids-cases.ts';
import { openClient } from '../../support/clients.ts';

const NODES = [1, 2, 3];
const STRIDE = 16;
/** An extension whose update adds types. PostgreSQL 19 installs no old version of btree_gist. */
const UPDATED =
  (await majorOf()) >= 19 ? { name: 'pg_stat_statements', from: '1.4' } : { name: 'btree_gist', from: '1.2' };

const EXTENSION = {
  'typed.control': `default_version = '1'`,
  'typed--1.sql': `
    DO $$ BEGIN CREATE TYPE color AS ENUM (); RAISE 'undone'; EXCEPTION WHEN raise_exception THEN END $$;
    CREATE TYPE color AS ENUM ('red');
    ALTER TYPE color RENAME TO old_color;
    CREATE TYPE color AS ENUM ('blue');
    CREATE TABLE colored (a old_color[] DEFAULT '{red}', b color[], filler text);
    INSERT INTO colored (b, filler) SELECT '{blue}', repeat('x', 1000) FROM generate_series(1, 2000);
    ANALYZE colored;
    CREATE DOMAIN late AS color[];`,
  'typed--1--2.sql': `
    ALTER EXTENSION typed DROP DOMAIN late;
    CREATE TYPE shade AS ENUM ('dark');
    ALTER TABLE colored ADD c shade[] DEFAULT '{dark}';
    INSERT INTO colored (b) VALUES ('{blue}');`,
};

const baseType = (name: string): string[] => [
  `CREATE FUNCTION ${name}_in(cstring) RETURNS ${name} LANGUAGE internal IMMUTABLE STRICT AS 'int4in'`,
  `CREATE FUNCTION ${name}_out(${name}) RETURNS cstring LANGUAGE internal IMMUTABLE STRICT AS 'int4out'`,
  `CREATE TYPE ${name} (input = ${name}_in, output = ${name}_out, like = int4)`,
];

async function query(uri: string, sql: string): Promise<Record<string, unknown>[]> {
  const client = await openClient(uri);
  return (await client.query<Record<string, unknown>>(sql).finally(() => client.end())).rows;
}

describe.each(BOTH_VERSIONS)('type OIDs in a cluster on $name', ({ postgresBin }) => {
  const dir = makeTempDir('types');
  const c = useCluster({ asSuperuser: true, postgresBin });
  let warnings: string[] = [];

  const onServer = (node: number, sql: string) => query(c.cluster.node(node).postgresUri, sql);
  const oidOf = async (type: string): Promise<number> => Number((await c.rows(`SELECT '${type}'::regtype::oid`))[0][0]);

  async function expectSameOids(): Promise<void> {
    expect(warnings).toEqual([]);
    expect((await c.rows(OIDS)).filter(([, oid]) => Number(oid) < 1e9)).toEqual([]);
  }

  beforeAll(async () => {
    for (const client of c.clients)
      client.on('notice', ({ severity, message, detail }) => {
        if (severity === 'WARNING') warnings.push(`${message}: ${detail}`);
      });
    await c.on(1, 'CREATE TEMP TABLE uses_oids (a text)');
    await c.run('CREATE ROLE owner', 'GRANT ALL ON DATABASE postgres TO owner', 'GRANT ALL ON SCHEMA public TO owner');
  });
  beforeEach(() => {
    warnings = [];
  });

  it("are equal for an ordinary role's types and extensions", async () => {
    for (const sql of [...TYPES, INSERT]) await c.run('SET LOCAL ROLE owner', sql);
    await expectSameOids();
    expect(await c.rows(`SELECT array_send(c), array_send(mr), s FROM stored s WHERE i = 'a'`)).toHaveLength(1);
  });

  it.each([
    ['a DO block', `DO $$ BEGIN CREATE TYPE a AS ENUM ('x'); CREATE TABLE ta AS SELECT '{x}'::a[]; END $$`],
    ['a function', `CREATE FUNCTION f() RETURNS void LANGUAGE sql AS 'CREATE DOMAIN b AS int'`, 'SELECT f()'],
    ['a savepoint', 'SAVEPOINT s', 'CREATE TYPE c AS ENUM ()', 'ROLLBACK TO s', 'CREATE TYPE c AS (n int)'],
    ['a reused name', 'CREATE TYPE d AS ENUM ()', 'DROP TYPE d', 'CREATE DOMAIN d AS int', 'CREATE DOMAIN _d AS int'],
    ['a shell type', 'CREATE TYPE e', ...baseType('e')],
    ['an implicit shell type', ...baseType('g')],
    ['SERIALIZABLE', 'SET TRANSACTION ISOLATION LEVEL SERIALIZABLE', 'CREATE TYPE h AS RANGE (subtype = int)'],
    ['replica mode', 'SET LOCAL session_replication_role = replica', 'CREATE TYPE i AS ENUM ()'],
    ['an unprepared transaction', 'DO $$ BEGIN CREATE TEMP TABLE t (); CREATE TYPE j AS (n int); END $$'],
    ['a procedure that commits', 'DO $$ BEGIN CREATE TYPE k AS ENUM (); COMMIT; CREATE DOMAIN l AS k; END $$'],
    ['nested extensions', 'DO $$ BEGIN CREATE EXTENSION earthdistance CASCADE; CREATE DOMAIN m AS earth; END $$'],
    [
      'an update',
      `CREATE EXTENSION ${UPDATED.name} VERSION '${UPDATED.from}'`,
      `ALTER EXTENSION ${UPDATED.name} UPDATE`,
    ],
    ['RESET ALL', 'CREATE TYPE n AS (n int)', 'RESET ALL', 'SET synchronous_commit = remote_apply'],
    ['CLUSTER', 'DO $$ BEGIN CREATE TYPE o AS (n int); CLUSTER stored USING stored_pkey; END $$'],
    ['DISCARD TEMP', 'CREATE TEMP TABLE u (n int CHECK (n > 0))', 'CREATE DOMAIN p int CHECK (true)', 'DISCARD TEMP'],
    [
      'a new event trigger',
      `CREATE FUNCTION idle() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END'`,
      'DO $$ BEGIN CREATE TYPE q AS ENUM (); CREATE EVENT TRIGGER idle ON sql_drop EXECUTE FUNCTION idle(); END $$',
      'DROP EVENT TRIGGER idle',
    ],
  ])('are equal with %s', async (_, ...statements) => {
    await c.run(...statements);
    await expectSameOids();
  });

  it('are equal if the replay needs a second attempt', async () => {
    await c.run(
      'CREATE TABLE word (letters text)',
      'CREATE TYPE words AS RANGE (subtype = word)',
      `CREATE VIEW no_words AS SELECT 'empty'::words`,
      `CREATE TABLE attempted (n int CHECK (current_setting('session_replication_role') = 'origin'))`,
      'INSERT INTO attempted VALUES (1)',
    );
    await expectSameOids();
    expect(await c.rows('SELECT * FROM attempted, no_words')).toEqual([['1', 'empty']]);
  });

  it('let a transaction use the added values of its new enum, as PostgreSQL does', async () => {
    const use = (label: string): string => `INSERT INTO graded VALUES ('${label}')`;
    const add = (label: string): string => `ALTER TYPE grade ADD VALUE '${label}' BEFORE 'z'`;
    const create = ['SET LOCAL ROLE owner', `CREATE TYPE grade AS ENUM ('z')`, 'CREATE TABLE graded (g grade UNIQUE)'];
    expect((await c.refusal(1, ...create, 'SAVEPOINT s', add('a'), use('a')))?.code).toBe('55P04');
    const error = await c.refusal(1, ...create, add('a'), use('a'), add('b'), use('z'), use('b'));
    if (Number(await c.rows('SHOW server_version_num')) < 170_000) {
      expect(error?.code).toBe('55P04');
      return;
    }
    expect(error).toBeUndefined();
    expect(await c.rows('TABLE graded ORDER BY g')).toEqual([['a'], ['b'], ['z']]);
    expect((await c.refusal(1, 'ALTER TYPE grade OWNER TO pg_monitor', add('c'), use('c')))?.code).toBe('55P04');
    await expectSameOids();
  });

  it('are equal for concurrent, client-prepared and stepwise definitions', async () => {
    await c.on(1, `BEGIN; CREATE TYPE pending AS ENUM (); PREPARE TRANSACTION 'types'`);
    await c.on(2, `COMMIT PREPARED 'types'`);
    await Promise.all(NODES.map((node) => c.on(node, `CREATE TYPE concurrent_${node} AS ENUM ()`)));
    await c.each('CREATE TYPE stepwise', ...baseType('stepwise'));
    await expectSameOids();
  });

  it('are in the values that a long script stores', async (context) => {
    if ((await c.rows(`SELECT FROM pg_settings WHERE name = 'extension_control_path'`)).length === 0) context.skip();
    mkdirSync(join(dir, 'extension'));
    for (const [name, text] of Object.entries(EXTENSION)) writeFileSync(join(dir, 'extension', name), text);
    for (const node of NODES) {
      await onServer(node, `ALTER SYSTEM SET extension_control_path = '${dir}:$system'`);
      await onServer(node, 'SELECT pg_reload_conf()');
      const found = `SELECT FROM pg_available_extensions WHERE name = 'typed'`;
      await waitFor('the extension is found', async () => (await onServer(node, found)).length === 1);
    }
    await c.each('CREATE EXTENSION typed', `ALTER EXTENSION typed UPDATE TO '2'`);
    expect(await c.rows(`SELECT 'colored'::regtype::oid::bigint / 1e9 BETWEEN 1 AND 2`)).toEqual([['t']]);
    await expectSameOids();
    expect(await c.rows('SELECT a, b, c, count(*) FROM colored GROUP BY 1, 2, 3')).toEqual([
      ['{red}', '{blue}', '{dark}', '2001'],
    ]);
  });

  it.each([
    `UPDATE pg_class SET relhasrules = false WHERE relname = 'stored'`,
    `UPDATE pg_type SET typdelim = ';' WHERE typname = 'mood'`,
    `DELETE FROM pg_depend WHERE objid = 'mood'::regtype`,
    `INSERT INTO pg_depend SELECT * FROM pg_depend LIMIT 1`,
  ])('do not hide a later %s', async (write) => {
    const hidden = `DO $$ BEGIN EXECUTE reverse($sql$${write.split('').reverse().join('')}$sql$); END $$`;
    const error = await c.refusal(1, 'DISCARD PLANS', 'CREATE TYPE hiding AS (n int)', hidden);
    expect(error?.message).toContain(`this change of system catalog "${/pg_\w+/.exec(write)?.[0]}"`);
  });

  const withTrigger = (name: string, action: string, ...statements: string[]) =>
    c.run(
      `CREATE FUNCTION react() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN ${action}; END $$`,
      `CREATE EVENT TRIGGER "${name}" ON ddl_command_end WHEN TAG IN ('CREATE TYPE') EXECUTE FUNCTION react()`,
      ...statements,
      'DROP FUNCTION react CASCADE',
    );

  it.each(['Early', 'zzz'])('are equal after event trigger %s has seen the type', async (name) => {
    await c.run('CREATE TABLE IF NOT EXISTS seen (name text)', 'DELETE FROM seen');
    const audit = 'INSERT INTO seen SELECT object_identity FROM pg_event_trigger_ddl_commands()';
    const grant = `GRANT USAGE ON TYPE ${name} TO owner; COMMENT ON TYPE ${name} IS 'new'`;
    await withTrigger(name, `${audit}; ${grant}`, `CREATE TYPE ${name} AS ENUM ()`);
    await expectSameOids();
    expect(await c.rows('SELECT obj_description(name::regtype) FROM seen')).toEqual([['new']]);
  });

  it.each([
    ['stores', `CREATE TABLE kept_values AS SELECT '{x}'::kept[]`, 'already used by column'],
    ['refers', `CREATE TABLE kept_values AS SELECT '{kept}'::regtype[]`, 'as a regtype'],
    [
      'über',
      'CREATE TABLE kept_values (); INSERT INTO kept_values SELECT FROM pg_event_trigger_ddl_commands()',
      'fires later',
    ],
  ])('stay local, with a warning, because of event trigger %s', async (name, action, reason) => {
    await withTrigger(name, action, `CREATE TYPE kept AS ENUM ('x')`);
    expect(warnings).toEqual([expect.stringContaining(reason)]);
    expect(await c.rows('TABLE kept_values')).toHaveLength(1);
    await c.run('DROP TABLE kept_values', 'DROP TYPE kept');
  });

  it('are chosen again if another node uses one', async () => {
    await c.on(1, 'CREATE TYPE previous AS ENUM ()');
    const next = (await oidOf('previous[]')) + STRIDE;
    const bypassing = 'SET session_replication_role = replica';
    await onServer(
      2,
      `${bypassing}; CREATE TYPE taken;
       SELECT multimaster.renumber_type(oid, '{${next}}') FROM pg_type WHERE typname = 'taken';
       CREATE TYPE taken AS ENUM ()`,
    );
    expect((await c.refusal(1, 'BEGIN; CREATE TYPE retried AS ENUM (); COMMIT'))?.code).toBe('40001');
    await c.on(1, 'CREATE TYPE retried AS ENUM ()');
    await onServer(2, `${bypassing}; DROP TYPE taken`);
    await expectSameOids();
  });

  it('are equal in a copy of a database', async () => {
    const uri = (node: number, database: string): string => c.cluster.node(node).uri.replace(/\w+$/, database);
    await c.run('CREATE DATABASE model');
    await query(uri(1, 'model'), 'CREATE TYPE inherited AS ENUM ()');
    await c.run('CREATE DATABASE copy TEMPLATE model');
    await query(uri(2, 'copy'), 'CREATE DOMAIN added AS inherited');
    const [first, ...others] = await Promise.all(NODES.map((node) => query(uri(node, 'copy'), OIDS)));
    expect(first).toHaveLength(4);
    expect(others).toEqual([first, first]);
  });

  if (postgresBin === DEBIAN_BIN)
    it.runIf(has('postgresql-15-postgis-3'))('are equal for PostGIS', async () => {
      await c.run('CREATE EXTENSION postgis');
      await expectSameOids();
      expect(await c.rows(`SELECT st_astext((st_dump('MULTIPOINT(1 1)')).geom)`)).toEqual([['POINT(1 1)']]);
    });

  it('are equal after catch-up, and the catalogs are intact', async () => {
    await c.cluster.dev('kill', '3');
    await c.on(1, 'CREATE TYPE missed AS RANGE (subtype = text)', 'CREATE EXTENSION seg', 'CREATE EXTENSION amcheck');
    await c.on(2, 'DO $$ BEGIN CREATE EXTENSION lo; CREATE TYPE missed_too AS (l lo); END $$');
    await c.cluster.dev('start', '3');
    await waitFor(
      'node 3 has caught up',
      async () => (await onServer(3, `SELECT WHERE to_regtype('missed_too') IS NOT NULL`)).length === 1,
      { timeoutMs: 60_000 },
    );
    expect(await onServer(3, OIDS)).toEqual(await onServer(1, OIDS));
    for (const node of NODES) await onServer(node, CHECK_CATALOGS);
    await c.expectSame();
  });
});
