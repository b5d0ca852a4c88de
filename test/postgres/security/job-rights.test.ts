import type pg from 'pg';
import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest';
import { installCatalog } from '../../../src/catalog/install.ts';
import { actionOf } from '../../../src/features/jobs/actions.ts';
import { checkDetach } from '../../../src/features/jobs/detach.ts';
import { nameIndex } from '../../../src/features/jobs/index-name.ts';
import { ensureInvalidIndex } from '../../../src/features/jobs/invalid-indexes.ts';
import type { JobCommand } from '../../../src/features/jobs/job.ts';
import { WorkSession, type WorkSessionOptions } from '../../../src/features/jobs/work-session.ts';
import { ControlClient } from '../../../src/postgres/control-client.ts';
import { classify } from '../../../src/sql/classify.ts';
import { loadParser } from '../../../src/sql/text/parser.ts';
import { watchMainThread } from '../../support/main-thread.ts';
import { BOTH_VERSIONS, startPostgres, type TestPostgres } from '../../support/postgres.ts';
import { waitFor } from '../../support/wait-for.ts';

/** The test's objects. The function witness() fails if it can obtain a privilege that its owner lacks. */
const OBJECTS = `
CREATE FUNCTION witness(x int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
  BEGIN
    PERFORM pg_catalog.set_config('session_authorization', NULL, true);
    IF pg_catalog.has_table_privilege('public.closed', 'SELECT') THEN RAISE 'ran with the rights of the proxy'; END IF;
  EXCEPTION WHEN insufficient_privilege THEN NULL; END;
  RETURN x; END $$;
CREATE FUNCTION same(oid, oid) RETURNS boolean LANGUAGE sql RETURN witness(1) = 1 AND $1 = $2;
CREATE OPERATOR = (LEFTARG = oid, RIGHTARG = oid, FUNCTION = same);
CREATE DOMAIN checked AS int CHECK (witness(VALUE) > 0);
CREATE TYPE pair AS (a checked, b int);
CREATE TYPE mood AS ENUM ('good', 'bad');
CREATE TABLE t (a int PRIMARY KEY, status text, mood mood, day date, doc jsonb, code varchar(5));
INSERT INTO t VALUES (1, 'active', 'good', '2024-02-01', '{}', 'x');
CREATE FUNCTION of_row(t) RETURNS int IMMUTABLE LANGUAGE sql RETURN $1.a;
CREATE MATERIALIZED VIEW m AS SELECT * FROM t`;

const REFUSED = { sqlstate: '0A000', hint: expect.stringContaining('CONCURRENTLY') as string };
const DENIED = { sqlstate: '42501' };

