import type pg from 'pg';
import { beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { installCatalog, uninstallCatalog } from '../../../src/catalog/install.ts';
import { useCluster } from '../../support/fixture.ts';
import { BOTH_VERSIONS, startPostgres } from '../../support/postgres.ts';
import { waitFor } from '../../support/wait-for.ts';

const RELEASED = /cannot take an advisory lock for the session and release it/;
const UNEXPECTED = /took an advisory lock that the proxy could not coordinate/;
const BOTH = 'pg_advisory_lock(1), pg_advisory_unlock(1)';

const quoted = (sql: string): string => `'${sql.replaceAll("'", "''")}'`;

async function send(client: pg.Client, ...statements: readonly (string | pg.QueryConfig)[]): Promise<void> {
  for (const statement of statements) await client.query(statement);
}

const valueOf = async (client: pg.Client, sql: string): Promise<unknown> =>
  (await client.query<unknown[]>({ text: sql, rowMode: 'array' })).rows[0][0];

const locksOf = async (client: pg.Client): Promise<number> =>
  Number(await valueOf(client, `SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()`));

describe.each(BOTH_VERSIONS)('advisory locks that code takes, on $name', ({ postgresBin }) => {
  const c = useCluster({ asSuperuser: true, postgresBin, nodes: 2 });
  let client: pg.Client;

  beforeEach(async () => {
    client = await c.connect(1);
  });

  async function expectRefusal(error: RegExp, ...statements: readonly (string | pg.QueryConfig)[]): Promise<void> {
    await expect(send(client, ...statements)).rejects.toMatchObject({
      code: '0A000',
      message: expect.stringMatching(error) as string,
    });
    await client.query('ROLLBACK');
    expect([await locksOf(client), await c.rows('TABLE work')]).toEqual([0, []]);
  }

  it('are given up, with the error, if their check fails', async () => {
    const direct = await c.direct(1);
    const rename = (from: string, to: string) =>
      direct.query('UPDATE pg_proc SET proname = $2 WHERE proname = $1', [from, to]);
    await rename('routine_sources', 'away');
    try {
      await client.query('BEGIN');
      const lock = client.query(`SELECT pg_advisory_lock(n) FROM (VALUES (7)) unchecked (n)`);
      await expect(lock).rejects.toMatchObject({ code: '42883' });
      await client.query('ROLLBACK');
      expect(await locksOf(client)).toBe(0);
    } finally {
      await rename('away', 'routine_sources');
    }
  });

  describe('if no function names a lock function', () => {
    const run = (call: string): string => `SELECT run(${quoted(`SELECT ${call}`)})`;
    const later = (sql: string, table = 'later'): string => `INSERT INTO ${table} VALUES (${quoted(sql)})`;
    const defer = (table: string): string =>
      `CREATE CONSTRAINT TRIGGER later AFTER INSERT ON ${table} INITIALLY DEFERRED
       FOR EACH ROW EXECUTE FUNCTION run_later()`;

    beforeAll(async () => {
      // The analysis omits pg_catalog, so from_c() stands for C code, and reads() for a call that it misses.
      await c.run(`CREATE TABLE work (n int); CREATE TABLE later (sql text); CREATE TABLE fresh (sql text);
        CREATE FUNCTION run(sql text) RETURNS void LANGUAGE plpgsql AS 'BEGIN EXECUTE sql; END';
        CREATE FUNCTION run_later() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN EXECUTE new.sql; RETURN NULL; END';
        CREATE FUNCTION escapes() RETURNS boolean STABLE LANGUAGE sql AS $$SELECT U&"pg_try_\\0061dvisory_lock"(2)$$;
        CREATE FUNCTION pg_catalog.from_c(bigint) RETURNS void LANGUAGE internal AS 'pg_advisory_lock_int8';
        CREATE FUNCTION pg_catalog.reads() RETURNS boolean STABLE LANGUAGE sql AS 'SELECT pg_try_advisory_lock(2)';
        ${defer('later')}`);
      // While the schema is changing, the proxy expects locks from every statement.
      await waitFor('the schema is analyzed', async () => {
        const error = await c.refusal(1, run('pg_advisory_xact_lock(9)'), 'SELECT 1 / 0');
        return error?.code === '0A000';
      });
    });

    it.each([
      'pg_advisory_lock(1)',
      'pg_advisory_xact_lock(-1, -2)',
      'pg_try_advisory_lock_shared(1, 2)',
      'pg_try_advisory_xact_lock(-9223372036854775807)',
      BOTH,
    ])('refuses %s in dynamic SQL', async (call) => {
      await expectRefusal(UNEXPECTED, `INSERT INTO work SELECT 1 FROM (${run(call)}) r`);
      await expectRefusal(UNEXPECTED, { text: 'SELECT run($1)', values: [`SELECT ${call}`] });
      await expectRefusal(UNEXPECTED, 'BEGIN', 'INSERT INTO work VALUES (1)', run(call), 'COMMIT');
    });

    it('leaves no lock behind after ROLLBACK', async () => {
      await client.query('BEGIN');
      // The error may reach this statement, or else be dropped with the transaction.
      await Promise.allSettled([client.query(run('pg_advisory_lock(1), pg_advisory_lock(1)'))]);
      await client.query('ROLLBACK');
      expect(await locksOf(client)).toBe(0);
    });

    it('allows a lock that the session has, and an attempt that fails', async () => {
      await send(await c.connect(1), 'SELECT pg_advisory_lock(4)');
      const notices: unknown[] = [];
      client.on('notice', (notice) => notices.push(notice));
      await send(client, 'SELECT pg_advisory_lock(3, -3)', run('pg_advisory_lock(3, -3), pg_try_advisory_lock(4)'));
      await send(client, later('SELECT pg_advisory_xact_lock_shared(NULL), pg_advisory_lock(3, -3)'));
      expect([await locksOf(client), notices]).toEqual([1, []]);
      await expect(client.query(later('SELECT pg_advisory_lock(4, -3)'))).rejects.toThrow(UNEXPECTED);
    });

    it('refuses a call by an escaped name', () => expectRefusal(UNEXPECTED, 'SELECT escapes()'));

    it('ends the session of a plain read', async () => {
      client.on('error', () => undefined);
      await expect(client.query('SELECT reads()')).rejects.toMatchObject({ code: '0A000', severity: 'FATAL' });
    });

    it.each<[string, string[]]>([
      ['releases it', [later(`SELECT ${BOTH}`)]],
      ['runs RESET ALL', [later('SELECT pg_advisory_xact_lock(1); RESET ALL')]],
      ['ran RESET ALL before', [later('RESET ALL; SELECT pg_advisory_xact_lock(1)')]],
      ['is in a read-only transaction', [later('SELECT pg_advisory_lock(1)'), 'SET TRANSACTION READ ONLY']],
      ['is in an unprepared transaction', ['SELECT pg_export_snapshot()', later(`SELECT ${BOTH}`)]],
      ['takes it from C', [later('SELECT from_c(1)')]],
    ])('refuses the lock of a deferred trigger that %s', async (_name, statements) => {
      await expectRefusal(UNEXPECTED, 'BEGIN', 'INSERT INTO work VALUES (1)', ...statements, 'COMMIT');
    });

    it('refuses the lock of a deferred trigger on a temporary table', async () => {
      await send(client, 'CREATE TEMP TABLE own (sql text)', defer('own'));
      await expectRefusal(UNEXPECTED, later('SELECT pg_advisory_lock(1)', 'own'));
    });

    it('refuses the lock of a deferred trigger that is newer than the snapshot', async () => {
      await send(client, 'BEGIN ISOLATION LEVEL REPEATABLE READ', 'SELECT 1');
      await c.on(1, defer('fresh'));
      await expectRefusal(UNEXPECTED, later(`SELECT ${BOTH}`, 'fresh'), 'COMMIT');
    });
  });

  describe('if functions name them', () => {
    const define = (name: string, body: string, returns = 'int'): string =>
      `CREATE FUNCTION ${name}() RETURNS ${returns} LANGUAGE plpgsql AS $f$BEGIN ${body}; RETURN NULL; END$f$`;
    const trigger = (table: string, name: string): string =>
      `CREATE TRIGGER t AFTER INSERT ON ${table} FOR EACH ROW EXECUTE FUNCTION ${name}()`;
    const CAUGHT = `PERFORM pg_advisory_lock(1); BEGIN PERFORM pg_advisory_unlock_all(); RAISE division_by_zero;
      EXCEPTION WHEN others THEN RESET ALL; END`;

    beforeAll(async () => {
      await c.run(
        'CREATE SCHEMA harmless; CREATE TABLE guarded (n int)',
        define('guards', `PERFORM pg_advisory_lock(1); INSERT INTO work VALUES (1); PERFORM pg_advisory_unlock(1)`),
        define('fires', 'PERFORM guards()', 'trigger'),
        define('hides', CAUGHT),
        define('harmless.guards', 'NULL'),
        define('locks', 'PERFORM pg_advisory_lock(6)', 'trigger'),
        define('tries', 'IF pg_try_advisory_lock(5) THEN PERFORM pg_advisory_unlock(5); END IF'),
        trigger('guarded', 'fires'),
        'CREATE VIEW guarding AS SELECT guards()',
        `CREATE FUNCTION stored() RETURNS boolean
         BEGIN ATOMIC SELECT pg_advisory_lock(1); SELECT pg_advisory_unlock(1); END`,
      );
    });

    it.each([
      ['a trigger', 'INSERT INTO guarded VALUES (1)'],
      ['a view', 'TABLE guarding'],
      ['an SQL-standard body', 'SELECT stored()'],
      ['a function that catches errors', 'SELECT hides()'],
      ['a select list', 'SELECT pg_advisory_lock(i), pg_advisory_unlock(i) FROM generate_series(1, 3) i'],
      [
        'a function from dynamic SQL',
        `DO $$BEGIN EXECUTE ${quoted(define('made', `PERFORM ${BOTH}`))}; PERFORM made(); END$$`,
      ],
    ])('refuses a lock that %s releases', async (_name, text) => {
      await expectRefusal(RELEASED, text);
      await expectRefusal(RELEASED, 'BEGIN', { text, name: 'extended' }, 'COMMIT');
    });

    it('runs a function that only shares its name with such a function', async () => {
      expect(await valueOf(client, 'SELECT harmless.guards() IS NULL')).toBe(true);
    });

    it('runs such a function if it does not get the lock, or if the session has it', async () => {
      await send(await c.connect(2), 'SELECT pg_advisory_lock(5)');
      await send(client, 'SELECT tries()', 'SELECT pg_advisory_lock(1)', 'SELECT stored()');
      expect(await locksOf(client)).toBe(1);
    });

    it('has the cluster confirm the lock of a trigger on a temporary table', async () => {
      await send(client, 'CREATE TEMP TABLE own (n int)', trigger('own', 'locks'));
      await send(client, 'BEGIN', 'INSERT INTO own VALUES (1)', 'COMMIT');
      expect(await valueOf(await c.connect(2), 'SELECT pg_try_advisory_lock(6)')).toBe(false);
    });

    it('has the cluster confirm the lock of a function in the language internal', async () => {
      await c.run(`CREATE FUNCTION alias(int, int) RETURNS bool STABLE LANGUAGE internal
        AS 'pg_try_advisory_lock_int4'; CREATE VIEW aliased AS SELECT alias(8, 2)`);
      // While the schema is changing, the proxy expects locks from every statement.
      await waitFor('the schema is analyzed', async () => {
        const error = await c.refusal(1, 'PREPARE p AS SELECT alias(8, 0)');
        return error?.code === '0A000';
      });
      await send(client, 'SELECT alias(8, 1)', 'TABLE aliased', 'BEGIN', 'SELECT alias(8, 3)');
      const others = 'SELECT array_agg(alias(8, i)) FROM generate_series(1, 4) i';
      expect(await valueOf(await c.connect(2), others)).toEqual([false, false, false, true]);
    });

    it('works in code that JIT compiles', async () => {
      await send(client, 'SET jit_above_cost = 0', 'SELECT pg_advisory_lock(i, i) FROM generate_series(7, 7) i');
      expect(await valueOf(await c.connect(2), 'SELECT pg_try_advisory_lock(7, 7)')).toBe(false);
      expect(await valueOf(client, `SELECT concat(pg_advisory_unlock(7, 7), pg_advisory_unlock(7, 7))`)).toBe('tf');
    });
  });
});

it('keeps the privileges of the built-in lock functions, and restores them when the proxy is removed', async () => {
  const server = await startPostgres();
  try {
    const client = await server.connect();
    const read = (): Promise<unknown> =>
      valueOf(client, `SELECT jsonb_agg(p ORDER BY oid) FROM pg_proc p WHERE proname ~ '^pg_(try_)?advisory_'`);
    await client.query('REVOKE EXECUTE ON FUNCTION pg_advisory_lock(bigint) FROM PUBLIC');
    const before = await read();
    await installCatalog(client, { nodeId: 1, stride: 8 });
    expect(await read()).not.toEqual(before);
    await expect(client.query('SET LOCAL ROLE pg_monitor; SELECT pg_advisory_lock(1)')).rejects.toThrow(/denied/);
    await uninstallCatalog(client);
    expect(await read()).toEqual(before);
  } finally {
    await server.stop();
  }
});
