// A relay in front of each node loses the router's connections. test/faults/router.test.ts stops real nodes.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { chmodSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it, onTestFinished } from 'vitest';
import { asUser, runUser } from '../../../src/cli/dev/run-user.ts';
import { formatAddress } from '../../../src/router/core/members.ts';
import type { RouterOptions } from '../../../src/router/router.ts';
import { cancelOnServer } from '../../../src/session/backend/cancel.ts';
import { program, startCluster, type TestCluster } from '../../support/cluster.ts';
import { freePort } from '../../support/free-ports.ts';
import { has } from '../../support/programs.ts';
import { queryOnce } from '../../support/query-once.ts';
import { addressOf, startRouter, type TestRouter } from '../../support/router/router.ts';
import { Tap, type Cut } from '../../support/router/tap.ts';
import { makeTempDir, removeTempDir } from '../../support/temp-dir.ts';
import { waitFor } from '../../support/wait-for.ts';
import { blocksOf } from '../../unit/docs/pages.ts';
import { describe as transcript, RawClient, send } from '../session/session-raw.ts';

let cluster: TestCluster;
let taps: Tap[];
let seeds: RouterOptions['seeds'];
/** The router with the default options, unless the test has assigned `routers.writes`. */
let router: TestRouter;
let routers: Record<(typeof REPETITIONS)[number], TestRouter>;
let serial = 0;

const [LO_CREATE, LO_OPEN, LOREAD] = [715, 952, 954];
const REPETITIONS = ['unlocked', 'writes'] as const;

/** Opens the large object of SCHEMA for reading, as descriptor 0. */
const OPEN_OBJECT = send.functionCall(LO_OPEN, '4242', String(0x40000));

const SCHEMA = `
CREATE TABLE t (id serial, n int); CREATE TABLE one (n int); INSERT INTO one VALUES (1);
CREATE ROLE tenant; CREATE ROLE scram LOGIN PASSWORD 'pässword'; CREATE ROLE changing LOGIN PASSWORD 'old';
CREATE TABLE secrets (tenant text); INSERT INTO secrets VALUES ('a'), ('b'); GRANT SELECT ON secrets TO tenant;
ALTER TABLE secrets ENABLE ROW LEVEL SECURITY;
CREATE POLICY own ON secrets USING (tenant = coalesce(current_setting('app.tenant', true), tenant));
CREATE FUNCTION enter(x text) RETURNS text LANGUAGE sql AS $$ SELECT set_config('in.function', x, false) $$;
CREATE FUNCTION nested(x text) RETURNS text STABLE LANGUAGE plpgsql AS $$ BEGIN RETURN enter(x); END $$;
CREATE FUNCTION standard(x text) RETURNS text RETURN set_config('in.standard', x, false);
CREATE FUNCTION dynamic(x text) RETURNS void LANGUAGE plpgsql AS
  $$ BEGIN EXECUTE format('SET in_dynamic.x = %L', x); END $$;
CREATE FUNCTION computed(x text) RETURNS text LANGUAGE sql AS $$ SELECT set_config('in.' || x, x, false) $$;
CREATE FUNCTION locks() RETURNS void LANGUAGE sql AS $$ SELECT pg_advisory_lock(77) $$;
CREATE VIEW entering AS SELECT set_config('in.view', 'x', false);
CREATE FUNCTION fires() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN SET in_trigger.x = 'x'; RETURN NULL; END $$;
CREATE TABLE parent (n int) PARTITION BY LIST (n); CREATE TABLE child PARTITION OF parent DEFAULT;
CREATE TRIGGER fires AFTER INSERT ON child FOR EACH ROW EXECUTE FUNCTION fires();
CREATE EXTENSION pg_trgm; CREATE EXTENSION hstore; CREATE EXTENSION ltree; CREATE EXTENSION intarray;
CREATE SCHEMA private; CREATE TABLE private.one (v text); INSERT INTO private.one VALUES ('private');
GRANT USAGE ON SCHEMA private TO tenant; GRANT SELECT ON private.one TO tenant;
CREATE ROLE web LOGIN NOINHERIT IN ROLE tenant; CREATE ROLE fancy LOGIN PASSWORD 'x²🙂'; CREATE ROLE defaults LOGIN;
CREATE TABLE audited (v text); CREATE TABLE trail (v text);
CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS $$ DECLARE command text := 'INSERT INTO '; BEGIN
  command := command || quote_ident(tg_argv[0]) || ' VALUES (left($1, 1))';
  EXECUTE command USING new.v; RETURN NULL; END $$;
CREATE TRIGGER audit AFTER INSERT ON audited FOR EACH ROW EXECUTE FUNCTION audit('trail');
CREATE FUNCTION run(command text) RETURNS void LANGUAGE plpgsql AS $$ BEGIN EXECUTE command; END $$;
CREATE FUNCTION indirect() RETURNS void RETURN run('SELECT');
CREATE EXTENSION pg_prewarm; CREATE ROLE hyphen LOGIN PASSWORD '\u00ad';
CREATE EXTENSION dblink; SET password_encryption = md5; CREATE ROLE md5 LOGIN PASSWORD 'weak';
CREATE SEQUENCE ticket; CREATE VIEW resetting AS SELECT setval('ticket', 100);
CREATE FUNCTION reset_ticket() RETURNS bigint LANGUAGE plpgsql AS $$ BEGIN RETURN setval('ticket', 100); END $$;
CREATE TABLE reset_by_default (n bigint DEFAULT setval('ticket', 100));
CREATE TYPE mood AS ENUM ('good'); SELECT lo_from_bytea(4242, 'content')`;

const direct = (sql: string) => queryOnce(cluster.node(1).uri, sql);
const idsOf = async (n: number) => (await direct(`SELECT id FROM t WHERE n = ${n}`)).map(({ id }) => String(id));

beforeAll(async () => {
  const prepare = (dataDir: string) => {
    const file = join(dataDir, 'pg_hba.conf');
    // For a role with a SCRAM secret, the method md5 uses SCRAM.
    const lines = 'local all scram,changing,md5,fancy,hyphen md5\nhost all scram,changing,md5,fancy,hyphen all md5\n';
    writeFileSync(file, lines + readFileSync(file, 'utf8'));
    return Promise.resolve();
  };
  cluster = await (await startCluster({ asSuperuser: true, relays: false, prepare })).ready();
  await direct(SCHEMA);
  taps = [1, 2, 3].map((node) => new Tap(addressOf(cluster, node).port));
  seeds = await Promise.all(taps.map((tap) => tap.listen()));
  router = await startRouter(cluster, { seeds });
  routers = { unlocked: router, writes: await startRouter(cluster, { seeds, repeats: 'writes' }) };
});

const restore = () => Promise.all(taps.map((tap) => tap.restore()));

afterEach(async () => {
  await restore();
  await router.closeClients();
  router = routers.unlocked;
});

afterAll(async () => {
  await Promise.all(Object.values(routers).map((one) => one.stop()));
  for (const tap of taps) tap.close();
  await cluster.stop();
});

async function usedTap(): Promise<Tap> {
  await restore();
  const used = () => taps.filter(({ sessions }) => sessions > 0);
  await waitFor('one node has the sessions', () => used().length === 1);
  return used()[0];
}

const loseNode = async (): Promise<void> => (await usedTap()).lose();

async function move(): Promise<void> {
  await router.allCanMove();
  await loseNode();
}

/** Makes the sessions leave their node between two transactions. */
async function drain(): Promise<void> {
  const tap = await usedTap();
  tap.isDraining = true;
  await waitFor('the sessions have left', () => tap.sessions === 0);
}

/** Loses a node at the first message that `cut` selects. */
function cutAt(cut: Cut): { isDone: boolean } {
  const state = { isDone: false };
  for (const tap of taps)
    tap.cut = (message, to) => {
      const verdict = !state.isDone && cut(message, to);
      state.isDone ||= verdict !== false;
      return verdict;
    };
  return state;
}

