import { afterAll, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { PgError } from '../../../src/runtime/errors.ts';
import { logIndex } from '../../../src/runtime/ids.ts';
import { installedBin } from '../../support/postgres.ts';
import { NO_NAMES, startSessionProxy } from './session-proxy.ts';
import type { SessionProxy } from './session-proxy.ts';
import { RawClient, describe as lines, errorFields, extended, send } from './session-raw.ts';

const servers = [
  ['npm', undefined],
  ['Debian', installedBin],
] as const;

/** OIDs of built-in functions. */
const LO_CREAT = 957;
const PG_NOTIFY = 3036;
/** Matches a FunctionCallResponse. */
const VALUE = expect.stringMatching(/^V /) as string;

describe.each(servers.filter(([name, bin]) => name === 'npm' || bin !== undefined))(
  'sessions in front of the PostgreSQL of %s',
  (_name, bin) => {
    let proxy: SessionProxy;

    beforeAll(async () => {
      proxy = await startSessionProxy({ bin });
      const admin = await proxy.postgres.connect();
      await admin.query(`CREATE TABLE t (a int PRIMARY KEY, b text);
      CREATE TABLE child (a int REFERENCES t DEFERRABLE INITIALLY DEFERRED);
      CREATE FUNCTION hidden_write(i int) RETURNS int LANGUAGE plpgsql AS
        $$ BEGIN INSERT INTO t VALUES (i, 'hidden') ON CONFLICT DO NOTHING; RETURN i; END $$;
      CREATE FUNCTION lift() RETURNS void LANGUAGE plpgsql AS
        $$ BEGIN PERFORM set_config('default_transaction_read_only', 'off', false); END $$;
      CREATE FUNCTION noisy() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE NOTICE 'deferred'; RETURN NULL; END $$;
      CREATE TABLE noisy (a int);
      CREATE SEQUENCE s;
      CREATE CONSTRAINT TRIGGER late AFTER INSERT ON noisy DEFERRABLE INITIALLY DEFERRED
        FOR EACH ROW EXECUTE FUNCTION noisy();`);
    });

    afterAll(async () => {
      await proxy.stop();
    });

    beforeEach(async () => {
      const admin = await proxy.postgres.connect();
      await admin.query('TRUNCATE t, child, noisy');
      await admin.end();
      proxy.names.current = NO_NAMES;
      proxy.commits.refusing = undefined;
      proxy.commits.refusingReads = undefined;
      proxy.commits.decide = () => Promise.resolve(undefined);
      proxy.commits.prepared.length = 0;
      proxy.announced.length = 0;
      proxy.events.length = 0;
    });

    it('passes reads on and prepares writes', async () => {
      const client = await proxy.connect();
      expect((await client.query('SELECT 1 AS x')).rows).toEqual([{ x: 1 }]);
      expect(proxy.commits.prepared).toHaveLength(0);
      expect((await client.query("INSERT INTO t VALUES (1, 'x')")).rowCount).toBe(1);
      expect((await client.query('INSERT INTO t VALUES ($1, $2) RETURNING a', [2, 'y'])).rows).toEqual([{ a: 2 }]);
      expect(proxy.commits.prepared).toHaveLength(2);
      expect((await client.query('SELECT count(*)::int AS n FROM t')).rows).toEqual([{ n: 2 }]);
    });

    it('skips a DROP of schema multimaster or its tables, as schema tools send it', async () => {
      const client = await proxy.connect();
      const notices: (string | undefined)[] = [];
      client.on('notice', ({ message }) => notices.push(message));
      const results = (await client.query(`drop table if exists "multimaster"."installation" cascade;
        drop schema if exists "multimaster"; INSERT INTO t VALUES (1)`)) as unknown as { command: string }[];
      expect(results.map(({ command }) => command)).toEqual(['DROP', 'DROP', 'INSERT']);
      await client.query(extended('drop schema if exists "multimaster"'));
      expect(notices).toEqual(Array(3).fill('schema "multimaster" belongs to pgmm, skipping'));
      expect((await client.query('SELECT count(*)::int AS n FROM t')).rows).toEqual([{ n: 1 }]);
    });

    it('prepares an explicit transaction once, and only if it wrote', async () => {
      const client = await proxy.connect();
      for (const sql of ['BEGIN', 'SELECT 1', 'COMMIT']) await client.query(sql);
      expect(proxy.commits.prepared).toHaveLength(0);
      for (const sql of ['BEGIN', 'INSERT INTO t VALUES (1)', 'SAVEPOINT s', 'INSERT INTO t VALUES (2)'])
        await client.query(sql);
      await client.query('ROLLBACK TO s');
      await client.query('COMMIT');
      expect(proxy.commits.prepared).toHaveLength(1);
      expect((await client.query('SELECT a FROM t')).rows).toEqual([{ a: 1 }]);
      await client.query('BEGIN');
      await client.query('INSERT INTO t VALUES (3)');
      await client.query('ROLLBACK');
      expect(proxy.commits.prepared).toHaveLength(1);
    });

    it('reports the outcome of the commit in place of CommandComplete', async () => {
      const client = await proxy.connect();
      const error = new PgError('40001', 'lost against node 2', { detail: 'why' });
      proxy.commits.decide = () => Promise.resolve({ type: 'aborted', error });
      await expect(client.query('INSERT INTO t VALUES (1)')).rejects.toMatchObject({ code: '40001', detail: 'why' });
      await expect(client.query('INSERT INTO t VALUES ($1)', [1])).rejects.toMatchObject({ code: '40001' });
      await client.query('BEGIN');
      await client.query('INSERT INTO t VALUES (1)');
      await expect(client.query('COMMIT')).rejects.toMatchObject({ code: '40001' });
      proxy.commits.decide = () => Promise.resolve({ type: 'committed', index: logIndex(1) });
      await client.query('INSERT INTO t VALUES (1)');
      expect((await client.query('SELECT count(*)::int AS n FROM t')).rows).toEqual([{ n: 1 }]);
    });

    it('refuses writes that cannot be coordinated before they run, but never reads', async () => {
      const client = await proxy.connect();
      proxy.commits.refusing = new PgError('57P03', 'no majority');
      await expect(client.query('INSERT INTO t VALUES (1)')).rejects.toMatchObject({ code: '57P03' });
      await expect(client.query('INSERT INTO t VALUES ($1)', [1])).rejects.toMatchObject({ code: '57P03' });
      await client.query('SELECT 1');
      await client.query('DO $$ BEGIN PERFORM 1; END $$');
      await client.query('BEGIN');
      await client.query('SELECT hidden_write(1)');
      await expect(client.query('COMMIT')).rejects.toMatchObject({ code: '57P03' });
      for (const values of [undefined, []]) {
        await client.query('BEGIN');
        const write = client.query({ text: 'INSERT INTO t VALUES (1)', ...(values && { values }) });
        await expect(write).rejects.toMatchObject({ code: '57P03' });
        await client.query('ROLLBACK');
      }
      proxy.commits.refusing = undefined;
      expect((await client.query('SELECT * FROM t')).rows).toEqual([]);
    });

    it('runs an apparent read again if it turns out to write', async () => {
      const client = await proxy.connect();
      expect((await client.query('SELECT hidden_write(7) AS h')).rows).toEqual([{ h: 7 }]);
      expect((await client.query('SELECT hidden_write(7) AS h')).rows).toEqual([{ h: 7 }]);
      expect((await client.query('SELECT hidden_write($1) AS h', [8])).rows).toEqual([{ h: 8 }]);
      for (const i of [9, 10]) {
        const named = { name: 'named', text: 'SELECT hidden_write($1) AS h', values: [i] };
        expect((await client.query(named)).rows).toEqual([{ h: i }]);
      }
      expect((await client.query('SELECT count(*)::int AS n FROM t')).rows).toEqual([{ n: 4 }]);
      // Each of the two query texts is retried only once, however it is sent.
      expect(proxy.events.filter((event) => event === 'retried')).toHaveLength(2);
      expect(proxy.commits.prepared).toHaveLength(4);
    });

    it('uses the catalog to find the statements that write', async () => {
      proxy.names.current = {
        volatileNames: new Set(['hidden_write']),
        taintedRelations: new Set(['v']),
      };
      const client = await proxy.connect();
      await client.query('SELECT hidden_write(1)');
      expect(proxy.events).not.toContain('retried');
      expect(proxy.commits.prepared).toHaveLength(1);
    });

    it('explains a hidden write after rows that were sent already', async () => {
      const raw = await RawClient.connect(proxy.port);
      raw.send(send.query('SELECT 1; SELECT hidden_write(1)'));
      const [error] = (await raw.ready()).filter(({ type }) => type === 'E').map(({ body }) => errorFields(body));
      expect(error).toMatchObject({ C: '25006', H: expect.stringContaining('Retry it') as string });
      raw.send(send.query('SELECT 1; SELECT hidden_write(1)'));
      expect(lines(await raw.ready()).at(-1)).toBe('Z I');
      expect(proxy.commits.prepared).toHaveLength(1);
      raw.destroy();
    });

    it('shows the client its own default_transaction_read_only in current_setting() and pg_settings', async () => {
      const client = await proxy.connect();
      const sql = `SELECT current_setting(name) || setting AS v FROM pg_settings WHERE name = 'default_transaction_read_only'`;
      for (const [before, v] of [
        ['SELECT', 'offoff'],
        ['BEGIN', 'offoff'],
        ['SET default_transaction_read_only = on', 'onon'],
        ['ROLLBACK', 'offoff'],
      ]) {
        await client.query(before);
        for (const query of [{ text: sql }, { text: sql, name: 'asks' }])
          expect((await client.query(query)).rows).toEqual([{ v }]);
      }
      await expect(client.query(`${sql} AND setting::int = 1`)).rejects.toMatchObject({ code: '22P02' });
      await client.query('SELECT hidden_write(1)');
      expect(proxy.commits.prepared).toHaveLength(1);
    });

    it('hides that reads run read-only', async () => {
      const client = await proxy.connect();
      const raw = await RawClient.connect(proxy.port);
      raw.send(send.query('SHOW default_transaction_read_only'), send.query('SHOW transaction_read_only'));
      expect(lines(await raw.ready(2)).filter((line) => line.startsWith('D'))).toEqual(['D |off', 'D |off']);
      raw.send(send.query("SELECT current_setting('transaction_read_only')"));
      expect(lines(await raw.ready())).toContain('D |off');
      expect((await client.query(extended('SHOW default_transaction_read_only'))).rows).toEqual([
        { default_transaction_read_only: 'off' },
      ]);
      expect((await client.query(extended('SHOW transaction_read_only'))).rows).toEqual([
        { transaction_read_only: 'off' },
      ]);
      await client.query('SET default_transaction_read_only = on');
      expect((await client.query(extended('SHOW transaction_read_only'))).rows).toEqual([
        { transaction_read_only: 'on' },
      ]);
      await expect(client.query('INSERT INTO t VALUES (1)')).rejects.toMatchObject({ code: '25006' });
      await client.query('BEGIN');
      await expect(client.query('INSERT INTO t VALUES (1)')).rejects.toMatchObject({ code: '25006' });
      await client.query('ROLLBACK');
      await client.query('BEGIN READ WRITE');
      await client.query('INSERT INTO t VALUES (1)');
      await client.query('COMMIT');
      expect((await client.query('SHOW default_transaction_read_only')).rows).toEqual([
        { default_transaction_read_only: 'on' },
      ]);
      await client.query('RESET ALL');
      await client.query('INSERT INTO t VALUES (2)');
      await client.query('SET SESSION CHARACTERISTICS AS TRANSACTION READ ONLY');
      await expect(client.query('INSERT INTO t VALUES (3)')).rejects.toMatchObject({ code: '25006' });
      raw.destroy();
    });

    it.each([
      ['in one Query', [send.query('SET TRANSACTION READ WRITE; INSERT INTO t VALUES (1)')]],
      ['in one batch', [send.run('SET TRANSACTION READ WRITE'), send.run('INSERT INTO t VALUES (1)'), send.sync()]],
    ])('coordinates what a client writes %s that is read-only by default', async (_how, say) => {
      const raw = await RawClient.connect(proxy.port, { default_transaction_read_only: 'on' });
      raw.send(...say);
      expect(lines(await raw.ready())).toContain('C INSERT 0 1');
      expect(proxy.commits.prepared).toHaveLength(1);
      raw.destroy();
    });

    it('refuses COMMIT in a DO block of a client that is read-only by default', async () => {
      const client = await proxy.connect({ options: '-c default_transaction_read_only=on' });
      const leaving = 'DO $$ BEGIN COMMIT; SET TRANSACTION READ WRITE; INSERT INTO t VALUES (1); END $$';
      await expect(client.query(leaving)).rejects.toMatchObject({ code: '2D000' });
      await expect(client.query(extended(leaving))).rejects.toMatchObject({ code: '2D000' });
      expect((await client.query('SELECT a FROM t')).rows).toEqual([]);
    });

    it('announces the schema statements of a client that is read-only by default', async () => {
      const client = await proxy.connect({ options: '-c default_transaction_read_only=on' });
      proxy.announced.length = 0;
      const refused = { code: '25006' };
      for (const way of [(text: string) => text, extended]) {
        await expect(client.query(way('CREATE ROLE reader'))).rejects.toMatchObject(refused);
        await client.query('BEGIN');
        await expect(client.query(way('CREATE ROLE reader'))).rejects.toMatchObject(refused);
        await client.query('ROLLBACK');
        await client.query('BEGIN READ WRITE');
        await client.query(way('CREATE ROLE reader'));
        await client.query(way('DROP ROLE reader'));
        await client.query('COMMIT');
      }
      expect(proxy.commits.prepared).toHaveLength(2);
      const done = proxy.announced.map(({ statement }) => statement).filter((text) => text.startsWith('DROP'));
      expect(done).toHaveLength(2);
    });

    it("reports the client's own default_transaction_read_only at startup", async () => {
      const seen: string[] = [];
      const ways: Record<string, string>[] = [
        {},
        { options: '-c default_transaction_read_only=on' },
        { default_transaction_read_only: 'on' },
      ];
      for (const parameters of ways) {
        const raw = await RawClient.connect(proxy.port, parameters);
        raw.send(send.query('SHOW default_transaction_read_only'));
        seen.push(...lines(await raw.ready()).filter((line) => line.startsWith('D')));
        raw.destroy();
      }
      expect(seen).toEqual(['D |off', 'D |on', 'D |on']);
    });

    it('restores default_transaction_read_only after a function has turned it off', async () => {
      const client = await proxy.connect();
      await client.query('SELECT lift()');
      await client.query('SELECT hidden_write(1)');
      expect(proxy.commits.prepared).toHaveLength(1);
      expect((await client.query('SHOW default_transaction_read_only')).rows).toEqual([
        { default_transaction_read_only: 'off' },
      ]);
    });

    it('announces schema statements in their transaction', async () => {
      const client = await proxy.connect();
      await client.query('CREATE TABLE made (a int)');
      await client.query('BEGIN');
      await client.query('ALTER TABLE made ADD COLUMN b int');
      await client.query(extended('CREATE INDEX ON made (b)'));
      await client.query('INSERT INTO made VALUES (1, 2)');
      await client.query('COMMIT');
      await client.query('INSERT INTO made VALUES (2, 3); DROP TABLE made; SELECT 1');
      expect(proxy.announced.map(({ statement }) => statement)).toEqual([
        'CREATE TABLE made (a int)',
        'ALTER TABLE made ADD COLUMN b int',
        'CREATE INDEX ON made (b)',
        'DROP TABLE made',
      ]);
      expect(proxy.announced[0]).toMatchObject({ role: 'postgres', settings: { search_path: '"$user", public' } });
      expect(proxy.commits.prepared).toHaveLength(3);
    });

    it('refuses a statement that it cannot replicate, and fails its transaction', async () => {
      const client = await proxy.connect();
      const sql = "SECURITY LABEL ON LARGE OBJECT 1 IS 'x'";
      await expect(client.query(sql)).rejects.toMatchObject({ code: '0A000' });
      await expect(client.query(extended(sql))).rejects.toMatchObject({ code: '0A000' });
      await client.query('BEGIN');
      await client.query('INSERT INTO t VALUES (1)');
      await expect(client.query("SECURITY LABEL ON LARGE OBJECT 1 IS 'x'")).rejects.toMatchObject({
        code: '0A000',
      });
      await expect(client.query('SELECT 1')).rejects.toMatchObject({ code: '25P02' });
      expect((await client.query('COMMIT')).command).toBe('ROLLBACK');
    });

    it('forwards an error of PREPARE TRANSACTION, with a hint', async () => {
      const client = await proxy.connect();
      await client.query('BEGIN');
      await client.query('INSERT INTO t VALUES (1)');
      await client.query('DECLARE held CURSOR WITH HOLD FOR SELECT 1');
      await expect(client.query('COMMIT')).rejects.toMatchObject({
        code: '0A000',
        hint: expect.stringContaining('WITH HOLD') as string,
      });
      await client.query('BEGIN');
      await client.query('INSERT INTO child VALUES (99)');
      await expect(client.query('COMMIT')).rejects.toMatchObject({ code: '23503' });
      await expect(client.query('INSERT INTO child VALUES (99)')).rejects.toMatchObject({ code: '23503' });
      await client.query('SELECT 1');
      expect(proxy.commits.failures.map(({ sqlstate }) => sqlstate).slice(-3)).toEqual(['0A000', '23503', '23503']);
    });

    it('lets no cursor WITH HOLD write at the end of a transaction that wrote nothing', async () => {
      const client = await proxy.connect();
      for (const way of [(text: string) => text, extended]) {
        await client.query('BEGIN');
        await client.query('DECLARE c CURSOR WITH HOLD FOR SELECT hidden_write(i) FROM generate_series(1, 3) i');
        await expect(client.query(way('COMMIT'))).rejects.toMatchObject({ code: '25006' });
        // After a savepoint, the proxy cannot determine whether the cursor would write, so it refuses the commit.
        await client.query('BEGIN');
        await client.query(way('SAVEPOINT s'));
        await client.query('DECLARE c CURSOR WITH HOLD FOR SELECT hidden_write(i) FROM generate_series(1, 3) i');
        await expect(client.query(way('COMMIT'))).rejects.toMatchObject({ code: '0A000' });
        expect((await client.query('SELECT a FROM t')).rows).toEqual([]);
        await client.query('BEGIN');
        await client.query('DECLARE c CURSOR WITH HOLD FOR SELECT 1 AS a');
        await client.query(way('COMMIT AND CHAIN'));
        expect((await client.query('SHOW transaction_read_only')).rows).toEqual([{ transaction_read_only: 'off' }]);
        await client.query('COMMIT');
        // A cursor from an earlier transaction does not cause that refusal.
        await client.query('BEGIN; SAVEPOINT s; COMMIT');
        expect((await client.query('FETCH ALL FROM c')).rows).toEqual([{ a: 1 }]);
        await client.query('CLOSE c');
      }
    });

    it('respects the read-only default of a role or database', async () => {
      const admin = await proxy.postgres.connect();
      await admin.query(`CREATE ROLE reader LOGIN; CREATE ROLE writer LOGIN; GRANT ALL ON t TO reader, writer;
        ALTER ROLE reader SET default_transaction_read_only = on;
        ALTER DATABASE postgres SET default_transaction_read_only = on;
        ALTER ROLE writer IN DATABASE postgres SET default_transaction_read_only = off`);
      try {
        const reader = await proxy.connect({ user: 'reader' });
        await expect(reader.query('INSERT INTO t VALUES (1)')).rejects.toMatchObject({ code: '25006' });
        await expect(reader.query(extended('INSERT INTO t VALUES (1)'))).rejects.toMatchObject({ code: '25006' });
        expect((await reader.query('SHOW default_transaction_read_only')).rows[0]).toEqual({
          default_transaction_read_only: 'on',
        });
        await reader.query('SET default_transaction_read_only = off');
        await reader.query('INSERT INTO t VALUES (901)');
        await reader.query('RESET default_transaction_read_only');
        await expect(reader.query('INSERT INTO t VALUES (1)')).rejects.toMatchObject({ code: '25006' });
        const writer = await proxy.connect({ user: 'writer' });
        await writer.query('INSERT INTO t VALUES (902)');
        // The client's startup options override the settings of its role and database.
        const given = await proxy.connect({ user: 'reader', options: '-c default_transaction_read_only=off' });
        await given.query('INSERT INTO t VALUES (903)');
      } finally {
        await admin.query('ALTER DATABASE postgres RESET default_transaction_read_only');
      }
    });

    it('lets notices of deferred triggers through', async () => {
      const client = await proxy.connect();
      const notices: (string | undefined)[] = [];
      client.on('notice', ({ message }) => notices.push(message));
      await client.query('INSERT INTO noisy VALUES (1)');
      expect(notices).toEqual(['deferred']);
    });

    it('sends a notice once, even if the read then turns out to write', async () => {
      const client = await proxy.connect();
      const notices: (string | undefined)[] = [];
      client.on('notice', ({ message }) => notices.push(message));
      for (let i = 0; i < 10; i++) {
        await client.query(
          `CREATE FUNCTION told${i}() RETURNS int LANGUAGE plpgsql AS $$ BEGIN RAISE NOTICE 'once'; INSERT INTO t VALUES (${i}); RETURN ${i}; END $$`,
        );
        const { rows } = await client.query(
          i % 2 === 0 ? `SELECT told${i}() AS i` : { text: `SELECT told${i}() AS i` },
        );
        expect([rows, notices.splice(0)]).toEqual([[{ i }], ['once']]);
      }
      expect((await client.query('SELECT count(*)::int AS n FROM t')).rows).toEqual([{ n: 10 }]);
    });

    it('runs local maintenance and session commands directly', async () => {
      const client = await proxy.connect();
      for (const sql of [
        'VACUUM t',
        'ANALYZE t',
        'CHECKPOINT',
        'LISTEN x',
        'UNLISTEN *',
        'SET work_mem = 1000',
        'DISCARD ALL',
      ]) {
        await client.query(sql);
      }
      expect(proxy.commits.prepared).toHaveLength(0);
      await client.query('INSERT INTO t VALUES ($1)', [1]);
      expect(proxy.commits.prepared).toHaveLength(1);
    });

    it('keeps AND CHAIN and the modes of the transaction', async () => {
      const client = await proxy.connect();
      await client.query('BEGIN ISOLATION LEVEL REPEATABLE READ');
      await client.query('INSERT INTO t VALUES (1)');
      await client.query('COMMIT AND CHAIN');
      expect((await client.query('SHOW transaction_isolation')).rows).toEqual([
        { transaction_isolation: 'repeatable read' },
      ]);
      await client.query('INSERT INTO t VALUES (2)');
      await client.query('COMMIT');
      expect(proxy.commits.prepared).toHaveLength(2);
    });

    it.each(['COMMIT', 'ROLLBACK'])('keeps the modes after a failure if %s AND CHAIN follows', async (end) => {
      const client = await proxy.connect();
      const isolation = async (): Promise<unknown> =>
        (await client.query<{ is: string }>(`SELECT current_setting('transaction_isolation') AS is`)).rows[0].is;
      await client.query('BEGIN ISOLATION LEVEL REPEATABLE READ');
      await client.query('INSERT INTO t VALUES (1)');
      await client.query('COMMIT AND CHAIN');
      for (const failure of [1, 2]) {
        await expect(client.query('SELECT 1/0')).rejects.toMatchObject({ code: '22012' });
        await client.query(`${end} AND CHAIN`);
        expect(await isolation(), `after failure ${failure}`).toBe('repeatable read');
      }
      await client.query('INSERT INTO t VALUES (2)');
      await client.query('COMMIT');
      await client.query('BEGIN');
      expect(await isolation()).toBe('read committed');
      await client.query('ROLLBACK');
    });

    it('lets a SERIALIZABLE transaction read, also where it must not write', async () => {
      proxy.commits.refusingSerializable = new PgError('0A000', 'not here');
      const client = await proxy.connect();
      await client.query('BEGIN ISOLATION LEVEL SERIALIZABLE');
      await client.query('SELECT count(*) FROM t');
      await client.query('COMMIT');
      await client.query('BEGIN ISOLATION LEVEL SERIALIZABLE');
      await client.query('INSERT INTO t VALUES (1)');
      await expect(client.query('COMMIT')).rejects.toMatchObject({ code: '0A000', message: 'not here' });
      expect(proxy.commits.prepared).toHaveLength(0);
      proxy.commits.refusingSerializable = undefined;
      await client.query('BEGIN ISOLATION LEVEL SERIALIZABLE; INSERT INTO t VALUES (1); COMMIT');
      expect(proxy.commits.prepared).toHaveLength(1);
    });

    it('waits for every member when the session asks for remote_apply', async () => {
      const levels: string[] = [];
      const begin = proxy.commits.begin.bind(proxy.commits);
      proxy.commits.begin = (request) => {
        levels.push(request.level);
        return begin(request);
      };
      const client = await proxy.connect();
      await client.query('INSERT INTO t VALUES (1)');
      await client.query('SET synchronous_commit = remote_apply');
      await client.query('INSERT INTO t VALUES (2)');
      expect(levels).toEqual(['on', 'remote_apply']);
      proxy.commits.begin = begin;
    });

    it('refuses reads, too, where the configuration says so, and keeps the connection', async () => {
      const client = await proxy.connect();
      await client.query('BEGIN');
      await client.query('SELECT 1');
      proxy.commits.refusingReads = new PgError('57P03', 'cut off');
      await expect(client.query('SELECT 1')).rejects.toMatchObject({ code: '57P03' });
      // The refusal fails the transaction block, like any other error.
      await expect(client.query('SELECT 1')).rejects.toMatchObject({ code: '25P02' });
      expect((await client.query('ROLLBACK')).command).toBe('ROLLBACK');
      await expect(client.query('SELECT 1')).rejects.toMatchObject({ code: '57P03' });
      await expect(client.query('SELECT $1::int', [1])).rejects.toMatchObject({ code: '57P03' });
      const raw = await RawClient.connect(proxy.port);
      raw.send(send.run('SELECT 1'), send.run('SELECT 2'), send.sync(), send.query('SELECT 3'));
      expect(lines(await raw.ready(2))).toEqual(['E ERROR 57P03 cut off', 'Z I', 'E ERROR 57P03 cut off', 'Z I']);
      proxy.commits.refusingReads = undefined;
      expect((await client.query('SELECT $1::int AS one', [1])).rows).toEqual([{ one: 1 }]);
      raw.send(send.run('SELECT 1'), send.sync());
      expect(lines(await raw.ready(1)).at(-1)).toBe('Z I');
      raw.destroy();
    });

    it('coordinates the writes of a FunctionCall message', async () => {
      const admin = await proxy.postgres.connect();
      const { rows } = await admin.query<{ oid: number }>("SELECT 'hidden_write'::regproc::oid::int AS oid");
      const raw = await RawClient.connect(proxy.port);
      raw.send(send.functionCall(rows[0]?.oid ?? 0, '5'), send.functionCall(LO_CREAT, '1'));
      expect(lines(await raw.ready(2))).toEqual([VALUE, 'Z I', VALUE, 'Z I']);
      expect(proxy.commits.prepared).toHaveLength(2);
      raw.send(send.functionCall(PG_NOTIFY, 'x'));
      expect(lines(await raw.ready(1))).toEqual([expect.stringContaining('0A000'), 'Z I']);
      raw.destroy();
    });

    it('refuses databases that are not coordinated', async () => {
      await expect(proxy.connect({ database: 'template1' })).rejects.toMatchObject({ code: '0A000' });
    });

    it('reports the reason when the server disconnects', async () => {
      const client = await proxy.connect();
      const { rows } = await client.query<{ pid: number }>('SELECT pg_backend_pid() AS pid');
      const ended = new Promise<Error>((resolve) => client.once('error', resolve));
      const admin = await proxy.postgres.connect();
      await admin.query('SELECT pg_terminate_backend($1)', [rows[0]?.pid]);
      expect(await ended).toMatchObject({ code: '57P01' });
    });
  },
);
