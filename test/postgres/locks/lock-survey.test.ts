import type pg from 'pg';
import { afterAll, beforeAll, beforeEach, describe, expect, it, vi } from 'vitest';
import { createCatalog } from '../../../src/catalog/install.ts';
import { decodeLocks, type Locks } from '../../../src/replication/row-locks/lock-record.ts';
import { LockSurvey } from '../../../src/replication/row-locks/lock-survey.ts';
import { OpenTransactionLocks, type ListedLocks } from '../../../src/replication/row-locks/open-locks.ts';
import { SurveyPool } from '../../../src/replication/row-locks/survey-pool.ts';
import { lsn, parseLsn, type Lsn } from '../../../src/runtime/ids.ts';
import { ServerConnection, type ConnectionOptions } from '../../../src/postgres/connection.ts';
import { installedBin, startPostgres, type TestPostgres } from '../../support/postgres.ts';
import { waitFor } from '../../support/wait-for.ts';
import { WITNESS } from '../security/witness.ts';

const versions: [string, string | undefined][] = [['from npm', undefined]];
if (installedBin !== undefined) versions.push(['installed', installedBin]);

/** Formats each row lock as `NAME MODE KEY|KEY`, and each table lock as `table NAME MODE`. */
function described(locks: Locks): string[] {
  const text = (value: Uint8Array | null) => (value === null ? 'NULL' : Buffer.from(value).toString());
  const rows = locks.rows.flatMap(({ table, mode, rows: keys }) =>
    keys.map((key) => `${table} ${mode} ${key.map(text).join('|')}`),
  );
  return [...locks.tables.map(({ table, mode }) => `table ${table} ${mode}`), ...rows];
}

/** Formats the locks of a buffer of length-prefixed records, as described() does. */
function describedList({ records }: ListedLocks): string[] {
  const locks: string[][] = [];
  for (let rest = Buffer.from(records ?? []); rest.length > 0; rest = rest.subarray(4 + rest.readUInt32BE(0)))
    locks.push(described(decodeLocks(rest.subarray(4, 4 + rest.readUInt32BE(0)))));
  return locks.flat();
}

