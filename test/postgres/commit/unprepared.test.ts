import { connect } from 'node:net';
import type pg from 'pg';
import { afterEach, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { BOTH_VERSIONS } from '../../support/postgres.ts';
import { useCluster } from '../../support/fixture.ts';
import { waitFor } from '../../support/wait-for.ts';
import { NO_LEASE } from '../../support/running-cluster.ts';

const SCHEMA = `
CREATE TABLE t (id int PRIMARY KEY, v text, parent int REFERENCES t DEFERRABLE INITIALLY DEFERRED);
CREATE FUNCTION staged(low int, high int) RETURNS void LANGUAGE plpgsql AS $$ BEGIN
  CREATE TEMP TABLE stage ON COMMIT DROP AS SELECT generate_series(low, high) AS id;
  INSERT INTO t SELECT id FROM stage;
END $$;
CREATE PROCEDURE one(id int) LANGUAGE plpgsql AS $$
#variable_conflict use_variable
<<outermost>> BEGIN
  INSERT INTO t VALUES (one.id);
  IF id % 3 = 0 THEN ROLLBACK; ELSE COMMIT; END IF;
END outermost; -- the end $$;
CREATE PROCEDURE many(high int, INOUT done int DEFAULT 0) LANGUAGE plpgsql AS $$
DECLARE n int;
BEGIN
  FOR n IN SELECT generate_series(1, high) LOOP CALL public.one(n); done := done + 1; END LOOP;
  INSERT INTO t VALUES (100);
END $$;
CREATE ROLE ordinary; GRANT ALL ON t TO ordinary`;

describe.each(BOTH_VERSIONS)('transactions that PostgreSQL cannot prepare, on $name', ({ postgresBin }) => {
  const cluster = useCluster({ asSuperuser: true, postgresBin, nodes: 2 });
  let client: pg.Client;

  beforeAll(async () => {
    await cluster.run(SCHEMA);
  });
  beforeEach(async () => {
    await cluster.run('DELETE FROM t');
    client = await cluster.connect(1);
  });
  afterEach(() => client.end());

  /** Runs the statements, and returns the first column of the last result. */
  async function run(...statements: readonly string[]): Promise<unknown[]> {
    let rows: unknown[][] = [];
    for (const text of statements) ({ rows } = await client.query<unknown[]>({ text, rowMode: 'array' }));
    return rows.map(([value]) => value);
  }
  const ids = async (): Promise<number[]> => (await cluster.rows('SELECT id FROM t ORDER BY id')).map(Number);
  const fails = (sql: string, code: string): Promise<void> => expect(run(sql)).rejects.toMatchObject({ code });

  describe('temporary tables that functions create', () => {
    it('fill permanent ones on all nodes, for any role', async () => {
      await run('SET ROLE ordinary', 'SELECT staged(1, 2)');
      await client.query('SELECT staged($1, $2)', [3, 4]);
      await run('BEGIN ISOLATION LEVEL REPEATABLE READ', 'SAVEPOINT s', 'SELECT staged(5, 5)', 'COMMIT');
      expect(await ids()).toEqual([1, 2, 3, 4, 5]);
      await fails('TABLE stage', '42P01');
    });

    it('are rolled back with a deferred constraint that fails', async () => {
      await run('BEGIN', 'SELECT staged(1, 2)', 'UPDATE t SET parent = 9');
      await fails('COMMIT', '23503');
      expect(await ids()).toEqual([]);
    });

    it('are committed though the last change was part of a row that failed', async () => {
      const large = `(SELECT string_agg(md5(i::text), '') FROM generate_series(1, 500) i)`;
      await run('BEGIN', 'SELECT staged(1, 1)', 'SAVEPOINT s');
      await fails(`INSERT INTO t VALUES (1, ${large})`, '23505');
      await run('ROLLBACK TO s', 'COMMIT');
      expect(await ids()).toEqual([1]);
    });

    it('are not cut short by a message that a client forges', async () => {
      await run('BEGIN', 'INSERT INTO t VALUES (1)', `SELECT multimaster.hold('x pgmm:dev:1;')`);
      await run('INSERT INTO t VALUES (2)', 'COMMIT');
      expect(await ids()).toEqual([1, 2]);
    });
  });

  it.each(['pg_export_snapshot()', 'pg_advisory_lock(1), pg_advisory_xact_lock(1)'])(
    'a transaction writes beside %s',
    async (calls) => {
      await run('BEGIN', `SELECT ${calls}`, 'INSERT INTO t VALUES (1)', 'COMMIT');
      expect(await ids()).toEqual([1]);
    },
  );

  it('a function refreshes a materialized view concurrently', async () => {
    await cluster.run(
      'CREATE MATERIALIZED VIEW m AS SELECT id FROM t; CREATE UNIQUE INDEX ON m (id); INSERT INTO t VALUES (1)',
    );
    await run('DO $$ BEGIN REFRESH MATERIALIZED VIEW CONCURRENTLY m; END $$');
    expect(await cluster.rows('TABLE m')).toEqual([['1']]);
  });

  it('foreign tables are imported on all nodes, and read by a transaction that writes', async () => {
    await run(
      'CREATE EXTENSION postgres_fdw; CREATE SCHEMA far; CREATE SCHEMA near',
      `CREATE TABLE far."a b" (id int NOT NULL, v varchar(5) COLLATE "C"); INSERT INTO far."a b" VALUES (1, 'x')`,
      `CREATE SERVER s FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '127.0.0.1', port '${cluster.cluster.node(2).postgresPort}')`,
      `CREATE USER MAPPING FOR postgres SERVER s OPTIONS (user 'postgres')`,
      'IMPORT FOREIGN SCHEMA far FROM SERVER s INTO near',
    );
    await cluster.on(2, 'INSERT INTO t SELECT * FROM near."a b"');
    expect(await ids()).toEqual([1]);
    await fails('INSERT INTO t VALUES (2); INSERT INTO near."a b" VALUES (2)', '0A000');
    expect(await cluster.rows('TABLE near."a b"')).toEqual([['1', 'x']]);
  });

  it('temporary tables are rewritten, attached as partitions and used by functions on one node only', async () => {
    await run('CREATE TEMP TABLE mine AS SELECT 1 AS id', 'ALTER TABLE mine ADD r float DEFAULT random()');
    await run(
      `CREATE FUNCTION rows_of() RETURNS SETOF mine LANGUAGE sql AS 'TABLE mine'`,
      'ALTER FUNCTION rows_of STABLE',
    );
    await run('INSERT INTO t SELECT id FROM rows_of()', 'DROP FUNCTION rows_of()');
    await run('CREATE TEMP TABLE parted (id int) PARTITION BY LIST (id)', 'CREATE TEMP TABLE part AS SELECT 2 AS id');
    await run('ALTER TABLE parted ATTACH PARTITION part DEFAULT', 'INSERT INTO t TABLE parted');
    expect(await ids()).toEqual([1, 2]);
  });

  describe('procedures that commit', () => {
    it('commit and roll back each transaction on all nodes, nested, in both protocols', async () => {
      expect(await run('SET ROLE ordinary', 'CALL many(4)')).toEqual([4]);
      expect(await ids()).toEqual([1, 2, 4, 100]);
      for (const high of [1, 2]) {
        await run('DELETE FROM t');
        const called = await client.query({ name: 'many', text: 'CALL many($1, $2)', values: [high, 10] });
        expect(called).toMatchObject({ command: 'CALL', rows: [{ done: 10 + high }] });
      }
      expect(await ids()).toEqual([1, 2, 100]);
      const left =
        'SELECT name FROM pg_cursors UNION SELECT proname FROM pg_proc WHERE pronamespace = pg_my_temp_schema()';
      expect(await run(left)).toEqual([]);
      // The setting's name is concatenated, so that the proxy does not recognize it and the server's real value is
      // returned.
      expect(await run(`SELECT current_setting('default_transaction' || '_read_only')`)).toEqual(['on']);
    });

    it('keep what was committed before an error, which names their own lines', async () => {
      await run('INSERT INTO t VALUES (4)');
      await expect(run('CALL many(5)')).rejects.toMatchObject({
        code: '23505',
        where: expect.stringMatching(
          /function one\(integer\) line 4 .*function many\(integer,integer\) line 4 /s,
        ) as string,
      });
      await fails(
        `DO $$ BEGIN INSERT INTO t VALUES (7); COMMIT; INSERT INTO t VALUES (8, '', 9); COMMIT; END $$`,
        '23503',
      );
      expect(await ids()).toEqual([1, 2, 4, 7]);
    });

    it('have FOUND, their isolation level, sequences and schema statements as on one server', async () => {
      await run(`DO $$ BEGIN
        CREATE TABLE moved (n serial, id int, level text DEFAULT current_setting('transaction_isolation'));
        INSERT INTO t SELECT generate_series(1, 3);
        COMMIT;
        SET TRANSACTION ISOLATION LEVEL REPEATABLE READ;
        LOOP
          WITH gone AS (DELETE FROM t WHERE id = (SELECT min(id) FROM t) RETURNING id) INSERT INTO moved (id) TABLE gone;
          COMMIT AND CHAIN;
          EXIT WHEN NOT FOUND;
        END LOOP;
      END $$`);
      expect(await cluster.rows('TABLE moved ORDER BY n')).toEqual(
        ['1', '2', '3'].map((n) => [n, n, 'repeatable read']),
      );
    });

    it('are refused where PostgreSQL refuses them, and where no gate could stop them', async () => {
      await run(
        'CREATE PROCEDURE forbidden() LANGUAGE plpgsql AS $$ BEGIN INSERT INTO t VALUES (1); COMMIT; END $$',
        'REVOKE ALL ON PROCEDURE forbidden FROM PUBLIC',
        'BEGIN',
      );
      await fails('CALL one(1)', '2D000');
      await run('ROLLBACK');
      await fails('SELECT 1; CALL one(1)', '2D000');
      await fails(`DO $$ BEGIN COMMIT; 'no end $$`, '42601');
      await fails(`DO $$ BEGIN INSERT INTO t VALUES (1); EXECUTE 'CLOSE ALL'; COMMIT; END $$`, '2D000');
      const late = `CREATE PROCEDURE late() LANGUAGE plpgsql AS 'BEGIN COMMIT; INSERT INTO t VALUES (1); END'`;
      await fails(`DO $$ BEGIN ${late}; COMMIT; CALL late(); END $$`, '2D000');
      await fails(
        `DO $$ BEGIN COMMIT; SET TRANSACTION ISOLATION LEVEL SERIALIZABLE; INSERT INTO t VALUES (1); END $$`,
        '0A000',
      );
      await run('SET ROLE ordinary');
      await fails('CALL forbidden()', '42501');
      await run('SET default_transaction_read_only = on');
      await fails('CALL one(1)', '25006');
      expect(await ids()).toEqual([]);
    });

    it('lose a conflict with 40001, and are not run again', async () => {
      await run(NO_LEASE);
      const lost = fails(
        `DO $$ BEGIN INSERT INTO t VALUES (1); COMMIT; UPDATE t SET v = 'lost'; PERFORM pg_sleep(600); END $$`,
        '40001',
      );
      const sleeps = `SELECT FROM pg_stat_activity a JOIN t ON t.xmax = a.backend_xid WHERE wait_event = 'PgSleep'`;
      await waitFor('the row is locked', async () => (await cluster.on(1, sleeps)).rowCount === 1);
      await cluster.on(2, `UPDATE t SET v = 'won'`);
      await lost;
      expect(await cluster.rows('SELECT v FROM t')).toEqual([['won']]);
      await run('RESET multimaster.write_lease');
      await run('CALL one(2)');
    });

    it('end when their client cancels them', async () => {
      const canceled = fails(
        'DO $$ BEGIN FOR i IN 1..1000000 LOOP INSERT INTO t VALUES (i); COMMIT; END LOOP; END $$',
        '57014',
      );
      await waitFor('some are committed', async () => (await cluster.on(2, 'TABLE t')).rows.length > 5);
      const { processID, secretKey } = client as unknown as { processID: number; secretKey: number };
      const request = Buffer.alloc(16);
      [16, 80877102, processID, secretKey].forEach((word, i) => request.writeInt32BE(word, 4 * i));
      connect(client.port, client.host).end(request).resume();
      await canceled;
      const committed = await ids();
      expect(committed.at(-1)).toBe(committed.length);
    });
  });

  describe('cursors WITH HOLD', () => {
    it('outlive a transaction that writes, with their rows, columns and positions', async () => {
      await run('SET ROLE ordinary', 'BEGIN', 'INSERT INTO t SELECT generate_series(1, 4)');
      await run(
        `DECLARE "Für" SCROLL CURSOR WITH HOLD FOR SELECT id, id::numeric(5, 2) FROM t ORDER BY 1`,
        'MOVE 2 "Für"',
      );
      await run('DECLARE ended SCROLL CURSOR WITH HOLD FOR SELECT id FROM t ORDER BY 1', 'MOVE ALL ended');
      await client.query('DECLARE ahead NO SCROLL CURSOR WITH HOLD FOR SELECT id FROM t WHERE id > $1 ORDER BY 1', [1]);
      await run('MOVE ahead', 'DELETE FROM t WHERE id = 3', 'COMMIT');
      expect(await client.query({ text: 'FETCH "Für"', rowMode: 'array' })).toMatchObject({
        rows: [[3, '3.00']],
        fields: [
          { name: 'id', dataTypeID: 23 },
          { name: 'id', dataTypeID: 1700 },
        ],
      });
      expect(await run('FETCH BACKWARD ALL "Für"')).toEqual([2, 1]);
      expect(await run('FETCH PRIOR ended')).toEqual([4]);
      expect(await run('FETCH ALL ahead')).toEqual([3, 4]);
      expect(await run('SELECT relname FROM pg_class WHERE relnamespace = pg_my_temp_schema()')).toEqual([]);
      expect(await ids()).toEqual([1, 2, 4]);
    });

    it('let COMMIT fail with their error, and work with savepoints', async () => {
      await run('BEGIN', 'INSERT INTO t VALUES (0)', 'DECLARE c CURSOR WITH HOLD FOR SELECT 1 / id FROM t');
      await fails('COMMIT', '22012');
      await fails('FETCH c', '34000');
      expect(await ids()).toEqual([]);
      expect(await run('BEGIN', 'SAVEPOINT s', 'DECLARE c CURSOR WITH HOLD FOR SELECT 7', 'COMMIT', 'FETCH c')).toEqual(
        [7],
      );
    });
  });

  it('ROLLBACK TO undoes schema statements that were decoded while their transaction ran', async () => {
    const sent = `SELECT bool_and(sent_lsn >= $1) AS all FROM pg_stat_replication`;
    await run(
      'CREATE TABLE precious (a int)',
      'BEGIN',
      'CREATE TABLE before (a int)',
      'SAVEPOINT s',
      'DROP TABLE precious',
    );
    const [written] = await run('INSERT INTO t SELECT generate_series(1, 20000)', 'SELECT pg_current_wal_insert_lsn()');
    await cluster.on(1, 'INSERT INTO t VALUES (0)');
    await waitFor(
      'all is decoded',
      async () => (await cluster.client(1).query<{ all: boolean }>(sent, [written])).rows[0].all,
    );
    await run('ROLLBACK TO s', 'INSERT INTO before VALUES (1)', 'COMMIT');
    expect(await cluster.rows('TABLE precious UNION TABLE before')).toEqual([['1']]);
    expect(await ids()).toEqual([0]);
    await cluster.expectSame();
  });
});