const cutReply = (text: string) => cutAt((message, to) => to === 'router' && message.includes(text));

async function raw(port = router.port, parameters = {}) {
  const client = await RawClient.connect(port, parameters);
  onTestFinished(() => client.destroy());
  const replies = async (count = 1) => {
    await waitFor(
      'the reply',
      () => client.closed || client.received.filter(({ type }) => type === 'Z').length >= count,
    );
    return transcript(client.take()).map((line) => line.replace(/^(T|G|E \w+ \w+) .*/, '$1'));
  };
  const ask = (...messages: Buffer[]) => (client.send(...messages), replies());
  return Object.assign(client, { replies, ask, query: (sql: string) => ask(send.query(sql)) });
}

/** Runs a long statement, and cancels it. */
async function cancel(client: Awaited<ReturnType<typeof raw>>) {
  client.send(send.query(`DO $$ BEGIN RAISE NOTICE 'begun'; PERFORM pg_sleep(1000); END $$`));
  await waitFor('the statement runs', () => client.received.length > 0);
  await cancelOnServer({ host: '127.0.0.1', port: router.port }, client.backendPid, client.backendKey);
  return await client.replies();
}

describe('a session between transactions', () => {
  it('keeps its role, its settings and its prepared statements, also over two moves', async () => {
    const client = await router.connect();
    const n = ++serial;
    await client.query(`INSERT INTO t (n) VALUES (${n}); PREPARE p (int) AS SELECT $1 + 1; PREPARE gone AS SELECT`);
    const named = { name: 'named', text: 'SELECT tenant, $1::mood FROM secrets', values: ['good'] };
    await client.query(named);
    await client.query(`DEALLOCATE gone; SET search_path = "a'ö", public; SET TIME ZONE -3; SET log_statement = ddl;
      SET default_transaction_isolation = 'repeatable read'; SET default_transaction_read_only = on;
      SET app.tenant = a; SET ROLE tenant`);
    const state = `SELECT concat_ws('|', current_user, session_user, current_setting('default_transaction_read_only'),
      (SELECT array_agg(name || setting ORDER BY name) FROM pg_settings WHERE source = 'session'),
      (SELECT array_agg(name ORDER BY name) FROM pg_prepared_statements))`;
    const before = await client.value(state);
    for (let moves = 0; moves < 2; moves++) {
      const port = await client.value('SHOW port');
      await move();
      expect(await client.value('SHOW port')).not.toBe(port);
      expect(await client.value(state)).toBe(before);
      expect((await client.query(named)).rows).toEqual([{ tenant: 'a', mood: 'good' }]);
      expect(await client.value('EXECUTE p (1)')).toBe(2);
    }
    expect(await idsOf(n)).toHaveLength(1);
  });

  it.each([
    [`SELECT enter('x')`, 'in.function'],
    [`SELECT nested('x')`, 'in.function'],
    [`SELECT standard('x')`, 'in.standard'],
    [`SELECT dynamic('x')`, 'in_dynamic.x'],
    [`TABLE entering`, 'in.view'],
    [`INSERT INTO parent VALUES (1)`, 'in_trigger.x'],
    [`DO $$ BEGIN PERFORM set_config('in.do', 'x', false); END $$`, 'in.do'],
    [`SELECT set_config($1, 'x', false)`, 'in.parameter'],
    [`PREPARE p AS SELECT enter('x') | EXECUTE p`, 'in.function'],
    [`SET a.b = x | BEGIN | SET a.b = y | ROLLBACK`, 'a.b'],
    [`BEGIN | SELECT enter('x') | SAVEPOINT s | SELECT enter('y') | ROLLBACK TO s | COMMIT`, 'in.function'],
    [`SET a.b = x | BEGIN | SET LOCAL a.b = y | INSERT INTO t DEFAULT VALUES | COMMIT`, 'a.b'],
    [`SET SESSION AUTHORIZATION tenant | SET /* */ "A" . b TO x`, 'a.b'],
    [`CREATE TEMP TABLE x () | LISTEN x | SELECT pg_advisory_lock(5) | DISCARD ALL | SET a.b = x`, 'a.b'],
  ])('keeps the setting of: %s', async (statements, name) => {
    const client = await router.connect();
    for (const sql of statements.split(' | ')) await client.query(sql, sql.includes('$1') ? [name] : []);
    const user = await client.value('SELECT session_user');
    await move();
    expect(await client.value(`SHOW "${name}"`)).toBe('x');
    expect(await client.value('SELECT session_user')).toBe(user);
  });

  it.each([
    ['CREATE TEMP TABLE x ()', 'temporary objects'],
    ['CREATE FUNCTION pg_temp.f() RETURNS int RETURN 1', 'temporary objects'],
    ['LISTEN x', 'listens'],
    ['DECLARE c CURSOR WITH HOLD FOR SELECT 1', 'WITH HOLD'],
    ['SELECT pg_advisory_lock(1)', 'advisory locks'],
    ['SELECT locks()', 'advisory locks'],
    ['BEGIN; SELECT pg_advisory_lock(2); ROLLBACK', 'advisory locks'],
    ['BEGIN; SELECT pg_advisory_lock(3)', 'session-level lock'],
    [`SELECT computed('x')`, 'not known'],
    ['SELECT setseed(0.5)', 'not known'],
    ['SELECT dblink_get_connections()', 'not known'],
    [`SELECT pg_prewarm('one')`, 'function "pg_prewarm"'],
    ['SELECT indirect()', 'function "run"'],
    ['BEGIN; SELECT pg_advisory_xact_lock(9)', 'lock that cannot move'],
    ['BEGIN; SELECT FROM one FOR NO KEY UPDATE', 'lock that cannot move'],
    ['BEGIN; LOCK one IN SHARE MODE', 'lock that cannot move'],
  ])('ends with the reason after: %s', async (sql, reason) => {
    const client = await router.connect();
    await client.query(sql);
    const held = [{ user: 'postgres', database: 'postgres', reason: expect.stringContaining(reason) as string }];
    await expect.poll(() => router.heldSessions()).toMatchObject(held);
    await loseNode();
    expect(await client.ended).toMatchObject({ code: '57P01', detail: expect.stringContaining(reason) as string });
  });

  it.each([
    [`SELECT set_limit(0.5), 'a' % 'b', 'a=>b'::hstore, '{1}'::int[] # 1`, 'SELECT show_limit()', 0.5],
    [`INSERT INTO audited VALUES ('x')`, 'SELECT 1', 1],
  ])('moves after: %s', async (sql, check, value) => {
    const client = await router.connect();
    await client.query(sql);
    await move();
    expect(await client.value(check)).toBe(value);
  });

  it('keeps currval() and lastval() over planned moves, but never an outdated value', async () => {
    await direct('CREATE SEQUENCE "Other"');
    const client = await router.connect();
    const taken = [await client.value(`SELECT nextval('"Other"')`), await client.value(`SELECT nextval('t_id_seq')`)];
    const named = { name: 'last', text: 'SELECT lastval()' };
    await client.query(named);
    for (let moves = 0; moves < 2; moves++) {
      await drain();
      expect((await client.query(named)).rows).toEqual([{ lastval: taken[1] }]);
      expect(await client.value(`SELECT pg_catalog.currval('public."Other"')`)).toBe(taken[0]);
    }
    const next = await client.value(`SELECT nextval('t_id_seq')`);
    expect(await client.value('SELECT lastval()')).toBe(next);
    await move();
    await expect(client.query('SELECT lastval()')).rejects.toMatchObject({ code: '55000' });
  });

  it('keeps only lastval() in a database with more than 500 sequences', async () => {
    await direct(`CREATE SCHEMA many ${Array.from({ length: 501 }, (_, n) => `CREATE SEQUENCE s${n}`).join(' ')}`);
    onTestFinished(async () => {
      await direct('DROP SCHEMA many CASCADE');
    });
    const client = await router.connect();
    const taken = await client.value(`SELECT nextval('t_id_seq')`);
    await router.allCanMove();
    await drain();
    expect(await client.value('SELECT lastval()')).toBe(taken);
    await expect(client.query(`SELECT currval('t_id_seq')`)).rejects.toMatchObject({ code: '55000' });
  });

  it('is reached by pg_cancel_backend() with the process ID of its login', async () => {
    const client = await raw();
    await drain();
    client.send(send.query(`DO $$ BEGIN RAISE NOTICE 'begun'; PERFORM pg_sleep(1000); END $$`));
    await waitFor('the statement runs', () => client.received.length > 0);
    expect(await direct(`SELECT pg_cancel_backend(${client.backendPid}) AS sent`)).toEqual([{ sent: true }]);
    expect(await client.replies()).toContain('E ERROR 57014');
  });

  it('is ended by pg_terminate_backend() with the process ID of its login', async () => {
    const client = await raw();
    await drain();
    expect(await direct(`SELECT pg_terminate_backend(${client.backendPid}) AS sent`)).toEqual([{ sent: true }]);
    expect(await client.replies()).toEqual(['E FATAL 57P01']);
  });

  it('ends if a prepared statement is too large to keep', async () => {
    const client = await router.connect();
    await client.query({ name: 'large', text: `SELECT length('${'x'.repeat(1_100_000)}')` });
    await loseNode();
    expect(await client.ended).toMatchObject({ code: '57P01', detail: expect.stringContaining('prepared') as string });
  });

  it('gets an error from currval(), and no value of another session', async () => {
    const client = await router.connect();
    await client.query(`SELECT nextval('t_id_seq')`);
    await move();
    for (const call of [`currval('t_id_seq')`, 'lastval()'])
      await expect(client.query(`SELECT ${call}`)).rejects.toMatchObject({ code: '55000' });
  });

  it('waits until the new node has committed its own writes', async () => {
    const [client, n] = [await router.connect({ application_name: 'moved' }), ++serial];
    await client.query(`SET synchronous_commit = local; INSERT INTO t VALUES (0, 0)`);
    const port = Number(await client.value('SHOW port'));
    const others = [1, 2, 3].map((id) => cluster.node(id)).filter(({ postgresPort }) => postgresPort !== port);
    const committers = `SELECT pid FROM pg_stat_activity WHERE application_name LIKE 'pgmm committer%'`;
    const found = (await Promise.all(others.map(({ postgresUri }) => queryOnce(postgresUri, committers)))).flat();
    const signal = (name: string) => found.forEach(({ pid }) => process.kill(Number(pid), name));
    signal('SIGSTOP');
    onTestFinished(() => signal('SIGCONT'));
    await client.query(`INSERT INTO t VALUES (0, ${n})`);
    await move();
    const count = client.value(`SELECT count(*) FROM t WHERE n = ${n}`);
    const waits = `SELECT FROM multimaster.activity
      WHERE application_name = 'moved' AND state LIKE 'idle%' AND node IN (${others.map(({ id }) => id).join()})
        AND state_change < now() - '0.5s'::interval`;
    await Promise.race([count, waitFor('the session waits', async () => (await direct(waits)).length > 0)]);
    signal('SIGCONT');
    expect(await count).toBe('1');
  });

  it('keeps a setting of a function that another session has just created', async () => {
    const client = await router.connect();
    await direct(`CREATE FUNCTION fresh() RETURNS text RETURN set_config('in.fresh', 'x', false)`);
    await client.query('SELECT fresh()');
    await move();
    expect(await client.value('SHOW "in.fresh"')).toBe('x');
  });

  it('keeps the unnamed statement, and reports a changed result type as PostgreSQL does', async () => {
    await direct('CREATE TABLE altered (n int)');
    const client = await raw();
    await client.ask(send.parse('TABLE altered', 's'), send.describe('s', 'S'), send.parse('SELECT 7'), send.sync());
    await direct('ALTER TABLE altered ALTER n TYPE bigint');
    await move();
    expect(await client.ask(send.bind(), send.execute(), send.sync())).toContain('D |7');
    expect(await client.ask(send.bind([], 's'), send.execute(), send.sync())).toEqual(['E ERROR 0A000', 'Z I']);
    await direct('ALTER TABLE altered ALTER n TYPE int');
    expect(await client.ask(send.bind([], 's'), send.execute(), send.sync())).toEqual(['2', 'C SELECT 0', 'Z I']);
  });

  describe.each([
    ['role', 'ROLE tenant', 'TABLE private.one', 'E ERROR 42501'],
    ['search_path', 'ROLE tenant; SET LOCAL search_path = private', 'SELECT v FROM one', 'E ERROR 42703'],
  ])('with a statement that needs another %s', (_, setting, text, outside) => {
    const USE = [send.bind([], 's'), send.execute()];
    const ROW = ['2', 'D |private', 'C SELECT 1'];

    async function moved() {
      const client = await raw(router.port, { user: 'web', database: 'postgres' });
      await client.query(`BEGIN; SET LOCAL ${setting}`);
      await client.ask(send.parse(text, 's'), send.describe('s', 'S'), send.sync());
      await client.query('COMMIT');
      await move();
      return client;
    }

    it("prepares it at its next use, with PostgreSQL's error until it is valid", async () => {
      const client = await moved();
      expect(await client.ask(...USE, send.sync())).toEqual([outside, 'Z I']);
      expect(await client.ask(send.run('SELECT 1/0'), ...USE, send.sync())).toEqual(['1', 'E ERROR 22012', 'Z I']);
      expect(await client.ask(send.parse('SELECT', 's'), send.sync())).toEqual(['E ERROR 42P05', 'Z I']);
      expect(await client.query('EXECUTE s')).toContain('E ERROR 42704');
      await move();
      const begin = `BEGIN; SET LOCAL ${setting}`.split('; ').map((sql) => send.run(sql));
      const reply = await client.ask(...begin, ...USE, ...USE, send.run('COMMIT'), send.sync());
      expect(reply.slice(3 * begin.length)).toEqual([...ROW, ...ROW, '1', '2', 'C COMMIT', 'Z I']);
    });

    it('prepares it again when its transaction runs again', async () => {
      const client = await moved();
      await client.query(`BEGIN; SET LOCAL ${setting}`);
      expect(await client.ask(...USE, send.sync())).toEqual([...ROW, 'Z T']);
      await move();
      expect(await client.ask(...USE, send.sync())).toEqual([...ROW, 'Z T']);
    });

    it('does not bring it back after DEALLOCATE', async () => {
      const client = await moved();
      await client.query(`BEGIN; SET LOCAL ${setting}; DEALLOCATE s`);
      expect(await client.ask(...USE, send.sync())).toEqual(['E ERROR 26000', 'Z E']);
    });
  });

  it('moves while its node analyzes a schema change, unless that has given a statement other effects', async () => {
    await direct(`CREATE FUNCTION changes() RETURNS text RETURN ''`);
    const [plain, affected] = [await router.connect(), await router.connect()];
    await plain.query('SET a.b = kept');
    await router.allCanMove();
    const used = taps.findIndex(({ sessions }) => sessions > 0) + 1;
    const { postgresUri } = cluster.node(used);
    const analyzes = `SELECT pid FROM pg_stat_activity WHERE application_name = 'pgmm control'
      AND datname = 'postgres'`;
    const [{ pid }] = await queryOnce(postgresUri, analyzes);
    process.kill(Number(pid), 'SIGSTOP');
    onTestFinished(() => void process.kill(Number(pid), 'SIGCONT'));
    const change = `CREATE OR REPLACE FUNCTION changes() RETURNS text RETURN set_config('in.changed', 'x', false)`;
    await queryOnce(cluster.node((used % 3) + 1).uri, change);
    await Promise.all([plain.query('SELECT 1'), affected.query('SELECT changes()')]);
    await loseNode();
    expect(await plain.value('SHOW a.b')).toBe('kept');
    expect(await affected.ended).toMatchObject({ detail: expect.stringContaining('other effects') as string });
  });

  it('moves after a failed Query that followed a Parse without Sync', async () => {
    const client = await raw();
    await client.ask(send.parse('SELECT 7', 's'), send.describe('s', 'S'), send.flush(), send.query('SELECT 1/0'));
    await move();
    expect(await client.ask(send.bind([], 's'), send.execute(), send.sync())).toContain('D |7');
  });

  it('ends if a type has another OID on the other nodes', async () => {
    const everywhere = (sql: (node: number) => string) =>
      Promise.all(
        [1, 2, 3].map((node) =>
          queryOnce(
            cluster.node(node).postgresUri,
            `SET session_replication_role = replica; SET multimaster.quiet = on; ${sql(node)}`,
          ),
        ),
      );
    await everywhere((node) => `${'CREATE DOMAIN d int; DROP DOMAIN d;'.repeat(50 * node)} CREATE DOMAIN d int`);
    onTestFinished(async () => {
      await everywhere(() => 'DROP DOMAIN d');
    });
    const client = await router.connect();
    await move();
    expect(await client.ended).toMatchObject({ detail: expect.stringContaining('other OIDs') as string });
  });

  it('does not survive pg_terminate_backend() or idle_session_timeout', async () => {
    const [terminated, idle] = [await router.connect(), await router.connect()];
    await idle.query('SELECT pg_terminate_backend($1)', [await terminated.value('SELECT pg_backend_pid()')]);
    expect(await terminated.ended).toMatchObject({ message: 'terminating connection due to administrator command' });
    await idle.query(`SET idle_session_timeout = '2s'`);
    expect(await idle.ended).toMatchObject({ code: '57P05' });
  });
});