describe.each(versions)("the scan for a prepared transaction's locks, on PostgreSQL %s", (_name, bin) => {
  let postgres: TestPostgres;
  let client: pg.Client;
  let other: pg.Client;
  let migrator: pg.Client;
  let options: ConnectionOptions;
  let connection: ServerConnection;
  let survey: LockSurvey;
  let surveys: SurveyPool;
  let count = 0;

  beforeAll(async () => {
    // This standby never connects, so a synchronous commit waits until it is cancelled.
    postgres = await startPostgres({ bin, settings: { synchronous_standby_names: 'absent' } });
    client = await postgres.connect({ options: '-c synchronous_commit=local' });
    other = await postgres.connect({ options: '-c synchronous_commit=local' });
    await createCatalog(client);
    migrator = await postgres.connect({ options: '-c synchronous_commit=local' });
    options = {
      host: postgres.host,
      port: postgres.port,
      user: 'postgres',
      database: 'postgres',
      applicationName: 'survey',
    };
    connection = await ServerConnection.connect(options);
    survey = await LockSurvey.open(connection, 'live');
    surveys = new SurveyPool({ ...options, applicationName: 'lists' }, () => 'live');
    // This slot retains the WAL of transactions in progress, as a node's live slot does.
    await client.query("SELECT pg_create_logical_replication_slot('live', 'pgoutput', false, true)");
    await client.query(`
      CREATE TABLE t (a int, b text, v int DEFAULT 0, PRIMARY KEY (a, b));
      CREATE TABLE parent (id int PRIMARY KEY, v int DEFAULT 0);
      CREATE TABLE child (id int PRIMARY KEY, parent int REFERENCES parent);
      CREATE TABLE account (id int PRIMARY KEY, email text UNIQUE);
      INSERT INTO account VALUES (1, 'a'), (2, 'b'), (3, 'c');
      CREATE TABLE heir () INHERITS (account);
      CREATE MATERIALIZED VIEW summary AS SELECT 1;
      CREATE TABLE bare (x int, y text);
      ALTER TABLE bare REPLICA IDENTITY FULL;
      CREATE TABLE part (id int PRIMARY KEY, v int) PARTITION BY RANGE (id);
      CREATE TABLE part_low PARTITION OF part FOR VALUES FROM (0) TO (100);
      CREATE FUNCTION touch(k int) RETURNS void LANGUAGE plpgsql AS $$
        BEGIN PERFORM FROM parent WHERE id = k FOR NO KEY UPDATE; END $$;`);
  });

  afterAll(async () => {
    surveys.end();
    await postgres.stop();
  });

  beforeEach(async () => {
    await client.query(`
      TRUNCATE t, parent, child, bare, part;
      INSERT INTO t SELECT i, 'k' || i FROM generate_series(1, 50) i;
      INSERT INTO parent SELECT i FROM generate_series(1, 50) i;
      INSERT INTO bare VALUES (1, 'a'), (1, 'a'), (2, NULL);
      INSERT INTO part SELECT i, 0 FROM generate_series(1, 50) i`);
  });

  async function position(): Promise<Lsn> {
    const { rows } = await other.query<{ at: string }>('SELECT pg_current_wal_flush_lsn()::text AS at');
    return parseLsn(rows[0].at);
  }

  /** Starts a migration, and returns when it waits for a lock. The migration is rolled back after it has run. */
  async function queue(migration: string): Promise<{ done: Promise<unknown> }> {
    const done = migrator.query(`BEGIN; ${migration}; ROLLBACK`);
    await waitFor(
      'the migration waits',
      async () => (await other.query('SELECT FROM pg_locks WHERE NOT granted')).rowCount === 1,
    );
    return { done };
  }

  /**
   * Runs and prepares the statements, and returns the locks that the survey finds. `between` runs on another connection
   * after the first statement. `migration` waits for the transaction during the survey.
   */
  async function found(
    statements: readonly string[],
    between: readonly string[] = [],
    migration?: string,
  ): Promise<string[]> {
    const gid = `g${++count}`;
    const from = await position();
    await client.query('BEGIN');
    for (const [i, sql] of statements.entries()) {
      await client.query(sql);
      if (i === 0) for (const another of between) await other.query(another);
    }
    await client.query(`PREPARE TRANSACTION '${gid}'`);
    const { rows } = await other.query<{ xid: string }>(
      'SELECT transaction::text AS xid FROM pg_prepared_xacts WHERE gid = $1',
      [gid],
    );
    const question = { xid: Number(rows[0].xid), from, to: await position() };
    const queued = migration === undefined ? undefined : await queue(migration);
    const records = await survey.findLocks(question).finally(async () => {
      await client.query(`ROLLBACK PREPARED '${gid}'`);
      await queued?.done;
    });
    return records.flatMap((record) => described(decodeLocks(record.subarray(4)))).sort();
  }

  it.each([
    'REVOKE ALL ON coded FROM PUBLIC',
    'REVOKE ALL ON coded FROM app; ALTER TABLE coded FORCE ROW LEVEL SECURITY',
  ])("reads the keys of a table with a user's code as its owner, after %s", async (restriction) => {
    // Creating the survey's role table must not wait for the standby.
    await connection.query('SET synchronous_commit = local');
    await client.query(`CREATE ROLE app; GRANT CREATE ON SCHEMA public TO app; SET ROLE app; ${WITNESS};
        CREATE TABLE coded (a int, b bool, c char(3), d text, v int, PRIMARY KEY (a, b, c));
        CREATE TABLE coded_bare (a int, b bool, d text); INSERT INTO coded_bare VALUES (1, NULL, '"x');
        INSERT INTO coded VALUES (1, true, 'x'), (2, false, 'y');
        CREATE INDEX ON coded ((a + witness(1))); CREATE INDEX ON coded_bare ((a + witness(1)));
        GRANT ALL ON coded, coded_bare TO pg_monitor; ALTER TABLE coded ENABLE ROW LEVEL SECURITY;
        CREATE POLICY open ON coded TO pg_monitor USING (true); ${restriction}; RESET ROLE`);
    const locking = `SET LOCAL ROLE pg_monitor; SELECT FROM coded WHERE a = 1 FOR KEY SHARE;
        SELECT FROM coded_bare FOR UPDATE`;
    const keys = await found([locking], ['SET LOCAL ROLE pg_monitor; UPDATE coded SET v = 1']).finally(() =>
      client.query('ROLLBACK; DROP OWNED BY app CASCADE; DROP ROLE app'),
    );
    expect(keys).toEqual(['coded KEY SHARE 1|t|x  ', 'coded_bare UPDATE 1|NULL|"x']);
  });

  it("starts at the slot's position if earlier WAL has been removed", async () => {
    await client.query('BEGIN');
    await client.query('SELECT FROM t WHERE a = 3 FOR SHARE');
    for (let i = 0; i < 3; i++) {
      await other.query("SELECT pg_logical_emit_message(false, 'x', 'x'), pg_switch_wal()");
      await other.query('CHECKPOINT');
      await other.query("SELECT pg_replication_slot_advance('live', pg_current_wal_lsn())");
    }
    await client.query("PREPARE TRANSACTION 'old'");
    const { rows } = await other.query<{ xid: string }>('SELECT transaction::text AS xid FROM pg_prepared_xacts');
    const question = { xid: Number(rows[0].xid), from: lsn(1n), to: await position() };
    const records = await survey.findLocks(question).finally(() => client.query("ROLLBACK PREPARED 'old'"));
    expect(records.flatMap((record) => described(decodeLocks(record.subarray(4))))).toEqual(['t SHARE 3|k3']);
  });

  it.each(['KEY SHARE', 'SHARE', 'NO KEY UPDATE', 'UPDATE'])('finds a row locked FOR %s', async (mode) => {
    expect(await found([`SELECT FROM t WHERE a = 3 FOR ${mode}`])).toEqual([`t ${mode} 3|k3`]);
  });

  it('keeps the stronger of two locks', async () => {
    const statements = ['SELECT FROM t WHERE a = 3 FOR SHARE', 'SELECT FROM t WHERE a = 3 FOR UPDATE'];
    expect(await found(statements)).toEqual(['t UPDATE 3|k3']);
    expect(await found([...statements].reverse())).toEqual(['t UPDATE 3|k3']);
  });

  it('omits rows whose change takes an equally strong lock', async () => {
    expect(await found(['SELECT FROM t WHERE a < 3 FOR NO KEY UPDATE', 'UPDATE t SET v = 1 WHERE a < 3'])).toEqual([]);
    expect(await found(['SELECT FROM t WHERE a = 3 FOR UPDATE', 'DELETE FROM t WHERE a = 3'])).toEqual([]);
  });

  it('keeps a lock that is stronger than the change', async () => {
    const statements = ['SELECT FROM parent WHERE id = 3 FOR UPDATE', 'UPDATE parent SET v = 1 WHERE id = 3'];
    expect(await found(statements)).toEqual(['parent UPDATE 3']);
  });

  it('finds a lock taken after changes to the row, if the row is visible to others', async () => {
    const change = (v: number) => `UPDATE parent SET v = ${v} WHERE id = 3`;
    const lock = (mode: string) => `SELECT FROM parent WHERE id = 3 FOR ${mode}`;
    expect(await found([change(1), lock('UPDATE')])).toEqual(['parent UPDATE 3']);
    expect(await found([change(1), change(2), 'SAVEPOINT s', change(3), lock('UPDATE')])).toEqual(['parent UPDATE 3']);
    expect(await found([change(1), lock('NO KEY UPDATE')])).toEqual([]);
    expect(await found([change(1), lock('UPDATE'), 'DELETE FROM parent WHERE id = 3'])).toEqual([]);
    const backwards = ['SAVEPOINT s', change(1), lock('UPDATE'), 'ROLLBACK TO s'];
    expect(await found([...backwards, 'SELECT FROM parent WHERE id = 4 FOR SHARE'])).toEqual(['parent SHARE 4']);
    const wide = `UPDATE bare SET y = repeat('wide', 400) WHERE x = 2`;
    expect(await found([wide, wide, 'SELECT FROM bare WHERE x = 2 FOR UPDATE'])).toEqual(['bare UPDATE 2|NULL']);
  });

  it('omits locks that were rolled back to a savepoint, and keeps earlier ones', async () => {
    const statements = [
      ...['SELECT FROM t WHERE a = 3 FOR NO KEY UPDATE', 'SAVEPOINT s', 'UPDATE t SET v = 1 WHERE a = 3'],
      ...['SELECT FROM t WHERE a = 4 FOR UPDATE', 'SAVEPOINT s2', 'SELECT FROM t WHERE a = 5 FOR UPDATE'],
      ...['ROLLBACK TO s', 'SAVEPOINT s3', 'SELECT FROM t WHERE a = 6 FOR SHARE', 'RELEASE s3'],
    ];
    expect(await found(statements)).toEqual(['t NO KEY UPDATE 3|k3', 't SHARE 6|k6']);
  });

  it('finds locks of functions, of foreign keys and of partitions', async () => {
    expect(await found(['SELECT touch(7)'])).toEqual(['parent NO KEY UPDATE 7']);
    expect(await found(['INSERT INTO child VALUES (1, 8)'])).toEqual(['parent KEY SHARE 8']);
    expect(await found(['SELECT FROM part WHERE id = 9 FOR UPDATE'])).toEqual(['part_low UPDATE 9']);
  });

  it('names a row without a key by all its values', async () => {
    expect(await found(['SELECT FROM bare WHERE x = 2 FOR UPDATE'])).toEqual(['bare UPDATE 2|NULL']);
  });

  it.each([
    ['ALTER TABLE t ADD w int', 'ACCESS EXCLUSIVE'],
    ['LOCK TABLE t IN EXCLUSIVE MODE', 'EXCLUSIVE'],
  ])('omits the rows of a table that is locked as a whole: %s', async (sql, mode) => {
    const locked = ['SELECT FROM t WHERE a = 3 FOR UPDATE', 'SELECT FROM parent WHERE id = 4 FOR SHARE'];
    expect(await found([...locked, sql])).toEqual(['parent SHARE 4', `table t ${mode}`]);
  });

  it('omits rows that the transaction inserted itself', async () => {
    expect(await found(["INSERT INTO t VALUES (99, 'x')", 'SELECT FROM t WHERE a = 99 FOR UPDATE'])).toEqual([]);
  });

  it('distinguishes its own lock from those of others on the same row', async () => {
    await other.query('BEGIN; SELECT FROM parent WHERE id = 3 FOR NO KEY UPDATE');
    expect(await found(['SELECT FROM parent WHERE id = 3 FOR KEY SHARE'])).toEqual(['parent KEY SHARE 3']);
    await other.query('ROLLBACK; BEGIN; SELECT FROM parent WHERE id = 3 FOR KEY SHARE');
    expect(await found(['SELECT FROM parent WHERE id = 3 FOR NO KEY UPDATE'])).toEqual(['parent NO KEY UPDATE 3']);
    await other.query('ROLLBACK');
  });

  it('finds a row whose non-key columns another transaction has since changed', async () => {
    const others = ['UPDATE t SET v = v + 1 WHERE a = 3', 'UPDATE t SET v = v + 1 WHERE a = 3'];
    expect(await found(['SELECT FROM t WHERE a = 3 FOR KEY SHARE'], others)).toEqual(['t KEY SHARE 3|k3']);
    const moves = [...others, 'VACUUM t'];
    expect(await found(['SELECT FROM t WHERE a = 4 FOR KEY SHARE'], moves)).toEqual(['t KEY SHARE 4|k4']);
  });

  it.each([
    ['before PREPARE', 'COMMIT'],
    ['after PREPARE', 'COMMIT'],
    ['before PREPARE', 'ROLLBACK'],
  ])('finds a row that an older transaction updates %s, after its %s and a VACUUM', async (when, end) => {
    const update = async (): Promise<void> => {
      const sql = 'UPDATE parent SET v = v + 1 WHERE id = 3';
      await migrator.query(sql);
      for (const next of [sql, sql, end, 'VACUUM parent']) await other.query(next);
    };
    await other.query('BEGIN; SELECT pg_current_xact_id()');
    const from = await position();
    await client.query('BEGIN; SELECT FROM parent WHERE id = 3 FOR KEY SHARE');
    const { rows } = await client.query<{ xid: string }>('SELECT pg_current_xact_id()::xid AS xid');
    if (when === 'before PREPARE') await update();
    await client.query(`PREPARE TRANSACTION 'pruned'`);
    const to = await position();
    if (when === 'after PREPARE') await update();
    const records = await survey
      .findLocks({ xid: Number(rows[0].xid), from, to })
      .finally(() => client.query(`ROLLBACK PREPARED 'pruned'`));
    expect(records.flatMap((record) => described(decodeLocks(record.subarray(4))))).toEqual(['parent KEY SHARE 3']);
  });

  it('finds table locks that row statements do not take', async () => {
    expect(await found(['LOCK TABLE t IN SHARE ROW EXCLUSIVE MODE'])).toEqual(['table t SHARE ROW EXCLUSIVE']);
    expect(await found(["INSERT INTO t VALUES (99, 'x')", 'LOCK TABLE ONLY parent'])).toEqual([
      'table parent ACCESS EXCLUSIVE',
    ]);
  });

  it('waits for the locks of a PREPARE that waits for a standby', async () => {
    const from = await position();
    await client.query('BEGIN; LOCK TABLE t IN SHARE ROW EXCLUSIVE MODE; SET LOCAL synchronous_commit = on');
    const { rows } = await client.query<{ pid: number; xid: string }>(
      'SELECT pg_backend_pid() AS pid, pg_current_xact_id()::xid::text AS xid',
    );
    const [{ pid, xid }] = rows;
    const prepared = client.query("PREPARE TRANSACTION 'slow'");
    await waitFor('PREPARE waits', async () => {
      const waits = "SELECT FROM pg_stat_activity WHERE pid = $1 AND wait_event = 'SyncRep'";
      return (await other.query(waits, [pid])).rows.length > 0;
    });
    const asked = vi.spyOn(connection, 'query');
    const found = survey.findLocks({ xid: Number(xid), from, to: await position() });
    await waitFor('it has been asked for often', () => asked.mock.calls.length > 15);
    asked.mockRestore();
    await other.query('SELECT pg_cancel_backend($1)', [pid]);
    await prepared;
    const records = await found.finally(() => client.query("ROLLBACK PREPARED 'slow'"));
    expect(records.flatMap((record) => described(decodeLocks(record.subarray(4))))).toEqual([
      'table t SHARE ROW EXCLUSIVE',
    ]);
  });

  it('reads across many WAL pages and files that other transactions wrote', async () => {
    const others = [
      "CREATE TABLE noise AS SELECT i, repeat('x', 500) AS pad FROM generate_series(1, 20000) i",
      'SELECT pg_switch_wal()',
      'CHECKPOINT',
      'UPDATE noise SET i = i + 1',
      'SELECT pg_switch_wal()',
      'DELETE FROM noise WHERE i < 10000',
      'DROP TABLE noise',
    ];
    const statements = ['SELECT FROM t WHERE a = 3 FOR UPDATE', 'SELECT FROM t WHERE a BETWEEN 10 AND 14 FOR SHARE'];
    const ten = [10, 11, 12, 13, 14].map((a) => `t SHARE ${a}|k${a}`);
    expect(await found(statements, others)).toEqual([...ten, 't UPDATE 3|k3']);
  });

  it('finds thousands of rows', async () => {
    await client.query("INSERT INTO t SELECT i, 'x' FROM generate_series(1000, 5999) i");
    const rows = await found(['SELECT FROM t WHERE a >= 1000 FOR UPDATE']);
    expect(rows).toHaveLength(5000);
    expect(new Set(rows).size).toBe(5000);
  });

  it('does not confuse a row with a rolled-back version that had its place', async () => {
    const from = await position();
    await client.query('BEGIN; SAVEPOINT s');
    const undone = await client.query('UPDATE parent SET v = 1 WHERE id = 3 RETURNING ctid');
    await client.query('ROLLBACK TO s');
    await other.query('VACUUM parent');
    expect((await other.query('INSERT INTO parent VALUES (99) RETURNING ctid')).rows).toEqual(undone.rows);
    await client.query('SELECT FROM parent WHERE id = 99 FOR UPDATE');
    const list = await (await openLocks(from)).list(false).finally(() => client.query('ROLLBACK'));
    expect(describedList(list)).toEqual(['table parent ROW SHARE', 'parent UPDATE 99']);
  });

  describe('while a migration waits for it', () => {
    it.each([
      'ALTER TABLE t ADD w int',
      'ALTER TABLE t ALTER a TYPE bigint',
      'DROP TABLE t',
      'TRUNCATE t',
      'REINDEX INDEX t_pkey',
    ])('finds the rows: %s', async (migration) => {
      const statements = ['SELECT FROM t WHERE a = 3 FOR KEY SHARE', 'SELECT FROM t WHERE a = 4 FOR UPDATE'];
      expect(await found(statements, ['UPDATE t SET v = 1 WHERE a = 3'], migration)).toEqual([
        't KEY SHARE 3|k3',
        't UPDATE 4|k4',
      ]);
      const sameFile = "SELECT relname FROM pg_class WHERE relfilenode = pg_relation_filenode('t')";
      expect((await other.query(sameFile)).rows).toEqual([{ relname: 't' }]);
      expect((await other.query('TABLE t')).rowCount).toBe(50);
    });

    it('finds the rows of a partition', async () => {
      const locks = await found(['SELECT FROM part WHERE id = 9 FOR UPDATE'], [], 'TRUNCATE part_low');
      expect(locks).toEqual(['part_low UPDATE 9']);
    });

    it("reads dropped, added and toasted columns correctly, and runs no user's code", async () => {
      await client.query(`CREATE ROLE app; GRANT CREATE ON SCHEMA public TO app; SET ROLE app; ${WITNESS};
        CREATE DOMAIN checked AS int CHECK (witness(VALUE) IS NOT NULL);
        CREATE TABLE odd (gone bigint, a checked NOT NULL CHECK (a > 0), twice int GENERATED ALWAYS AS (a * 2) STORED,
          long text, nothing bool);
        ALTER TABLE odd ALTER long SET STORAGE EXTERNAL; CREATE INDEX ON odd ((a + witness(1)));
        INSERT INTO odd (gone, a, long) VALUES (7, 1, repeat('é', 9000));
        ALTER TABLE odd DROP gone, ADD "P q" text[] DEFAULT '{x}', ENABLE ROW LEVEL SECURITY; RESET ROLE`);
      const locks = await found(['SET LOCAL ROLE app; SELECT FROM odd FOR SHARE'], [], 'LOCK odd').finally(() =>
        client.query('DROP OWNED BY app CASCADE; DROP ROLE app'),
      );
      expect(locks).toEqual([`odd SHARE 1|${'é'.repeat(9000)}|NULL|{x}`]);
    });

    it('fails if it cannot keep the migration from replacing the file', async () => {
      const locks = found(['SELECT FROM t WHERE a = 3 FOR UPDATE'], [], 'GRANT SELECT ON t TO PUBLIC; TRUNCATE t');
      await expect(locks).rejects.toMatchObject({ sqlstate: '55P03' });
    });

    it('reads no table that the transaction has not locked', async () => {
      const read = "SELECT multimaster.open_locked_rows_by_alias('t', '{a}', '{}', pg_current_xact_id()::xid)";
      await expect(other.query(read)).rejects.toMatchObject({ code: '55P03' });
    });
  });

  it('finds rows of a table whose index the transaction has rebuilt', async () => {
    const locks = await found(['SELECT FROM t WHERE a = 3 FOR UPDATE', 'REINDEX INDEX t_pkey']);
    expect(locks).toEqual(['t UPDATE 3|k3', 'table t SHARE']);
  });

  async function openLocks(from: Lsn): Promise<OpenTransactionLocks> {
    const { rows } = await client.query<{ pid: number }>('SELECT pg_backend_pid() AS pid');
    return new OpenTransactionLocks(() => surveys, rows[0].pid, from);
  }

  describe('while it is still open', () => {
    const TABLE = 'table parent ROW EXCLUSIVE';
    let open: OpenTransactionLocks;

    beforeEach(async () => {
      open = await openLocks(await position());
      await client.query('BEGIN');
      return () => client.query('ROLLBACK');
    });

    async function afterUpdate(condition: string): Promise<string[]> {
      await client.query(`UPDATE parent SET v = v + 1 WHERE ${condition}`);
      return describedList(await open.list(false));
    }

    const rowsListed = async (): Promise<string[]> =>
      describedList(await open.list(true)).filter((lock) => !lock.startsWith('table '));

    it('lists the new rows of a large batch, and all rows now and then', async () => {
      await other.query('INSERT INTO parent SELECT generate_series(51, 3550)');
      expect(await afterUpdate('id > 50')).toHaveLength(3501);
      expect(await afterUpdate('id = 1')).toEqual([TABLE, 'parent NO KEY UPDATE 1']);
      expect((await open.list(false)).records).toBeUndefined();
      expect(await afterUpdate('id = 2')).toEqual([TABLE, 'parent NO KEY UPDATE 2']);
      expect(await afterUpdate('id = 3')).toHaveLength(3504);
      await client.query('DELETE FROM parent WHERE id = 1');
      const lists = await Promise.all([open.list(false), open.list(false)]);
      expect(describedList(lists[0]).filter((lock) => lock.startsWith('parent'))).toEqual(['parent UPDATE 1']);
      expect(lists[1].records).toBeUndefined();
      expect(await rowsListed()).toHaveLength(3503);
    });

    it('lists the table instead of more than 50,000 rows, and reads the rest only for another table', async () => {
      await other.query('INSERT INTO parent SELECT generate_series(51, 70000)');
      const lockAll = 'SELECT count(*) FROM (SELECT FROM parent FOR UPDATE) l';
      await client.query(
        `SELECT FROM parent WHERE id = 1 FOR SHARE; SAVEPOINT s; ${lockAll}; ROLLBACK TO s; RELEASE s`,
      );
      expect(describedList(await open.list(false))).toEqual(['table parent ROW SHARE', 'parent SHARE 1']);
      await client.query(lockAll);
      const read = vi.spyOn(LockSurvey.prototype, 'read');
      expect(describedList(await open.list(false))).toEqual(['table parent ROW SHARE', 'table parent EXCLUSIVE']);
      expect(read).toHaveLastResolvedWith(false);
      read.mockRestore();
      expect(await open.list(false)).toEqual({ records: undefined, written: [], whole: ['parent'] });
      await client.query('SELECT FROM t WHERE a = 3 FOR SHARE');
      expect(describedList(await open.list(false))).toContain('t SHARE 3|k3');
    });

    it('does not turn many shared row locks into a table lock', async () => {
      await other.query('INSERT INTO parent SELECT generate_series(51, 52000)');
      await client.query(`SELECT FROM parent WHERE id = 1 FOR SHARE; SAVEPOINT s;
        SELECT count(*) FROM (SELECT FROM parent FOR KEY SHARE) l; UPDATE parent SET v = 1 WHERE id = 2`);
      const list = await open.list(false);
      expect(describedList(list)).toEqual([TABLE, 'table parent ROW SHARE', 'parent NO KEY UPDATE 2']);
      expect(list.whole).toEqual(['parent']);
      await client.query('ROLLBACK TO s');
      expect(describedList(await open.list(false))).toEqual(['table parent ROW SHARE', 'parent SHARE 1']);
    });

    it('lists FOR UPDATE for a deleted row and a changed unique column', async () => {
      await client.query(`UPDATE account SET email = 'x' WHERE id = 1; DELETE FROM account WHERE id = 2;
        UPDATE account SET email = email WHERE id = 3`);
      expect(await rowsListed()).toEqual(['account UPDATE 1', 'account UPDATE 2', 'account NO KEY UPDATE 3']);
    });

    it('omits the rows of a released savepoint inside one that was rolled back', async () => {
      await client.query(`SELECT FROM parent WHERE id = 1 FOR SHARE; SAVEPOINT a; SAVEPOINT b;
        SELECT FROM parent WHERE id = 2 FOR UPDATE; RELEASE b; ROLLBACK TO a`);
      expect(await rowsListed()).toEqual(['parent SHARE 1']);
    });

    it.each([
      ['INSERT INTO child VALUES (1, 1)', ['child']],
      ['UPDATE part_low SET v = 1 WHERE id = 1', ['part']],
      ['INSERT INTO bare VALUES (1), (2); INSERT INTO parent VALUES (99), (98)', ['parent', 'bare']],
      ['SAVEPOINT s; INSERT INTO bare VALUES (1), (2); ROLLBACK TO s; INSERT INTO bare VALUES (3)', ['bare']],
      ['INSERT INTO heir VALUES (9)', ['account']],
      ["COPY bare (y) FROM 'PG_VERSION'", ['bare']],
      ['INSERT INTO parent VALUES (99) ON CONFLICT DO NOTHING', ['parent']],
      ['INSERT INTO parent VALUES (1) ON CONFLICT (id) DO UPDATE SET v = 1', ['parent']],
      ['TRUNCATE bare; INSERT INTO bare VALUES (1)', ['bare']],
      ['INSERT INTO parent VALUES (1) ON CONFLICT DO NOTHING; SELECT FROM t FOR UPDATE', []],
      ['DELETE FROM bare; SAVEPOINT s; INSERT INTO bare VALUES (1); ROLLBACK TO s', []],
    ])('names the written tables in every list: %s', async (sql, written) => {
      await client.query(sql);
      expect(await open.list(false)).toMatchObject({ written, whole: [] });
      const removedFrom = sql.startsWith('DELETE') ? ['bare'] : undefined;
      expect(await open.list(false)).toEqual({ records: undefined, written, removedFrom, whole: [] });
    });

    it('names a materialized view that it has refreshed', async () => {
      await client.query('TABLE summary');
      expect((await open.list(false)).whole).toEqual([]);
      await client.query('REFRESH MATERIALIZED VIEW summary');
      expect((await open.list(false)).whole).toEqual(['summary']);
    });

    it('fails if the database is not connected', async () => {
      await expect(new OpenTransactionLocks(() => undefined, 1, lsn(0n)).list(true)).rejects.toThrow('not connected');
    });

    it('shares three connections among lists, and closes them when they are idle', async () => {
      const all: OpenTransactionLocks[] = [];
      while (all.length < 20) all.push(await openLocks(await position()));
      await client.query('UPDATE parent SET v = 1 WHERE id = 1');
      const encode = vi.spyOn(LockSurvey.prototype, 'encode');
      for (const list of await Promise.all(all.map((one) => one.list(true))))
        expect(describedList(list)).toEqual([TABLE, 'parent NO KEY UPDATE 1']);
      expect(new Set(encode.mock.contexts).size).toBe(3);
      encode.mockRestore();
      const connected = "SELECT FROM pg_stat_activity WHERE application_name = 'lists'";
      await waitFor('they are closed', async () => (await other.query(connected)).rowCount === 0);
    });

    it('lists the rows while a migration waits', async () => {
      await afterUpdate('id = 1');
      const { done } = await queue('ALTER TABLE parent ADD w int');
      expect(await afterUpdate('id = 2')).toEqual([TABLE, 'parent NO KEY UPDATE 1', 'parent NO KEY UPDATE 2']);
      await client.query('ROLLBACK');
      await done;
    });
  });

  it('reports missing WAL', async () => {
    const far = lsn((await position()) + (1n << 40n));
    const question = { xid: 5, from: far, to: lsn(far + 8192n), tables: false };
    await expect(survey.findLocks(question)).rejects.toThrow('could not open file "pg_wal/');
  });
});