describe.each(BOTH_VERSIONS)("an ordinary role's job on $name", ({ postgresBin: bin }) => {
  let server: TestPostgres;
  let admin: pg.Client;

  const value = async (text: string): Promise<unknown> =>
    (await admin.query<[unknown]>({ text, rowMode: 'array' })).rows.at(0)?.[0];
  const asApp = (sql: string): Promise<unknown> =>
    admin.query(`SELECT multimaster.run_as('app', ARRAY[$1], path => 'public')`, [sql]);
  const definition = (index: string): Promise<unknown> =>
    value(`SELECT pg_get_indexdef(indexrelid) FROM pg_index WHERE indexrelid = '${index}'::regclass AND indisvalid`);
  const isWaiting = async (condition: string): Promise<boolean> =>
    (await value(`SELECT true FROM pg_stat_activity WHERE application_name = 'job' AND ${condition}`)) === true;

  async function inSession<T>(statement: string, work: (session: WorkSession, command: JobCommand) => Promise<T>) {
    const kind = classify(statement)?.[0].kind;
    if (kind?.type !== 'job') throw new Error(`not a job: ${statement}`);
    const settings = { search_path: 'public, pg_catalog', DateStyle: 'SQL, DMY' };
    const command = { job: kind.job, statement, role: 'app', sessionRole: 'app', settings, finishes: true };
    const { host, port } = server;
    const session = await WorkSession.open({
      connect: () => new ControlClient({ host, port, user: 'postgres', database: 'postgres', applicationName: 'job' }),
      registry: { add: () => undefined, remove: () => undefined },
      command,
      notice: () => undefined,
    } as unknown as WorkSessionOptions);
    try {
      return await work(session, { ...command, undoable: true });
    } finally {
      await session.close();
    }
  }

  const run = (statement: string, again = false): Promise<void> =>
    inSession(statement, async (session, command) => {
      const action = actionOf(command);
      await action.run(session, command, await action.note(session, command), again);
    });

  beforeAll(async () => {
    await loadParser();
    server = await startPostgres({ bin, settings: { fsync: 'off' } });
    admin = await server.connect();
    await admin.query('SET session_replication_role = replica');
    await admin.query('CREATE ROLE app; GRANT CREATE ON SCHEMA public TO app; CREATE TABLE closed (a int)');
    await installCatalog(admin, { nodeId: 1, stride: 16 });
    await asApp(OBJECTS);
  });
  afterAll(async () => {
    await admin.end();
    await server.stop();
  });

  it.each([
    [`t (a) WHERE status = 'active'`, `t USING btree (a) WHERE (status = 'active'::text)`],
    [`t (a) WHERE mood IN ('good')`, `t USING btree (a) WHERE (mood = 'good'::mood)`],
    [`t (a) WHERE mood = ANY ('{bad}')`, `t USING btree (a) WHERE (mood = ANY ('{bad}'::mood[]))`],
    [`t (a) WHERE day > '01/02/2024'`, `t USING btree (a) WHERE (day > '2024-02-01'::date)`],
    [`t (extract(year FROM day)) WITH (fillfactor = 70)`, `(EXTRACT(year FROM day)) WITH (fillfactor='70')`],
    [`t ((doc ->> 'a''b') DESC) INCLUDE (a)`, `(((doc ->> 'a''b'::text)) DESC) INCLUDE (a)`],
    [`t (witness(a + witness(1))) WHERE code <> ''`, `(witness((a + witness(1))))`],
    [`t (a) WHERE cardinality(ARRAY['1'::checked]) > 0`, `ARRAY[(1)::checked]`],
    [`t (of_row(t))`, `(of_row(t.*))`],
    [`m (a) WHERE mood = 'good'`, `m USING btree (a) WHERE (mood = 'good'::mood)`],
  ])('builds an index on %s', async (index, expected) => {
    await run(`CREATE INDEX CONCURRENTLY i ON ${index}`);
    await run(`CREATE INDEX CONCURRENTLY IF NOT EXISTS i ON ${index}`);
    const built = await definition('i');
    await run('REINDEX INDEX CONCURRENTLY i');
    await run('DROP INDEX CONCURRENTLY i');
    expect(built).toContain(expected);
    expect(await value(`SELECT multimaster.has_user_code('t')`)).toBe(false);
  });

  it.each([
    ['a comment', `/* ${'x'.repeat(20_000)} */ 1`],
    ['a string', `length('${'x'.repeat(20_000)}')`],
  ])('parses a long definition with %s in another thread', async (_, values) => {
    await inSession(`CREATE INDEX CONCURRENTLY ON t (a) WHERE a IN (${values})`, async (session, given) => {
      const longest = watchMainThread();
      onTestFinished(() => void vi.restoreAllMocks());
      const command = { ...given, ...(await nameIndex(session.run, given.job, given)) };
      const action = actionOf(command);
      await action.run(session, command, await action.note(session, command), false);
      expect(longest().parsed).toBeLessThan(16 * 1024);
    });
    expect(await definition('t_a_idx')).toContain('WHERE');
    await run('DROP INDEX CONCURRENTLY t_a_idx');
  });

  it.each([`cardinality('{1}'::checked[]) > 0`, `'(1,2)'::pair IS NOT NULL`, `num_nulls('x') = 0`])(
    'is refused an index with the predicate %s',
    async (predicate) => {
      await expect(run(`CREATE INDEX CONCURRENTLY i ON t (a) WHERE ${predicate}`)).rejects.toMatchObject(REFUSED);
    },
  );

  it('has its index named, and an invalid one copied, without the rights of the proxy', async () => {
    const index = `ON public.t (a) WHERE cardinality('{1}'::public.checked[]) > 0`;
    await inSession(`CREATE INDEX CONCURRENTLY ${index}`, async (session, command) => {
      expect((await nameIndex(session.run, command.job, command)).job.name).toBe('t_a_idx');
      await ensureInvalidIndex(session, {
        name: 'public.bad',
        definition: `CREATE INDEX bad ${index}`,
        tablespace: '',
      });
      const definition = `CREATE INDEX kept ON public.t (a) WHERE mood = 'good'::public.mood`;
      await ensureInvalidIndex(session, { name: 'public.kept', definition, tablespace: '' });
    });
    expect(await value(`SELECT array_agg(indexrelid::regclass)::text FROM pg_index WHERE NOT indisvalid`)).toBe(
      '{kept}',
    );
    await asApp('DROP INDEX kept');
  });

  it('reports the position of an error in the text of the client', async () => {
    const statement = 'CREATE INDEX CONCURRENTLY i ON t (abs(missing))';
    await expect(run(statement)).rejects.toMatchObject({ position: statement.indexOf('missing') + 1 });
  });

  describe('while an earlier transaction writes the table', () => {
    async function buildAfter(change: () => Promise<unknown>): Promise<unknown> {
      const writer = await server.connect();
      await writer.query('BEGIN; LOCK TABLE t IN ROW EXCLUSIVE MODE');
      const statement = `CREATE INDEX CONCURRENTLY i ON t (witness(a)) WHERE cardinality('{1}'::digit[]) > 0`;
      const built = run(statement).catch((error: unknown) => error);
      await waitFor('the job to wait for the writer', () => isWaiting(`query LIKE '%virtualtransaction%'`));
      await change();
      await writer.end();
      return built;
    }

    beforeAll(() => asApp(`CREATE TYPE digit AS ENUM ('1')`));

    it('announces its index first, and lets other writers pass', async () => {
      const failure = await buildAfter(async () => {
        expect(await value(`SELECT multimaster.role_for('t')`)).toBe('app');
        expect(await value(`SELECT to_regclass('i')`)).toBeNull();
        await asApp(`SET LOCAL lock_timeout = '5s'; INSERT INTO t VALUES (2)`);
      });
      expect(failure).toBeUndefined();
      await asApp('DROP INDEX i');
    });

    it('is refused if the name of a type comes to mean a domain', async () => {
      const swap = 'ALTER TYPE digit RENAME TO former; CREATE DOMAIN digit AS checked';
      expect(await buildAfter(() => asApp(swap))).toMatchObject(REFUSED);
    });
  });

  it('rewrites tables without the rights of the proxy', async () => {
    await asApp(`CREATE TABLE r (a int); INSERT INTO r VALUES (1); CREATE INDEX r_i ON r (witness(a + witness(1)))`);
    for (const statement of ['CLUSTER r USING r_i', 'CLUSTER', 'VACUUM (FULL, ANALYZE)', 'REINDEX TABLE r']) {
      const before = await value(`SELECT pg_relation_filenode('r_i')`);
      await run(statement);
      expect(await value(`SELECT pg_relation_filenode('r_i')`)).not.toBe(before);
    }
  });

  it.each([
    ['nothing', 'LIST (a)', '', false],
    ['a plain foreign key', 'LIST (a)', 'ALTER TABLE p ADD UNIQUE (a); CREATE TABLE f (a int REFERENCES p (a))', false],
    ['an index', 'LIST (a)', 'CREATE INDEX ON p ((a + witness(1)))', false],
    ['a partition key', 'LIST ((a + witness(1)))', '', true],
    ['a constraint', 'LIST (a)', 'ALTER TABLE p1 ADD CHECK (a < witness(9))', true],
    [
      'an index of a referencing table',
      'LIST (a)',
      'ALTER TABLE p ADD UNIQUE (a); CREATE TABLE f (a int REFERENCES p (a)); CREATE INDEX ON f ((a + witness(1)))',
      true,
    ],
  ])('detaches a partition with %s without the rights of the proxy', async (_, key, more, isRefused) => {
    await asApp(`DROP TABLE IF EXISTS f, p, p1; CREATE TABLE p (a int) PARTITION BY ${key};
      CREATE TABLE p1 PARTITION OF p FOR VALUES IN (1); ${more}`);
    const statement = 'ALTER TABLE p DETACH PARTITION p1 CONCURRENTLY';
    const checked = inSession(statement, (session, command) => checkDetach(session.run, command.job, command));
    await (isRefused ? expect(checked).rejects.toMatchObject(REFUSED) : checked);
    // Run the job even if the check refused it, because an older proxy queues jobs without the check.
    await run(statement);
    expect(await value(`SELECT relispartition FROM pg_class WHERE relname = 'p1'`)).toBe(false);
  });

  it('finishes a detach that was interrupted', async () => {
    await asApp(`CREATE TABLE q (a int) PARTITION BY LIST (a); CREATE TABLE q1 PARTITION OF q FOR VALUES IN (1)`);
    await admin.query(`UPDATE pg_inherits SET inhdetachpending = true WHERE inhrelid = 'q1'::regclass`);
    await run('ALTER TABLE q DETACH PARTITION q1 CONCURRENTLY', true);
    expect(await value(`SELECT relispartition FROM pg_class WHERE relname = 'q1'`)).toBe(false);
  });

  it.each([
    'CREATE INDEX CONCURRENTLY i ON closed (abs(a))',
    `CREATE INDEX CONCURRENTLY i ON closed (a) WHERE a = '1'`,
    'ALTER TABLE closed DETACH PARTITION t CONCURRENTLY',
    'CREATE DATABASE d TEMPLATE postgres',
    'ALTER DATABASE template1 RENAME TO d',
    'DROP DATABASE template1',
  ])('needs its privileges for %s', async (statement) => {
    await expect(run(statement)).rejects.toMatchObject(DENIED);
  });

  it("does not end a superuser's session by DROP DATABASE WITH (FORCE)", async () => {
    await admin.query('CREATE DATABASE used OWNER app');
    const user = await server.connect({ database: 'used' });
    await expect(run('DROP DATABASE used WITH (FORCE)')).rejects.toMatchObject(DENIED);
    await user.end();
  });
});