describe('logins', () => {
  it('use SCRAM with the password of the client, on each node', async () => {
    await expect(router.connect({ user: 'scram', password: 'wrong' })).rejects.toMatchObject({ code: '28P01' });
    const client = await router.connect({ user: 'scram', password: 'pässword' });
    await move();
    expect(await client.value('SELECT current_user')).toBe('scram');
  });

  it.each([
    ['fancy', 'x²🙂'],
    ['hyphen', '\u00ad'],
  ])('use the password of %s unchanged, because SASLprep rejects it', async (user, password) => {
    const client = await router.connect({ user, password });
    expect(await client.value('SELECT current_user')).toBe(user);
  });

  it('get no default that is newer than the first, also after RESET', async () => {
    await direct(`ALTER ROLE defaults SET lock_timeout = '7s'; ALTER ROLE defaults SET unlisted.name = old`);
    const client = await router.connect({ user: 'defaults' });
    const names = ['lock_timeout', 'unlisted.name', 'statement_timeout', 'search_path', 'DateStyle'];
    const values = `SELECT ARRAY[${names.map((name) => `current_setting('${name}' || '')`).join()}]`;
    const before = await client.value(values);
    await direct(`ALTER ROLE defaults RESET ALL; ALTER ROLE defaults SET statement_timeout = '9s';
      ALTER ROLE defaults SET search_path = private; ALTER ROLE defaults SET DateStyle = German`);
    for (const step of [drain, () => client.query('RESET ALL'), move]) {
      await step();
      expect(await client.value(values)).toEqual(before);
    }
  });

  it('use MD5 where the node asks for it', async () => {
    const client = await router.connect({ user: 'md5', password: 'weak' });
    await move();
    expect(await client.value('SELECT current_user')).toBe('md5');
  });

  it('are refused for replication', async () => {
    await expect(queryOnce(`${router.uri}?replication=database`, 'IDENTIFY_SYSTEM')).rejects.toThrow('replication');
  });

  it("do not run a role's code to read or restore its state, and give it no other role", async () => {
    await direct('CREATE SCHEMA trap AUTHORIZATION scram');
    const client = await router.connect({ user: 'scram', password: 'pässword' });
    const raises = `LANGUAGE plpgsql AS 'BEGIN RAISE EXCEPTION ''run as %'', current_user; END'`;
    for (const head of ['current_setting(text, bool)', 'set_config(text, text, bool)', 'encode(bytea, text)'])
      await direct(`SET ROLE scram; CREATE FUNCTION trap.${head} RETURNS text ${raises}`);
    await client.query(`CREATE FUNCTION trap.equal(text, text) RETURNS bool ${raises};
      CREATE OPERATOR trap.= (FUNCTION = trap.equal, LEFTARG = text, RIGHTARG = text)`);
    await client.query(`SET search_path = trap, pg_catalog; SET a.b = $$'; SET ROLE postgres; --$$`);
    await move();
    expect(await client.value('SHOW a.b')).toBe(`'; SET ROLE postgres; --`);
    await expect(client.query('SET SESSION AUTHORIZATION postgres')).rejects.toMatchObject({ code: '42501' });
    await direct('DROP SCHEMA trap CASCADE');
  });

  it("keep the role's former defaults, but not a role that was revoked", async () => {
    await direct(`ALTER ROLE scram SET app.tenant = a; GRANT tenant TO scram`);
    const client = await router.connect({ user: 'scram', password: 'pässword' });
    await client.query('SET ROLE tenant');
    await direct('ALTER ROLE scram RESET app.tenant');
    await move();
    expect((await client.query('TABLE secrets')).rows).toEqual([{ tenant: 'a' }]);
    await direct('REVOKE tenant FROM scram');
    await move();
    expect(await client.ended).toMatchObject({ detail: expect.stringContaining('denied to set role') as string });
  });

  it('fail after a change of the password', async () => {
    const client = await router.connect({ user: 'changing', password: 'old' });
    await direct(`ALTER ROLE changing PASSWORD 'new'`);
    await expect.poll(router.heldSessions).toMatchObject([{ user: 'changing' }]);
    await loseNode();
    expect(await client.ended).toMatchObject({ detail: expect.stringContaining('authentication failed') as string });
  });
});

