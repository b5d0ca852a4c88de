import type pg from 'pg';
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { installCatalog } from '../../../src/catalog/install.ts';
import { compareTables, type TableReport } from '../../../src/cli/verify/tables.ts';
import { closeSnapshots, openSnapshots } from '../../../src/cli/verify/snapshot.ts';
import { targetsOfUris } from '../../../src/cli/verify.ts';
import { BOTH_VERSIONS, startPostgres, type TestPostgres } from '../../support/postgres.ts';
import { WITNESS } from './witness.ts';

const INDEX = 'CREATE INDEX ON t ((a + witness(1)))';
/** PostgreSQL simplifies an index expression once per session, but a statistics expression for every query. */
const STATISTICS = 'CREATE STATISTICS s ON (a + witness(1)) FROM t';
const CLOSE =
  'ALTER TABLE t ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY; REVOKE ALL ON t FROM app; ' +
  'GRANT INSERT ON t TO app; CREATE POLICY adds ON t FOR INSERT WITH CHECK (true)';
const REFRESH = `DO $$ BEGIN PERFORM multimaster.refresh_concurrently('m', 'public'); END $$`;

/**
 * Saves the statements that the proxy's functions send to other nodes, because the functions delete those rows at once.
 */
const KEEP_SENT = `CREATE SCHEMA kept; CREATE TABLE kept.sent (n serial, statement text);
  CREATE FUNCTION kept.keep() RETURNS trigger LANGUAGE plpgsql AS
    'BEGIN INSERT INTO kept.sent (statement) VALUES (new.statement); RETURN NULL; END';
  CREATE TRIGGER keep AFTER INSERT ON multimaster.replayed_statement FOR EACH ROW EXECUTE FUNCTION kept.keep()`;

