import { execFileSync } from 'node:child_process';
import { chmodSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { DEBIAN_BIN, has } from '../../support/programs.ts';
import { Fixture } from '../../support/fixture.ts';
import { makeTempDir, removeTempDir } from '../../support/temp-dir.ts';
import { waitFor } from '../../support/wait-for.ts';
import { endOf } from '../../support/lease-cases.ts';

/**
 * C functions that drop an object and change a type's owner. They compile without PostgreSQL's headers: they read their
 * arguments from words 4 and 6 of FunctionCallInfo, and PG_MODULE_MAGIC comes from a linked library.
 */
const SOURCE = `
void performDeletion(const unsigned *object, int behavior, int flags);
const int *pg_finfo_erase(void) { static const int version = 1; return &version; }
long erase(const unsigned long *call) {
  unsigned object[] = { call[4], call[6], 0 };
  performDeletion(object, 1, 0);
  return 1;
}
void AlterTypeOwnerInternal(unsigned type, unsigned owner);
const int *pg_finfo_give(void) { return pg_finfo_erase(); }
long give(const unsigned long *call) {
  if (call[4]) AlterTypeOwnerInternal(call[4], call[6]);
  return 1;
}`;

/** Returns a query that calls lo_create(). The function's name is split, so that the proxy cannot find it. */
const crosstab = (oid: number): string =>
  `SELECT * FROM crosstab('SELECT 1, 1, l' || 'o_create(${oid})::text') c (k int, v text)`;
const erase = (catalog: string, oid: string): string => `SELECT erase('${catalog}', ${oid})`;
const ERASE_TABLE = erase('pg_class', `'victim'::regclass`);

describe.runIf(has('postgresql-15', 'gcc'))('a stable function in C', () => {
  let c: Fixture;
  let directory: string;

  /** Waits until the query runs as a read. The proxy treats every call as a write until it has reread the catalogs. */
  const awaitPlainRead = async (sql: string): Promise<void> => {
    await waitFor('the query runs as a read', async () => {
      const before = await c.cluster.intercepted(1, 'wrapped');
      await c.on(1, sql);
      return (await c.cluster.intercepted(1, 'wrapped')) === before;
    });
  };

  beforeAll(async () => {
    directory = makeTempDir('library');
    chmodSync(directory, 0o755);
    const library = join(directory, 'erase.so');
    const linked = ['-nostdlib', '-Wl,--no-as-needed', join(DEBIAN_BIN, '../lib/tablefunc.so')];
    execFileSync('gcc', ['-shared', '-fPIC', '-o', library, ...linked, '-xc', '-'], { input: SOURCE });
    const settings = { reads: { outside_cluster: 'serve' } };
    c = await Fixture.start({ asSuperuser: true, postgresBin: DEBIAN_BIN, settings });
    await c.on(
      1,
      ...['tablefunc', 'hstore', 'citext', 'pg_trgm'].map((name) => `CREATE EXTENSION ${name}`),
      `CREATE FUNCTION pg_catalog.erase(regclass, oid) RETURNS int STABLE LANGUAGE c AS '${library}'`,
      `CREATE FUNCTION renamed(oid) RETURNS oid IMMUTABLE LANGUAGE internal AS 'be_lo_create'`,
      `CREATE FUNCTION caller() RETURNS record STABLE LANGUAGE sql AS $$${crosstab(900003)}$$`,
      `CREATE VIEW pivot AS ${crosstab(900004)}; CREATE VIEW maker AS SELECT lo_create(900006)`,
      'CREATE TABLE t (k int, v text); CREATE TABLE victim (id int PRIMARY KEY CONSTRAINT positive CHECK (id > 0))',
      'CREATE SCHEMA vacant; ALTER TABLE victim CLUSTER ON victim_pkey',
    );
    await waitFor('a write takes the fast path', async () => {
      await c.on(1, 'INSERT INTO t VALUES (0)');
      return (await c.cluster.intercepted(1, 'confined')) > 0;
    });
    await awaitPlainRead(`SELECT abs(1)`);
  });
  afterAll(async () => {
    await c.stop();
    removeTempDir(directory);
  });

  it('of a common extension runs as a plain read', async () => {
    await awaitPlainRead(`SELECT akeys('a=>1'::hstore), show_trgm('a'), citext_hash('a'), 'a'::citext = 'A'`);
  });

  it.each([
    [900001, crosstab(900001)],
    [900002, `INSERT INTO t ${crosstab(900002)}`],
    [900003, 'SELECT caller()'],
    [900004, 'TABLE pivot'],
    [900005, 'SELECT renamed(900005)'],
    [900006, `SELECT table_to_xml('maker', true, true, '')`],
  ])('creates large object %i on all nodes: %s', async (oid, sql) => {
    await c.on(1, sql);
    expect(await c.rows(`SELECT count(*) FROM pg_largeobject_metadata WHERE oid = ${oid}`)).toEqual([['1']]);
  });

  it.each([
    ERASE_TABLE,
    erase('pg_proc', `'caller'::regproc`),
    erase('pg_namespace', `'vacant'::regnamespace`),
    erase('pg_constraint', `(SELECT oid FROM pg_constraint WHERE conname = 'positive')`),
    `${ERASE_TABLE}; DROP TABLE t`,
    `DROP TABLE t; ${ERASE_TABLE}`,
    `${ERASE_TABLE}; RESET ALL`,
    `SET LOCAL track_counts = off; ${ERASE_TABLE}`,
    `CREATE TEMP TABLE x () ON COMMIT DROP; ${ERASE_TABLE}`,
  ])('cannot drop an object: %s', async (sql) => {
    expect(await c.refusal(1, sql)).toMatchObject({ code: '0A000', hint: 'Use a DROP statement.' });
  });

  it.each([
    `DROP TABLE t; RESET ALL; ${ERASE_TABLE}`,
    `SET LOCAL track_counts = off; DROP TABLE t; ${ERASE_TABLE}`,
    `BEGIN; COMMENT ON TABLE t IS ''; SAVEPOINT s; DROP TABLE t; ROLLBACK TO s; ${ERASE_TABLE}; COMMIT`,
  ])('cannot hide a drop behind other statements: %s', async (sql) => {
    expect((await c.refusal(1, sql))?.message).toMatch(/^a change of relation "pg_catalog.pg_\w+" cannot be repeated/);
  });

  it.each([
    'DROP TABLE spare; RESET ALL',
    'BEGIN; DROP TABLE spare; SAVEPOINT s; DROP TABLE t; ROLLBACK TO s; COMMIT',
    `BEGIN; SAVEPOINT s; ${ERASE_TABLE}; ROLLBACK TO s; DROP TABLE spare; COMMIT`,
    'DO $$BEGIN DROP TABLE spare; CLUSTER victim; END$$',
    'DO $$BEGIN DROP TABLE spare; COMMIT; DELETE FROM t; END$$',
    'CREATE TEMP TABLE x (); DROP TABLE spare; DISCARD TEMP',
    'CREATE TEMP TABLE x () ON COMMIT DROP; DROP TABLE spare; TRUNCATE t; SELECT lo_unlink(lo_create(0))',
    'ALTER TABLE spare ADD r float8 DEFAULT random(); REINDEX TABLE spare',
    'DROP INDEX CONCURRENTLY spare_id',
    'VACUUM FULL spare',
    'DROP EXTENSION IF EXISTS pg_trgm',
  ])('is not blamed for: %s', async (sql) => {
    await c.on(
      1,
      'DROP TABLE IF EXISTS spare; CREATE TABLE spare (id int NOT NULL); CREATE UNIQUE INDEX spare_id ON spare (id)',
      'ALTER TABLE spare REPLICA IDENTITY USING INDEX spare_id',
    );
    expect(await c.refusal(1, sql)).toBeUndefined();
  });

  it.each([
    ['', 'ALTER TABLE host ADD CHECK (give(here(), role) > 0)'],
    ['', 'CREATE INDEX ON host (give(here(), role))'],
    ['TEMP', 'CREATE INDEX ON host (give(here(), role))'],
  ])('cannot change a type on one node, with a %s table in %s', async (kind, sql) => {
    // The function here() returns the type only on node 2, which has replayed the creation of the C functions.
    const { port } = new URL(c.cluster.node(2).postgresUri);
    await c.on(
      1,
      `DROP TYPE IF EXISTS mood; CREATE TYPE mood AS ENUM ()`,
      `CREATE OR REPLACE FUNCTION give(oid, oid) RETURNS int IMMUTABLE LANGUAGE c AS '${join(directory, 'erase.so')}'`,
      `CREATE OR REPLACE FUNCTION here() RETURNS oid IMMUTABLE LANGUAGE sql
        AS $$SELECT CASE current_setting('port') WHEN '${port}' THEN to_regtype('public.mood')::oid ELSE 0 END$$`,
    );
    await c.on(2, `DROP TABLE IF EXISTS host; CREATE ${kind} TABLE host AS SELECT 'pg_monitor'::regrole::oid AS role`);
    const refusal = await c.refusal(2, sql, 'INSERT INTO t VALUES (0)');
    expect(refusal?.message).toContain('type public.mood would differ');
  });

  it('is listed on every node if it comes from an unknown extension', async () => {
    const listed = `SELECT DISTINCT p.proname FROM multimaster.unknown_code u JOIN pg_proc p ON p.oid = u.function`;
    expect(await c.rows(`${listed} WHERE p.proname IN ('crosstab', 'akeys')`)).toEqual([['crosstab']]);
  });

  it('reads on a node outside the cluster', async () => {
    await c.expectSame();
    for (const node of ['2', '3']) await c.cluster.dev('kill', node);
    // The refusal ends its session.
    await expect.poll(async () => endOf((await c.connect(1)).query('DELETE FROM t WHERE false'))).toBe('57P03');
    expect((await c.on(1, `SELECT * FROM crosstab('SELECT 1, 1, 2') c (k int, v int)`)).rows).toEqual([{ k: 1, v: 2 }]);
  });
});