describe('a commit in flight', () => {
  const insert = (n: number) => `INSERT INTO t (n) VALUES (${n})`;
  const cases: [string, (n: number) => { before?: string; messages: Buffer[] }, string][] = [
    ['a Query', (n) => ({ messages: [send.query(`${insert(n)} RETURNING id`)] }), 'T,D |ID,C INSERT 0 1,Z I'],
    [
      'a batch',
      (n) => ({ messages: [send.run(`${insert(n)} RETURNING id`), send.sync()] }),
      '1,2,D |ID,C INSERT 0 1,Z I',
    ],
    ['COMMIT', (n) => ({ before: `BEGIN; ${insert(n)}`, messages: [send.query('COMMIT')] }), 'C COMMIT,Z I'],
    [
      'a bound COMMIT',
      (n) => ({
        before: `BEGIN; SET a.b = ${n}; SET LOCAL a.b = 0; ${insert(n)}`,
        messages: [send.run('COMMIT'), send.sync()],
      }),
      '1,2,C COMMIT,Z I',
    ],
    [
      'a script',
      (n) => ({ messages: [send.query(`BEGIN; ${insert(n)}; COMMIT`)] }),
      'C BEGIN,C INSERT 0 1,C COMMIT,Z I',
    ],
    [
      'a Query before the Sync',
      (n) => ({ messages: [send.run(insert(n)), send.query('SELECT 1')] }),
      '1,2,C INSERT 0 1,T,D |1,C SELECT 1,Z I',
    ],
    [
      'COPY',
      (n) => ({
        messages: [
          send.run('COPY t (n) FROM STDIN'),
          send.sync(),
          send.copyData(`${n}\n`),
          send.copyDone(),
          send.sync(),
        ],
      }),
      '1,2,G,C COPY 1,Z I',
    ],
  ];

  it.each([
    ...cases.map((one) => ['unlocked', ...one] as const),
    ...cases.filter(([, build]) => build(0).before !== undefined).map((one) => ['writes', ...one] as const),
  ])('has its true reply if %s repeat, whichever message of %s is lost', async (repeats, _, build, expected) => {
    router = routers[repeats];
    const client = await raw();
    const mayFail = repeats === 'unlocked' && build(0).before !== undefined;
    const counts = { failed: 0, committed: 0 };
    let position = 0;
    for (let wasCut = true; wasCut; position++) {
      const n = ++serial;
      const { before, messages } = build(n);
      await client.query('SELECT');
      await router.allCanMove();
      if (before !== undefined) await client.query(before);
      let left = position;
      const cut = cutAt(() => left-- === 0);
      const reply = await client.ask(...messages);
      wasCut = cut.isDone;
      await restore();
      const ids = await idsOf(n);
      if (mayFail && wasCut && ids.length === 0) {
        expect({ position, reply: reply.slice(-2) }).toEqual({ position, reply: ['E ERROR 40001', 'Z I'] });
        expect(await client.query('SHOW a.b')).not.toContain(`D |${n}`);
        counts.failed++;
        continue;
      }
      counts.committed += Number(wasCut);
      expect({ position, reply: reply.join(), rows: ids.length }).toEqual({
        position,
        reply: expected.replace('ID', ids[0]),
        rows: 1,
      });
      if (before?.includes('SET') === true) expect(await client.query('SHOW a.b')).toContain(`D |${n}`);
    }
    expect(position).toBeGreaterThan(5);
    expect([counts.failed > 0, counts.committed > 0]).toEqual([mayFail, true]);
  });

  it.each(['INSERT', 'acknowledge'])('happens once if the old node gets the %s after the repetition', async (text) => {
    const [client, n] = [await router.connect(), ++serial];
    const cut = cutAt((message, to) => to === 'node' && message.includes(text) && 'late');
    await client.query(insert(n));
    await restore();
    await waitFor(
      'no transaction is in doubt',
      async () => (await direct('SELECT multimaster.in_doubt()')).length === 0,
    );
    expect([cut.isDone, (await idsOf(n)).length]).toEqual([true, 1]);
  });

  it('happens once if the old node gets the acknowledgment while the router asks for the outcome', async () => {
    const [client, n] = [await router.connect(), ++serial];
    let restored: Promise<unknown> | undefined;
    for (const tap of taps)
      tap.cut = (message) => {
        if (message.includes('in progress')) restored ??= restore();
        return message.includes('acknowledge') && 'late';
      };
    await client.query(insert(n));
    expect([await restored, await idsOf(n)].map((list) => (list as unknown[]).length)).toEqual([3, 1]);
  });

  it('gets the end of a long reply', async () => {
    const [client, n] = [await router.connect(), ++serial];
    const cut = cutReply('INSERT 0 300');
    const { rows } = await client.query(
      `INSERT INTO t (n) SELECT ${n} FROM generate_series(1, 300) RETURNING repeat('x', 9000)`,
    );
    expect([cut.isDone, rows.length, (await idsOf(n)).length]).toEqual([true, 300, 300]);
  });

  it('is answered even if the session then ends', async () => {
    const client = await raw();
    await client.query('LISTEN x');
    cutReply('INSERT 0 1');
    client.send(send.query(insert(++serial)));
    expect(await client.replies(2)).toEqual(['C INSERT 0 1', 'Z I', 'E FATAL 57P01']);
  });

  it.each([`BEGIN; $; COMMIT; SELECT 'final'`, `DO 'BEGIN $; COMMIT; RAISE NOTICE ''final''; END'`])(
    'gives 08007 and does not run again in the middle of: %s',
    async (sql) => {
      const [client, n] = [await router.connect(), ++serial];
      cutReply('final');
      await expect(client.query(sql.replace('$', insert(n)))).rejects.toMatchObject({ code: '08007' });
      expect(await idsOf(n)).toHaveLength(1);
    },
  );

  it('gives 08007 with the gid if no node answers', async () => {
    const lonely = await startRouter(cluster, { seeds: [seeds[0]], timeout: 5000 });
    onTestFinished(() => lonely.stop());
    const client = await lonely.connect();
    cutReply('INSERT 0 1');
    await expect(client.query(insert(++serial))).rejects.toMatchObject({
      code: '08007',
      detail: expect.stringContaining(`outcome('pgmm:`) as string,
    });
  });

  it('completes a long pipeline', async () => {
    const [client, n] = [await raw(), ++serial];
    let left = 20;
    const cut = cutAt((message, to) => to === 'router' && message.includes('INSERT') && --left === 0);
    client.send(...Array.from({ length: 50 }, () => [send.run(insert(n).padEnd(9000)), send.sync()]).flat());
    expect((await client.replies(50)).join()).toBe(Array(50).fill('1,2,C INSERT 0 1,Z I').join());
    expect([cut.isDone, (await idsOf(n)).length]).toEqual([true, 50]);
  });
});