describe.each(BOTH_VERSIONS)("a user's function does not run as a superuser, on $name", ({ postgresBin: bin }) => {
  let server: TestPostgres;
  /** The proxy's own connection. */
  let proxy: pg.Client;
  /** A client's session as the proxy opens it. */
  let app: pg.Client;

  const value = async (client: pg.Client, text: string): Promise<unknown> =>
    (await client.query<[unknown]>({ text, rowMode: 'array' })).rows[0][0];

  /** Runs each schema statement after announcing it in `multimaster.ddl`, as the proxy does. */
  async function ddl(statements: string): Promise<void> {
    for (const sql of statements.split('; ')) await app.query(`SET LOCAL multimaster.ddl = x; ${sql}`);
  }

  async function replaySent(): Promise<number> {
    const { rows } = await proxy.query<{ statement: string }>('SELECT statement FROM kept.sent ORDER BY n');
    for (const { statement } of rows) await proxy.query('SELECT multimaster.run_for_origin($1)', [statement]);
    return rows.length;
  }

  beforeAll(async () => {
    server = await startPostgres({ bin, settings: { fsync: 'off' } });
    proxy = await server.connect({ options: '-c session_replication_role=replica' });
    await proxy.query('CREATE ROLE app LOGIN; GRANT CREATE ON SCHEMA public TO app');
    await installCatalog(proxy, { nodeId: 1, stride: 16 });
    await proxy.query(`SET multimaster.quiet = on; ${KEEP_SENT}; RESET multimaster.quiet`);
  });
  beforeEach(async () => {
    await proxy.query(`SET ROLE app; ${WITNESS}; CREATE DOMAIN checked AS int CHECK (witness(VALUE) > 0);
      CREATE TABLE t (a serial PRIMARY KEY, b text); INSERT INTO t VALUES (1, 'one'); RESET ROLE`);
    app = await server.connect({ user: 'app', options: '-c multimaster.proxy=on' });
    await app.query('SELECT multimaster.open_temporary_schema()');
  });
  afterEach(async () => {
    await app.query('ROLLBACK; DISCARD TEMP');
    await app.end();
    await proxy.query(`ROLLBACK; DROP OWNED BY app CASCADE; GRANT CREATE ON SCHEMA public TO app;
      TRUNCATE kept.sent`);
  });
  afterAll(async () => {
    await proxy.end();
    await server.stop();
  });

  describe('in an event trigger', () => {
    it.each([
      ['looks for rows', `${INDEX}; ALTER TABLE t ADD c timestamptz DEFAULT now()`],
      ['sends rewritten rows', `${INDEX}; ALTER TABLE t ADD c float DEFAULT random()`],
      ['sends rows that the owner may not read', `${INDEX}; ${CLOSE}; ALTER TABLE t ADD c float DEFAULT random()`],
      ['makes a table logged', `${INDEX}; ALTER TABLE t SET UNLOGGED`],
      ['changes an unreadable type', `CREATE TABLE u (a pg_node_tree CHECK (a IS NULL OR witness(1) = 1))`],
      [
        'adds up checksums',
        `CREATE FUNCTION shown(t) RETURNS text LANGUAGE sql RETURN witness(1); CREATE CAST (t AS text) WITH FUNCTION shown; ` +
          'ALTER TABLE t ADD c int GENERATED ALWAYS AS (witness(a)) STORED',
      ],
      [
        'sends the rows of a materialized view',
        'CREATE MATERIALIZED VIEW m AS SELECT 1 AS a; CREATE INDEX ON m ((a + witness(1))); ' +
          'REVOKE SELECT ON m FROM app; REFRESH MATERIALIZED VIEW m',
      ],
    ])('that %s', (_what, statements) => expect(ddl(statements)).resolves.toBeUndefined());

    it('whose snapshot is older than the index', async () => {
      await app.query('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT');
      await proxy.query(`SET ROLE app; ${INDEX}; RESET ROLE`);
      await expect(ddl('ALTER TABLE t ADD c timestamptz DEFAULT now()')).resolves.toBeUndefined();
    });

    it.each([
      ['a constant of a domain', `CREATE TABLE p (a int)`, `WHEN (new.a <> ALL ('{7}'::checked[]))`],
      ['a partition key', `CREATE TABLE p (a int) PARTITION BY LIST ((a + witness(1)))`, ''],
    ])('that adds a condition to a trigger, with %s', async (_what, table, condition) => {
      await ddl(`${table}; CREATE TRIGGER fires BEFORE UPDATE ON p FOR EACH ROW ${condition}
        EXECUTE FUNCTION suppress_redundant_updates_trigger(); REVOKE ALL ON p FROM app`);
      await ddl('ALTER TABLE ONLY p ENABLE ALWAYS TRIGGER fires');
      const definition = await value(app, `SELECT pg_get_triggerdef(oid) FROM pg_trigger WHERE tgname = 'fires'`);
      expect(definition).toContain('multimaster.quiet');
      expect(String(definition).includes('{7}')).toBe(condition !== '');
      expect(await value(app, `SELECT has_table_privilege('p', 'TRIGGER')`)).toBe(false);
    });

    it('nor does it write rows while triggers are off', async () => {
      await ddl('CREATE TABLE u (a int)');
      await app.query(`SET LOCAL multimaster.ddl = x; CREATE FUNCTION writes() RETURNS int LANGUAGE sql AS
        'INSERT INTO public.u VALUES (1) RETURNING a'`);
      await ddl(`CREATE FUNCTION hides(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT public.writes()'`);
      await proxy.query('CREATE INDEX ON t (hides(a))');
      await expect(ddl('ALTER TABLE t SET UNLOGGED')).rejects.toThrow('cannot write rows during this schema change');
    });
  });

  describe('in a statement that follows a schema statement', () => {
    it.each([
      ['checked[]', 'ARRAY[witness(1)]::checked[]', '{1}'],
      ['pair', `ROW(witness(1), 'a "b"')`, '(1,"a ""b""")'],
    ])('and stores a default of type %s', async (type, expression, stored) => {
      await ddl(`CREATE TYPE pair AS (a checked, b text); ALTER TABLE t ADD c ${type} DEFAULT ${expression}`);
      await proxy.query(
        `UPDATE pg_attribute SET attmissingval = NULL WHERE attrelid = 't'::regclass AND attname = 'c'`,
      );
      expect(await replaySent()).toBe(1);
      expect(await value(app, 'SELECT c::text FROM t')).toBe(stored);
    });

    it.each([
      `ALTER TABLE t ALTER b SET DEFAULT concat('{1}'::checked[], 'now'::timestamptz)`,
      `CREATE DOMAIN since AS text DEFAULT concat('{1}'::checked[], 'now'::timestamptz)`,
      `CREATE UNLOGGED TABLE u (a int, EXCLUDE ((a + witness(1)) WITH =))`,
    ])('such as %s', async (statement) => {
      await ddl(statement);
      expect(await replaySent()).toBe(1);
    });
  });

  describe.each(['', `; ${CLOSE}`])('at COMMIT%s', (restriction) => {
    it('when long rows are refused', async () => {
      await ddl(`${STATISTICS}${restriction}`);
      await app.query(`BEGIN; INSERT INTO t VALUES (2, repeat('x', 100))`);
      await app.query('SELECT multimaster.refuse_long_rows(100, 0), multimaster.refuse_catalog_writes()');
      await expect(app.query('SELECT multimaster.refuse_long_rows(99, 0)')).rejects.toMatchObject({ column: 'b' });
    });

    it('when values of a new row type are refused', async () => {
      await app.query('BEGIN');
      await ddl(`${STATISTICS}${restriction}; CREATE TYPE pair AS (a int); ALTER TABLE t ADD c pair`);
      await app.query('INSERT INTO t (a) VALUES (2); SELECT multimaster.refuse_locked_types()');
      await app.query('INSERT INTO t (a, c) VALUES (3, ROW(1))');
      await expect(app.query('SELECT multimaster.refuse_locked_types()')).rejects.toMatchObject({ column: 'c' });
    });
  });

  it('when a temporary table is emptied at COMMIT', async () => {
    await app.query(`SET LOCAL multimaster.ddl = x;
      CREATE FUNCTION fires() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'fired'; END $$`);
    await app.query(`SELECT multimaster.create_temporary_table('e', 'false', 'empty', '', '(a int)', '(a int)')`);
    await ddl(`CREATE TRIGGER fires BEFORE TRUNCATE ON e WHEN (witness(1) = 1) EXECUTE FUNCTION fires(); \
      ALTER TABLE e ENABLE ALWAYS TRIGGER fires; CREATE INDEX ON e ((a + witness(1)))`);
    await app.query('INSERT INTO e VALUES (1); SELECT multimaster.apply_on_commit(true)');
    expect(await value(app, 'SELECT count(*)::int FROM e')).toBe(0);
    await expect(app.query('TRUNCATE e')).rejects.toThrow('fired');
  });

  it('when a sequence is moved past the values of its column', async () => {
    await ddl(`CREATE TABLE child () INHERITS (t); ${INDEX}; ${CLOSE}`);
    await app.query('INSERT INTO child VALUES (70)');
    expect(await value(proxy, `SELECT multimaster.furthest_in_table('t_a_seq', true)`)).toBe('70');
    expect(await value(proxy, `SELECT multimaster.furthest_in_table('t_a_seq', false)`)).toBe('1');
  });

  describe('in REFRESH MATERIALIZED VIEW CONCURRENTLY', () => {
    beforeEach(() =>
      ddl(`CREATE MATERIALIZED VIEW m AS SELECT witness(a) AS a, '{1}'::checked[] AS c,
        current_setting('session_replication_role') AS mode FROM t; CREATE UNIQUE INDEX ON m (a)`),
    );

    it('whose query runs with triggers on', async () => {
      await app.query(`UPDATE t SET a = 2; ${REFRESH}; SELECT multimaster.refuse_catalog_writes()`);
      expect(await value(app, 'SELECT string_agg(m::text, NULL) FROM m')).toBe('(2,{1},origin)');
    });

    it("nor can it use the role of a superuser's session there", async () => {
      await app.query(`SET LOCAL multimaster.ddl = x;
        CREATE FUNCTION refreshes() RETURNS void SECURITY DEFINER LANGUAGE sql AS $f$ ${REFRESH} $f$`);
      await expect(proxy.query('SELECT refreshes()')).rejects.toThrow('permission denied for function refresh_conc');
    });
  });

  describe('in pgmm verify', () => {
    async function compared(between = 'SELECT', rate?: number): Promise<TableReport> {
      const targets = targetsOfUris([server.uri(), server.uri()]).targets.map((one, i) => ({ ...one, name: `n${i}` }));
      const [first] = await openSnapshots(targets.slice(0, 1), 'postgres', 0);
      await app.query(`INSERT INTO t VALUES (2, 'two')`);
      const snapshots = [first, ...(await openSnapshots(targets.slice(1), 'postgres', 0))];
      await proxy.query(between);
      if (rate !== undefined) for (const { ask } of snapshots) await ask('throttle', rate);
      return await compareTables(snapshots, 10).finally(() => closeSnapshots(snapshots));
    }
    const DIFFERENCE = [{ object: 'table public.t', rows: [{ row: '(2,two)', counts: { n0: 0, n1: 1 } }] }];

    it.each([
      INDEX,
      `${INDEX}; ${CLOSE}`,
      STATISTICS,
      'CREATE MATERIALIZED VIEW m AS SELECT 1 AS a; CREATE INDEX ON m ((a + witness(1)))',
    ])('after %s', async (statements) => {
      await ddl(statements);
      expect(await compared()).toMatchObject({ differences: DIFFERENCE, notes: [] });
    });

    it('with --max-rate', async () => {
      await ddl(INDEX);
      expect(await compared('SELECT', 1e6)).toMatchObject({ differences: DIFFERENCE, notes: [] });
    });

    it('whose snapshot is older than the index', async () => {
      expect(await compared(`SET ROLE app; ${INDEX}; RESET ROLE`)).toMatchObject({ differences: DIFFERENCE });
    });

    it('whose table has given its name to a view', async () => {
      const replace = `SET ROLE app; ALTER TABLE t RENAME TO u; CREATE VIEW t AS SELECT witness(a) AS a, b FROM u`;
      await expect(compared(`${replace}; RESET ROLE`)).rejects.toThrow('concurrent change of relation');
    });

    it('which skips the table on a node with an older proxy', async () => {
      await ddl(INDEX);
      const report = await compared('ALTER FUNCTION multimaster.ask_owner RENAME TO absent');
      await proxy.query('ALTER FUNCTION multimaster.absent RENAME TO ask_owner');
      expect(report).toMatchObject({ differences: [], notes: [expect.stringContaining('public.t is not compared')] });
    });
  });
});
