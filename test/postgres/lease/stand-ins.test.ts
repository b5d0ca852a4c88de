import { pino } from 'pino';
import { afterAll, beforeAll, beforeEach, describe, expect, it, vi } from 'vitest';
import { ApplyPool } from '../../../src/replication/apply/apply-pool.ts';
import type { ApplyResult } from '../../../src/replication/apply/apply-session.ts';
import { roomForStandIns } from '../../../src/replication/apply/locks/stand-in-sessions.ts';
import { StandIns } from '../../../src/replication/apply/locks/stand-ins.ts';
import { encodeLocks } from '../../../src/replication/row-locks/lock-record.ts';
import type { Gid } from '../../../src/runtime/ids.ts';
import { loadParser } from '../../../src/sql/text/parser.ts';
import { waitFor } from '../../support/wait-for.ts';
import { ReplicationPair } from '../replication/replication-pair.ts';

const SESSIONS = "FROM pg_stat_activity WHERE application_name = 'pool'";
const HOLDING = `${SESSIONS} AND backend_xid IS NOT NULL`;

describe('stand-ins', () => {
  const log = pino({ level: 'silent' });
  const warn = vi.spyOn(log, 'warn');
  let pair: ReplicationPair;
  let pool: ApplyPool;
  let standIns: StandIns;
  let onApplied: (result: ApplyResult) => void;
  let losses: Error[];

  const numbers = async (sql: string): Promise<number[]> =>
    (await pair.b.query<[number]>({ text: sql, rowMode: 'array' })).rows.flat();
  const pids = (from: string): Promise<number[]> => numbers(`SELECT pid ${from} ORDER BY pid`);
  const untilCount = (from: string, count: number): Promise<unknown> =>
    waitFor(`${count} rows ${from}`, async () => (await pids(from)).length === count);
  const locked = (): Promise<number[]> =>
    numbers('SELECT id FROM job WHERE id NOT IN (SELECT id FROM job FOR UPDATE SKIP LOCKED) ORDER BY id');

  function hold(gid: Gid, id: number, isComplete: boolean, table = 'job'): Promise<boolean> {
    const rows = { schema: 'public', table, columns: ['id'], byKey: true, rows: [[Buffer.from(String(id))]] };
    return standIns.hold(gid, '', encodeLocks({ tables: [], rows: [{ ...rows, mode: 'UPDATE' }] }), isComplete);
  }

  async function replay(gid: Gid): Promise<ApplyResult> {
    const source = await pair.decoded(gid);
    return await new Promise((resolve) => {
      onApplied = resolve;
      pool.apply(gid, source);
    });
  }

  beforeAll(async () => {
    await loadParser();
    pair = await ReplicationPair.start({ targetSettings: { max_connections: '53' } });
    await pair.both(`CREATE TABLE job (id int PRIMARY KEY, n int); INSERT INTO job SELECT generate_series(1, 60), 0;
      CREATE ROLE app; GRANT CREATE ON SCHEMA public TO app; SET ROLE app; CREATE DOMAIN num AS int CHECK (VALUE >= 0);
      CREATE TABLE owned (id int PRIMARY KEY, n num); INSERT INTO owned VALUES (1, 0), (2, 0); RESET ROLE`);
  });
  afterAll(() => pair.stop());

  beforeEach(async () => {
    warn.mockClear();
    const lost: Error[] = (losses = []);
    standIns = new StandIns(() => Promise.resolve(pool.standInSessions), log);
    pool = await ApplyPool.connect({
      ...pair.sessionOptions,
      connection: { ...pair.connection(pair.target), applicationName: 'pool' },
      sessions: 1,
      originPrefix: 'pgmm_pool_',
      standIns,
      roomForStandIns: () => roomForStandIns(pair.control),
      cancelBackend: () => Promise.resolve(),
      applied: (_gid, result) => onApplied(result),
      onGrowthFailed: (error) => lost.push(error),
      closed: (error) => lost.push(error),
    });
    return async () => {
      pool.end();
      await untilCount(SESSIONS, 0);
    };
  });

  it('keep their locks when they cannot add one, and report failure until a complete list', async () => {
    const gid = pair.nextGid();
    expect([await hold(gid, 1, true), await hold(gid, 2, false)]).toEqual([true, true]);
    await pair.b.query("BEGIN; UPDATE job SET n = n WHERE id = 3; PREPARE TRANSACTION 'rival'");
    expect(await hold(gid, 3, false)).toBe(false);
    await pair.b.query("COMMIT PREPARED 'rival'");
    expect(await hold(gid, 4, false)).toBe(false);
    expect(await locked()).toEqual([1, 2, 4]);
    expect(await hold(gid, 3, true)).toBe(true);
  });

  it('report failure after the loss of their connection, but take the locks', async () => {
    const gid = pair.nextGid();
    await hold(gid, 1, true);
    await pair.b.query(`SELECT pg_terminate_backend(pid) ${HOLDING}`);
    await untilCount(SESSIONS, 1);
    expect([await hold(gid, 2, false), await hold(gid, 2, false)]).toEqual([false, false]);
    expect(await locked()).toEqual([2]);
    expect(await hold(gid, 1, true)).toBe(true);
    expect(losses).toEqual([]);
  });

  it('lose their priority when they are dropped, and leave their session to the next', async () => {
    const gid = pair.nextGid();
    await hold(gid, 1, true);
    const [pid] = await pids(HOLDING);
    expect(standIns.victim(pid)?.precedence).toBe(gid);
    const keep = vi.spyOn(pool.standInSessions, 'keep');
    standIns.drop(gid);
    expect(standIns.victim(pid)).toBeUndefined();
    await waitFor('the session is spare', () => keep.mock.calls.length > 0);
    expect(await hold(pair.nextGid(), 2, true)).toBe(true);
    expect([await pids(HOLDING), await locked()]).toEqual([[pid], [2]]);
  });

  it('keep all sessions of a burst, and then use only some of them', async () => {
    const sessions = pool.standInSessions;
    const burst = await Promise.all(Array.from({ length: 12 }, () => sessions.take()));
    for (const session of burst) sessions.keep(session);
    const used = new Set<number>();
    for (let round = 0; round < 24; round++) {
      const session = await sessions.take();
      used.add(session.pid);
      sessions.keep(session);
    }
    expect([burst.filter(({ isClosed }) => isClosed).length, used.size]).toEqual([0, 8]);
  });

  it.each(['job', 'owned'])("become the replay's transaction, across schema changes of %s", async (table) => {
    const seen = new Set<number>();
    for (let round = 0; round < 4; round++) {
      if (round === 2) {
        await pair.both(`ALTER TABLE ${table} ALTER id TYPE float8`);
        pool.schemaChanged();
      }
      const gid = await pair.prepare([`UPDATE ${table} SET n = n + 1 WHERE id <= 2`]);
      expect([await hold(gid, 1, true, table), await hold(gid, 2, false, table)]).toEqual([true, true]);
      for (const pid of await pids(HOLDING)) seen.add(pid);
      const xids = await numbers(`SELECT backend_xid ${HOLDING}`);
      expect(await replay(gid)).toEqual({ type: 'prepared', rows: 2 });
      expect(await numbers('SELECT transaction FROM pg_prepared_xacts')).toEqual(xids);
      await pair.commit(gid);
    }
    expect(seen.size).toBe(2);
    expect(await numbers(`SELECT n FROM ${table} WHERE id <= 2`)).toEqual([4, 4]);
    await untilCount(SESSIONS, 1);
    expect(losses).toEqual([]);
  });

  it('that have failed leave the replay a transaction of its own', async () => {
    const gid = await pair.prepare(['UPDATE job SET n = 7 WHERE id = 9']);
    expect(await hold(gid, 9, true, 'missing')).toBe(false);
    expect(await replay(gid)).toEqual({ type: 'prepared', rows: 1 });
    await pair.rollback(gid);
    expect(await numbers('SELECT n FROM job WHERE id = 9')).toEqual([0]);
  });

  describe("get nothing that an owner's code has left in a session", () => {
    /** Creates a table whose key runs the statements on the target. */
    async function create(table: string, statements: string): Promise<void> {
      await pair.both(`SET ROLE app; CREATE FUNCTION ${table}(id int) RETURNS bool LANGUAGE plpgsql AS $$ BEGIN
          IF current_setting('session_replication_role') = 'replica' THEN ${statements}; END IF; RETURN true; END $$;
        CREATE DOMAIN ${table}_id AS int CHECK (${table}(VALUE)); CREATE TABLE ${table} (id ${table}_id PRIMARY KEY);
        RESET ROLE`);
    }
    async function insert(table: string, id: number): Promise<string> {
      const gid = await pair.prepare([`INSERT INTO ${table} VALUES (${id})`]);
      const result = await replay(gid);
      await pair.rollback(gid);
      return result.type === 'prepared' ? result.type : result.error.sqlstate;
    }
    const advisoryLocks = (): Promise<number[]> => pids(`FROM pg_locks WHERE locktype = 'advisory'`);

    it('no advisory lock of a failed replay', async () => {
      await create('locking', `PERFORM pg_advisory_lock(1); RAISE 'refused'`);
      expect([await insert('locking', 1), await advisoryLocks()]).toEqual(['P0001', []]);
    });

    it("no advisory lock of the origin's statement", async () => {
      const statement = `SELECT multimaster.execute_quietly_as('app', 'SELECT pg_advisory_lock(1)')`;
      await pair.b.query('SELECT multimaster.run_for_origin($1)', [statement]);
      expect(await advisoryLocks()).toEqual([]);
    });

    it.each([
      ['setting', 'SET work_mem = 77', 'prepared', `current_setting('work_mem') = '77kB'`],
      ['plan', 'PREPARE mine AS SELECT', '42501', `'mine' IN (SELECT name FROM pg_prepared_statements)`],
      ['portal', 'DECLARE mine CURSOR WITH HOLD FOR SELECT', '42501', `'mine' IN (SELECT name FROM pg_cursors)`],
      ['temporary_table', 'CREATE TEMP TABLE mine ()', '42501', `to_regclass('mine') IS NOT NULL`],
      // PostgreSQL 18.7 refuses this itself, before PREPARE TRANSACTION would.
      ['temporary_type', 'CREATE DOMAIN pg_temp.mine AS int', '0A000|42501', `to_regtype('mine') IS NOT NULL`],
    ])('no %s', async (table, leave, outcome, isLeft) => {
      await create(table, `IF id = 2 THEN ASSERT NOT ${isLeft}; ELSIF NOT ${isLeft} THEN EXECUTE '${leave}'; END IF`);
      expect(await insert(table, 1)).toMatch(new RegExp(`^(${outcome})$`));
      expect(await insert(table, 2)).toBe('prepared');
    });
  });

  it("leave a fifth of the server's connections free, with one warning", async () => {
    const answers = await Promise.all(Array.from({ length: 60 }, (_, i) => hold(pair.nextGid(), i + 1, true)));
    expect(await pids("FROM pg_stat_activity WHERE backend_type = 'client backend'")).toHaveLength(40);
    expect(await locked()).toEqual(answers.flatMap((isHeld, i) => (isHeld ? [i + 1] : [])));
    expect(warn).toHaveBeenCalledOnce();
  });
});