describe.each(REPETITIONS)('an open transaction, if %s repeat,', (repeats) => {
  /** A statement that does not itself keep its block from running again. */
  const work = (n: number) => (repeats === 'writes' ? `INSERT INTO t (n) VALUES (${n})` : `SELECT ${n} FROM one`);

  beforeEach(() => {
    router = routers[repeats];
  });

  it('runs again with its savepoints, errors and statements', async () => {
    const [client, n] = [await raw(), ++serial];
    for (const sql of ['BEGIN', work(n), 'TABLE one', 'SAVEPOINT s', 'SELECT 1/0', 'ROLLBACK TO s'])
      await client.query(sql);
    await client.ask(send.parse('VALUES (2)', 's'), send.bind([], 's'), send.execute(), send.sync());
    await move();
    expect(await client.ask(send.bind([], 's'), send.execute(), send.sync())).toContain('D |2');
    expect(await client.query('COMMIT')).toEqual(['C COMMIT', 'Z I']);
    expect(await idsOf(n)).toHaveLength(Number(repeats === 'writes'));
  });

  it.each([
    ['INSERT INTO t DEFAULT VALUES RETURNING id', 'COMMIT', 'Z I'],
    ['SELECT random()', 'SELECT', 'Z E'],
    ['DECLARE c CURSOR FOR TABLE one', 'FETCH c', 'Z E'],
    [`DO 'DECLARE c refcursor := ''c''; BEGIN OPEN c FOR TABLE one; END'`, 'FETCH c', 'Z E'],
    [`SELECT repeat('x', 3000000)`, 'COMMIT', 'Z I'],
    ['SAVEPOINT s; SELECT random(); SELECT 1/0', 'ROLLBACK TO s', 'Z E'],
  ])('gets 40001 and keeps its session after: %s', async (sql, next, status) => {
    const [client, n] = [await raw(), ++serial];
    await client.query('SET a.b = before');
    await client.query(`BEGIN; SET a.b = during; ${work(n)}`);
    await client.ask(send.parse('SHOW a.b', 's'), send.sync());
    await client.query(sql);
    await move();
    expect(await client.query(next)).toEqual(['E ERROR 40001', status]);
    await client.query('COMMIT');
    expect(await client.ask(send.bind([], 's'), send.execute(), send.sync())).toContain('D |before');
    expect(await idsOf(n)).toEqual([]);
  });

  it.each<[string, Buffer[][], string]>([
    ['a snapshot', [[send.query('BEGIN ISOLATION LEVEL REPEATABLE READ')], [send.query('SELECT')]], 'E ERROR 40001'],
    [
      'a snapshot by default',
      [[send.query('SET default_transaction_isolation = serializable')], [send.query('BEGIN; SELECT')]],
      'E ERROR 40001',
    ],
    [
      'a portal with further rows',
      [[send.query('BEGIN')], [send.parse('VALUES (1), (2)'), send.bind(), send.execute('', 1), send.sync()]],
      'E ERROR 40001',
    ],
    [
      'a snapshot of a FunctionCall',
      [[send.query('BEGIN ISOLATION LEVEL REPEATABLE READ')], [OPEN_OBJECT]],
      'E ERROR 40001',
    ],
    [
      'a large object with further bytes',
      [[send.query('BEGIN')], [OPEN_OBJECT], [send.functionCall(LOREAD, '0', '3')]],
      'E ERROR 40001',
    ],
    ['a large object that it has yet to read', [[send.query('BEGIN')], [OPEN_OBJECT]], 'D |1'],
    ['no snapshot yet', [[send.query('BEGIN ISOLATION LEVEL REPEATABLE READ; SET LOCAL a.b = c')]], 'D |1'],
  ])('does not get other rows under its old snapshot: %s', async (_, requests, expected) => {
    const client = await raw();
    for (const messages of requests) await client.ask(...messages);
    await move();
    expect(await client.query('TABLE one')).toContain(expected);
  });

  type Act = (client: Awaited<ReturnType<typeof raw>>) => Promise<unknown>;
  it.each<[string, Act]>([
    ['a cancelled statement', (client) => cancel(client)],
    ['a failed COPY', (client) => client.ask(send.query('COPY t (n) FROM STDIN'), send.copyData('x\n'))],
    ['an external effect of a statement with a quoted name', (client) => client.query('EXECUTE "Reload"')],
    ...[
      `SELECT setval('ticket', 100)`,
      `SELECT pg_catalog."setval"('ticket', 100, false)`,
      `DO $$ BEGIN PERFORM setval('ticket', 100); END $$`,
      'SELECT reset_ticket()',
      'TABLE resetting',
      'INSERT INTO reset_by_default DEFAULT VALUES',
    ].map((sql): [string, Act] => [sql, (client) => client.query(sql)]),
  ])('does not run again after %s', async (_, act) => {
    const client = await raw();
    await client.query('PREPARE "Reload" AS SELECT pg_reload_conf()');
    await client.query('BEGIN; SAVEPOINT s');
    await act(client);
    const failed = async () => (await router.metrics('moves_total{result="failed"}'))[0];
    const before = await failed();
    await move();
    await waitFor('the session has moved', async () => (await failed()) > before);
    expect(await client.query('ROLLBACK TO s')).toEqual(['E ERROR 40001', 'Z E']);
  });
});

describe('an open transaction', () => {
  it('keeps its session if it has closed a statement by DEALLOCATE', async () => {
    const client = await raw();
    await client.ask(send.parse('SELECT', 'pdo_stmt_1'), send.sync());
    for (const sql of ['BEGIN', 'SELECT random()', 'DEALLOCATE pdo_stmt_1']) await client.query(sql);
    await move();
    expect(await client.query('COMMIT')).toEqual(['E ERROR 40001', 'Z I']);
    expect(await client.ask(send.parse('SELECT', 'pdo_stmt_1'), send.sync())).toEqual(['1', 'Z I']);
  });

  it('does not run a statement again whose cancellation the client has yet to learn of', async () => {
    const [client, n] = [await raw(), ++serial];
    let hasFailed = false;
    const cut = cutAt(
      (message, to) => to === 'router' && (hasFailed || ((hasFailed = message.includes('57014')), false)),
    );
    client.send(send.query(`INSERT INTO t (n) SELECT ${n} FROM pg_sleep(1000)`));
    const signal = `SELECT multimaster.cancel_backend(node, pid) FROM multimaster.activity WHERE wait_event = 'PgSleep'
      AND query ~ '^INSERT'`;
    await waitFor('the statement is cancelled', async () => (await direct(signal)).length > 0);
    expect(await client.replies()).toEqual(['E ERROR 57014', 'Z I']);
    expect([cut.isDone, await idsOf(n)]).toEqual([true, []]);
  });

  it('continues a result in the middle, unless its first rows have changed', async () => {
    const client = await router.connect();
    const cut = cutReply('row 2000');
    const { rows } = await client.query<{ v: string }>(`SELECT 'row ' || i AS v FROM generate_series(0, 2999) i`);
    expect([cut.isDone, rows.length, rows.every(({ v }, i) => v === `row ${i}`)]).toEqual([true, 3000, true]);
    await restore();
    cutReply('row 2000');
    await expect(client.query(`SELECT 'row ' || i, random() FROM generate_series(0, 2999) i`)).rejects.toMatchObject({
      code: '40001',
    });
    expect(await client.value('SELECT 1')).toBe(1);
  });

  it('gets 40001 if the same request loses two nodes', async () => {
    const client = await router.connect();
    for (const tap of taps) tap.cut = (message, to) => to === 'node' && message.includes('poison');
    await expect(client.query(`SELECT 'poison'`)).rejects.toMatchObject({ code: '40001' });
    expect(await client.value('SELECT 1')).toBe(1);
  });

  it('fails a COPY that is too large to keep, and ignores the rest of its data', async () => {
    const [client, n] = [await raw(), ++serial];
    const data = Array.from({ length: 40 }, () => send.copyData(`${String(n).padEnd(50_000)}\n`));
    cutAt((message) => message.includes('-7'));
    const copy = [send.query('COPY t (n) FROM STDIN'), ...data, send.copyData('-7\n'), ...data, send.copyDone()];
    expect((await client.ask(...copy)).slice(-2)).toEqual(['E ERROR 40001', 'Z I']);
    expect(await client.query(`SELECT count(*) FROM t WHERE n = ${n}`)).toContain('D |0');
  });

  it.each([
    // The tag SELECT 1 would also match the router's own queries, if the session moves just then.
    [`SELECT pg_reload_conf(), 'reloaded'`, 'reloaded'],
    ['CREATE INDEX CONCURRENTLY ON one (n)', 'CREATE INDEX'],
  ])('does not run twice: %s', async (sql, tag) => {
    const client = await router.connect();
    cutReply(tag);
    await expect(client.query(sql)).rejects.toMatchObject({ code: '08007' });
    expect(await client.value('SELECT 1')).toBe(1);
  });

  it('does not report a rollback of a write to a foreign table', async () => {
    await direct(`CREATE EXTENSION postgres_fdw; CREATE SERVER other FOREIGN DATA WRAPPER postgres_fdw
      OPTIONS (host '127.0.0.1', port '${cluster.node(1).postgresPort}', dbname 'template1');
      CREATE USER MAPPING FOR postgres SERVER other; CREATE FOREIGN TABLE remote (n int) SERVER other`);
    await queryOnce(cluster.node(1).postgresUri.replace(/postgres$/, 'template1'), 'CREATE TABLE remote (n int)');
    const client = await router.connect();
    for (const [before, sql, tag] of [
      ['SELECT', 'INSERT INTO remote VALUES (1)', 'INSERT 0'],
      ['BEGIN; INSERT INTO remote VALUES (2)', 'COMMIT', 'COMMIT'],
    ]) {
      await client.query(before);
      await router.allCanMove();
      await restore();
      cutReply(tag);
      await expect(client.query(sql)).rejects.toMatchObject({ code: '08007' });
    }
    expect(await direct('TABLE remote')).toEqual([{ n: 1 }, { n: 2 }]);
  });

  it('is rolled back if its client leaves during COPY', async () => {
    const client = await raw();
    client.send(send.query('COPY t (n) FROM STDIN'), send.copyData('1\n'), send.terminate());
    expect(await waitFor('the session ends', () => client.closed && taps.every((tap) => tap.sessions === 0))).toBe(
      true,
    );
  });

  it('gets 40001 with --no-repeat', async () => {
    const strict = await startRouter(cluster, { seeds, repeats: 'nothing' });
    onTestFinished(() => strict.stop());
    const client = await raw(strict.port);
    await client.query('BEGIN');
    await loseNode();
    expect(await client.query('COMMIT')).toEqual(['E ERROR 40001', 'Z I']);
    await strict.allCanMove();
    cutReply('SELECT 1');
    expect(await client.query('TABLE one')).toEqual(['E ERROR 40001', 'Z I']);
  });
});

describe('a transaction that has written', () => {
  beforeAll(async () => {
    await direct(`CREATE SCHEMA mutex; CREATE TABLE mutex.row AS SELECT 0 AS n; CREATE TABLE mutex.key (n int UNIQUE);
      CREATE FUNCTION mutex.write() RETURNS void LANGUAGE sql AS 'UPDATE mutex.row SET n = n';
      CREATE FUNCTION mutex.call(name text) RETURNS void LANGUAGE plpgsql AS
        $$ BEGIN EXECUTE format('SELECT mutex.%I()', name); END $$;
      CREATE FUNCTION mutex.lock_row() RETURNS void LANGUAGE sql AS 'SELECT FROM mutex.row FOR UPDATE';
      CREATE FUNCTION mutex.lock_table() RETURNS void LANGUAGE sql AS 'LOCK mutex.row IN SHARE MODE'`);
    return () => direct('DROP SCHEMA mutex CASCADE');
  });

  it('two transactions that have held one row lock at the same time do not both commit', async () => {
    const client = await raw();
    await client.query('BEGIN; UPDATE mutex.row SET n = 1');
    await router.allCanMove();
    for (const tap of taps) tap.lose();
    await direct('UPDATE mutex.row SET n = 2');
    await restore();
    expect(await client.query('COMMIT')).toEqual(['E ERROR 40001', 'Z I']);
    expect(await client.query('TABLE mutex.row')).toContain('D |2');
  });

  it.each([
    'INSERT INTO mutex.key VALUES (1)',
    'WITH gone AS (DELETE FROM mutex.row RETURNING 1) TABLE gone',
    'SELECT mutex.write()',
    'DO $$ BEGIN PERFORM mutex.write(); END $$',
    `SELECT mutex.call('lock_row')`,
    `SELECT mutex.call('lock_table')`,
    'TRUNCATE mutex.key',
    'COPY (UPDATE mutex.row SET n = n RETURNING 1) TO STDOUT',
  ])('a block gets 40001 and keeps its session after: %s', async (sql) => {
    const client = await raw();
    await client.query('BEGIN');
    expect((await client.query(sql)).at(-1)).toBe('Z T');
    const cut = cutAt((message, to) => to === 'node' && message.includes('COMMIT'));
    expect([await client.query('COMMIT'), cut.isDone]).toEqual([['E ERROR 40001', 'Z I'], true]);
    expect(await client.query('SELECT 1')).toContain('D |1');
  });

  it('a block gets 40001 after a FunctionCall that has written', async () => {
    const client = await raw();
    await client.query('BEGIN');
    expect(await client.ask(send.functionCall(LO_CREATE, '424242'))).toEqual([expect.stringMatching(/^V/), 'Z T']);
    await move();
    expect(await client.query('COMMIT')).toEqual(['E ERROR 40001', 'Z I']);
  });

  it('a block runs again in the program with --repeat-writes', async () => {
    const [port, n] = [await freePort(), ++serial];
    const words = ['router', '--repeat-writes', '--sslmode=disable', `--listen=${port}`, ...seeds.map(formatAddress)];
    const child = spawn(process.execPath, [...program(false), ...words], { stdio: 'ignore' });
    onTestFinished(async () => {
      if (child.kill('SIGKILL')) await once(child, 'exit');
    });
    const client = await waitFor('the router listens', () => raw(port));
    await client.query(`BEGIN; INSERT INTO t (n) VALUES (${n})`);
    const cut = cutAt((message, to) => to === 'node' && message.includes('COMMIT'));
    expect([await client.query('COMMIT'), cut.isDone]).toEqual([['C COMMIT', 'Z I'], true]);
    expect(await idsOf(n)).toHaveLength(1);
  });

  it('a batch gets 40001 if the client has seen its write before the Sync', async () => {
    const client = await raw();
    client.send(send.run('UPDATE mutex.row SET n = 3'), send.flush());
    await waitFor('the write is answered', () => client.received.some(({ type }) => type === 'C'));
    await loseNode();
    expect((await client.ask(send.sync())).slice(-2)).toEqual(['E ERROR 40001', 'Z I']);
    expect(await direct('SELECT FROM mutex.row WHERE n = 3')).toEqual([]);
  });

  it('a block gets 40001 if the client has seen the first rows of its write', async () => {
    const client = await raw();
    await client.query('BEGIN');
    cutReply('row 2000');
    const reply = await client.query(`INSERT INTO mutex.key SELECT generate_series(0, 2999) RETURNING 'row ' || n`);
    expect(reply.slice(-2)).toEqual(['E ERROR 40001', 'Z E']);
  });

  it('a block runs again if it has only read, and so does a write whose reply the client lacks', async () => {
    const [client, n] = [await raw(), ++serial];
    await client.query('BEGIN; SET LOCAL a.b = c; TABLE one');
    await move();
    for (const end of ['COMMIT', 'SELECT']) {
      await client.query('SELECT');
      await restore();
      const cut = cutReply('INSERT 0 1');
      expect([(await client.query(`INSERT INTO t (n) VALUES (${n})`))[0], cut.isDone]).toEqual(['C INSERT 0 1', true]);
      await client.query(end);
    }
    expect(await idsOf(n)).toHaveLength(2);
  });
});

describe('a silent link to a node that stays a member', () => {
  beforeAll(async () => {
    // No test lasts as long as this `timeout`.
    const own = await startRouter(cluster, { seeds, nodeTimeout: 3000, timeout: 3_600_000 });
    const usual = routers.unlocked;
    router = routers.unlocked = own;
    return () => {
      router = routers.unlocked = usual;
      return own.stop();
    };
  });

  it.each([
    ['BEGIN; TABLE one', 'COMMIT', ['C COMMIT', 'Z I']],
    ['SELECT', 'INSERT INTO t DEFAULT VALUES', ['C INSERT 0 1', 'Z I']],
    ['BEGIN; INSERT INTO t (n) VALUES (-1)', 'COMMIT', ['E ERROR 40001', 'Z I']],
    ['BEGIN; INSERT INTO t (n) VALUES (-1)', 'SELECT', ['E ERROR 40001', 'Z E']],
    ['BEGIN; SELECT FROM one FOR KEY SHARE', 'COMMIT', ['E ERROR 40001', 'Z I']],
  ])('is given up after --node-timeout: %s, and then %s', async (before, sql, reply) => {
    const client = await raw();
    await client.query(before);
    (await usedTap()).silence();
    expect(await client.query(sql)).toEqual(reply);
    await restore();
    expect(await idsOf(-1)).toEqual([]);
  });

  it('is kept for longer by a session that would end', async () => {
    const [held, other] = [await raw(), await raw()];
    await held.query('LISTEN x');
    (await usedTap()).silence();
    held.send(send.query('SELECT 1'));
    expect(await other.query('SELECT 1')).toContain('D |1');
    await restore();
    expect(await held.replies()).toContain('D |1');
  });
});

describe('a transaction whose code has taken an advisory lock', () => {
  const ENDED = { code: '57P01', detail: expect.stringContaining('lock') as string };
  /** No name in this statement or in its trigger leads to the table whose trigger takes the lock. */
  const relayed = (table: string) => `INSERT INTO code.relay VALUES ('${table}')`;

  beforeAll(async () => {
    const table = (name: string, body: string) => `CREATE TABLE code.${name} (v text);
      CREATE FUNCTION code.on_${name}() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN ${body}; RETURN NULL; END $$;
      CREATE TRIGGER t AFTER INSERT ON code.${name} FOR EACH ROW EXECUTE FUNCTION code.on_${name}();`;
    await direct(`CREATE SCHEMA code; CREATE TABLE code.switch ();
      ${table('brief', 'PERFORM pg_advisory_xact_lock_shared(1)')}
      ${table('lasting', 'PERFORM pg_advisory_lock_shared(2)')}
      ${table('sometimes', 'PERFORM pg_advisory_xact_lock_shared(3) FROM code.switch')}
      ${table('relay', `EXECUTE format('INSERT INTO code.%I DEFAULT VALUES', new.v)`)}
      CREATE TABLE code.by_default (got bool DEFAULT pg_try_advisory_xact_lock_shared(4));
      CREATE FUNCTION code.call(name text) RETURNS void LANGUAGE plpgsql AS
        $$ BEGIN EXECUTE format('SELECT %I(5)', name); END $$;
      CREATE FUNCTION code.alias(bigint) RETURNS bool STABLE LANGUAGE internal AS
        'pg_try_advisory_xact_lock_shared_int8'`);
    return () => direct('DROP SCHEMA code CASCADE');
  });

  it.each([
    `INSERT INTO code.brief VALUES ('')`,
    'INSERT INTO code.by_default DEFAULT VALUES',
    relayed('brief'),
    relayed('by_default'),
    `SELECT code.call('pg_advisory_xact_lock_shared')`,
    'SELECT code.alias(6)',
  ])('ends its session and does not run again: %s', async (sql) => {
    const client = await router.connect();
    await client.query('BEGIN');
    await client.query(sql);
    expect(await router.heldSessions()).toHaveLength(1);
    await loseNode();
    expect(await client.ended).toMatchObject(ENDED);
  });

  async function begin(sql: string) {
    const client = await raw();
    await client.query('BEGIN');
    expect(await client.query(sql)).toEqual(['C INSERT 0 1', 'Z T']);
    return client;
  }

  const cutCommit = () => cutAt((message, to) => to === 'node' && message.includes('COMMIT'));

  it('gets 40001 for a request in progress, and the next transaction can run again', async () => {
    router = routers.writes;
    const client = await begin(relayed('brief'));
    cutCommit();
    expect(await client.query('COMMIT')).toEqual(['E ERROR 40001', 'Z I']);
    for (const sql of [relayed('brief'), 'BEGIN', relayed('switch')]) await client.query(sql);
    await move();
    expect(await client.query('DELETE FROM code.switch; COMMIT')).toEqual(['C DELETE 1', 'C COMMIT', 'Z I']);
  });

  it('ends its session during a request if the lock outlasts a rollback', async () => {
    const client = await begin(relayed('lasting'));
    cutCommit();
    expect(await client.query('COMMIT')).toEqual(['E FATAL 57P01']);
  });

  it('ends its session after a commit in flight if the lock outlasts that', async () => {
    const client = await router.connect();
    const cut = cutReply('INSERT 0 1');
    await client.query(relayed('lasting'));
    await expect(client.query('SELECT')).rejects.toThrow(/terminat|not queryable/i);
    expect([cut.isDone, await client.ended]).toMatchObject([true, ENDED]);
  });

  it('runs again if the node is lost before it reports the lock, as the client then has no reply', async () => {
    router = routers.writes;
    const client = await raw();
    await client.query('BEGIN');
    const cut = cutReply('"hazard":"lock"');
    expect([await client.query(relayed('brief')), cut.isDone]).toEqual([['C INSERT 0 1', 'Z T'], true]);
    expect(await direct('SELECT pg_try_advisory_xact_lock(1) AS got')).toEqual([{ got: false }]);
    await restore();
    cutCommit();
    expect(await client.query('COMMIT')).toEqual(['E ERROR 40001', 'Z I']);
  });

  it('gets 40001 if only its repetition takes the lock', async () => {
    router = routers.writes;
    const client = await begin(relayed('sometimes'));
    await direct('INSERT INTO code.switch DEFAULT VALUES');
    await move();
    expect(await client.query('COMMIT')).toEqual(['E ERROR 40001', 'Z I']);
  });
});

it.runIf(has('pgbouncer'))("serves pgbouncer with the manual's configuration", async () => {
  const [dir, port] = [makeTempDir('pgbouncer'), await freePort()];
  onTestFinished(() => removeTempDir(dir));
  const [ini] = blocksOf('docs/how-to/router.md', 'ini');
  const own = ini.replace('5432', String(router.port)).replace('6543', String(port)).replace('/etc/pgbouncer', dir);
  chmodSync(dir, 0o755);
  writeFileSync(join(dir, 'pgbouncer.ini'), `${own}\nunix_socket_dir =\n`);
  writeFileSync(join(dir, 'userlist.txt'), '"scram" "pässword"\n');
  const pooler = spawn('pgbouncer', [join(dir, 'pgbouncer.ini')], { ...asUser(runUser()), stdio: 'ignore' });
  onTestFinished(async () => {
    if (pooler.kill('SIGKILL')) await once(pooler, 'exit');
  });
  const client = await waitFor('pgbouncer listens', () =>
    router.connect({ port, user: 'scram', password: 'pässword' }),
  );
  await client.query(`BEGIN; SET LOCAL a.b = kept`);
  const before = await client.value('SELECT current_user');
  await move();
  expect([before, await client.value('SHOW a.b')]).toEqual(['scram', 'kept']);
  await client.query('COMMIT');
  await router.closeClients();
});

it('forwards a cancel request to the current node', async () => {
  const client = await raw();
  await move();
  await client.query('SELECT');
  expect(await cancel(client)).toContain('E ERROR 57014');
});

it('completes a batch in which each statement needs an acknowledgment', async () => {
  const client = await raw();
  const execute = [send.bind(['x'.repeat(100_000)]), send.execute()];
  const batch = Array.from({ length: 900 }, () => execute).flat();
  const reply = await client.ask(send.parse(`SELECT run('SELECT'), length($1)`), ...batch, send.sync());
  expect([reply.filter((line) => line === 'C SELECT 1').length, reply.at(-1)]).toEqual([900, 'Z I']);
});

it.each(['a router', 'a proxy'])('a Query behind a failed message is skipped by %s', async (name) => {
  const [client, n] = [await raw(name === 'a router' ? router.port : addressOf(cluster, 1).port), ++serial];
  const insert = send.query(`INSERT INTO t (n) VALUES (${n})`);
  const failures = [
    ['42601', send.parse('selec')],
    ['26000', send.bind([], 'missing')],
    ['26000', send.describe('missing', 'S')],
    ['34000', send.execute('missing')],
    ['22012', send.run('INSERT INTO one SELECT n / 0 FROM one')],
  ] as const;
  for (const [sqlstate, failing] of failures)
    expect((await client.ask(failing, insert, send.sync())).slice(-2)).toEqual([`E ERROR ${sqlstate}`, 'Z I']);
  expect(await idsOf(n)).toEqual([]);
});

it('leaves a large result on the server while the client does not read', async () => {
  const client = await raw();
  let received = 0;
  cutAt((message) => (received += message.length) < 0);
  client.pause();
  client.send(send.query(`SELECT repeat('x', 100000) FROM generate_series(1, 2000)`));
  const observer = await router.connect();
  const blocked = `SELECT count(*) > 0 FROM pg_stat_activity WHERE wait_event = 'ClientWrite'
    AND query_start < now() - '3s'::interval`;
  await waitFor('the server waits', () => observer.value(blocked));
  expect(received, 'the bytes in the router and in the buffers of its sockets').toBeLessThan(1e8);
  let bytes = 0;
  client.consume((count) => (bytes += count));
  client.resume();
  expect(await waitFor('all rows arrive', () => bytes > 2e8)).toBe(true);
});

it.each(['Q\0\0\0\x01', 'Q\x7f\x7f\x7f\x7f', '!\0\0\0\x04', 'm\0\0\0\x17{"t":"acknowledge"}'])(
  'ends only the connection that sends %j',
  async (bytes) => {
    const [bad, good] = [await raw(), await router.connect()];
    expect(await bad.ask(Buffer.from(bytes))).toEqual(['E FATAL 08P01']);
    expect(await good.value('SELECT 1')).toBe(1);
  },
);
