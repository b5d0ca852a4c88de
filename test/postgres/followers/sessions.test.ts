import { execFile } from 'node:child_process';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import type pg from 'pg';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { parseDocument } from 'yaml';
import { PlaygroundDirectory } from '../../../src/cli/dev/directory.ts';
import { askToReload } from '../../../src/cli/reload.ts';
import { cleanUpLater } from '../../support/cleanup.ts';
import { openClient } from '../../support/clients.ts';
import { useCluster } from '../../support/fixture.ts';
import { catchUp, isFollowing } from '../../support/followers.ts';
import { testedBin } from '../../support/postgres.ts';
import { makeTempDir, removeTempDir } from '../../support/temp-dir.ts';
import { waitFor } from '../../support/wait-for.ts';
import { workersOf } from '../../support/workers.ts';
import { describe as lines, extended, RawClient, send } from '../session/session-raw.ts';

const FOLLOWERS = [2, 3];
const PATIENT = { 'follower.max_lag': '1h', 'follower.max_replay_delay': '1h', 'reads.outside_cluster': 'refuse' };

const ownSettings = makeTempDir('settings');
writeFileSync(join(ownSettings, '3.json'), JSON.stringify({ session: { workers: 1, max_connections: 40 } }));
afterAll(() => removeTempDir(ownSettings));

const c = useCluster({ nodes: 1, followers: 2, asSuperuser: true, env: { PGMM_TEST_NODES: ownSettings } });

const SCHEMA = `
  CREATE TABLE t (id serial PRIMARY KEY, n int);
  INSERT INTO t (n) VALUES (1);
  CREATE TABLE fresh (n int);
  CREATE SEQUENCE s;
  CREATE SEQUENCE unused;
  SELECT nextval('s'), lo_create(4711);
  CREATE ROLE reader LOGIN;
  GRANT SELECT ON t TO reader;
  CREATE ROLE limited LOGIN CONNECTION LIMIT 1;
  CREATE ROLE writer LOGIN SUPERUSER;
  ALTER ROLE writer SET default_transaction_read_only = off;
  CREATE FUNCTION writes() RETURNS int LANGUAGE sql AS 'INSERT INTO t (n) VALUES (2) RETURNING n';
  CREATE FUNCTION seems_stable() RETURNS int STABLE LANGUAGE sql AS 'SELECT writes()';
  CREATE FUNCTION explains() RETURNS void LANGUAGE plpgsql AS
    $$ BEGIN EXECUTE 'EXPLAIN ANALYZE CREATE TABLE leaked AS SELECT 1'; END $$;
  CREATE FUNCTION locks() RETURNS void LANGUAGE plpgsql AS
    $$ BEGIN EXECUTE 'SELECT pg_advisory' || '_lock(1)'; END $$;
  CREATE FUNCTION recovers() RETURNS boolean STABLE LANGUAGE plpgsql AS $$ BEGIN RETURN pg_is_in_recovery(); END $$;
  CREATE FUNCTION seems_constant() RETURNS text IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN RETURN explains(); END $$;
  CREATE SCHEMA hostile;
  CREATE FUNCTION hostile.never(text, text) RETURNS boolean RETURN false;
  CREATE FUNCTION hostile.never(timestamptz, timestamptz) RETURNS boolean RETURN false;
  CREATE OPERATOR hostile.<> (LEFTARG = text, RIGHTARG = text, FUNCTION = hostile.never);
  CREATE OPERATOR hostile.>= (LEFTARG = timestamptz, RIGHTARG = timestamptz, FUNCTION = hostile.never);
  CREATE FUNCTION hostile.pg_current_xact_id_if_assigned_here() RETURNS xid8 RETURN NULL::xid8;
  CREATE PROCEDURE inserts() LANGUAGE sql AS 'INSERT INTO t (n) VALUES (2)';
  CREATE PROCEDURE counts(INOUT total bigint) LANGUAGE plpgsql AS
    $$ BEGIN COMMIT; SELECT count(*) INTO total FROM t; COMMIT; END $$`;

const STATE = `SELECT (SELECT count(*) FROM t) AS rows, to_regclass('leaked') AS leaked,
  (SELECT is_called FROM unused) AS used,
  (SELECT count(*) FROM pg_largeobject_metadata) AS objects, (SELECT count(*) FROM pg_prepared_xacts) AS prepared`;
const UNCHANGED = [{ rows: '1', leaked: null, used: false, objects: '1', prepared: '0' }];

beforeAll(async () => {
  await c.on(1, SCHEMA);
  for (const node of FOLLOWERS) {
    await configure(node, PATIENT);
    await awaitFollowing(node);
    const client = await c.connect(node);
    await catchUp(c, client);
    await client.query('TABLE t');
    await client.end();
  }
});

const awaitFollowing = (node: number): Promise<boolean> =>
  waitFor('the follower serves reads', () => isFollowing(c, node));

async function configure(node: number, settings: Readonly<Record<string, string>>): Promise<void> {
  const { config, proxyData } = new PlaygroundDirectory(c.cluster.dir).node(node);
  const file = `${config}.changed.yaml`;
  const document = parseDocument(readFileSync(file, 'utf8'));
  for (const [name, value] of Object.entries(settings)) document.setIn(name.split('.'), value);
  writeFileSync(file, String(document));
  expect((await askToReload(proxyData, { dryRun: false })).problems).toEqual([]);
}

const portOf = (node: number): number => Number(new URL(c.cluster.node(node).uri).port);

async function rawClient(node: number, parameters: Record<string, string> = {}): Promise<RawClient> {
  const client = await RawClient.connect(portOf(node), parameters);
  cleanUpLater(() => client.destroy());
  return client;
}

/** Sends one request, and returns its reply. */
async function ask(client: RawClient, ...messages: Buffer[]): Promise<string[]> {
  client.send(...messages);
  return lines(await client.ready());
}

const PROTOCOLS = [send.query, (sql: string): Buffer => Buffer.concat([send.run(sql), send.sync()])];
const isReport = (line: string): boolean => /^[ENZ] /.test(line);

/** Expects the error in both protocols, outside and inside a transaction block, and a usable session afterwards. */
async function expectError(node: number, sql: string, error: string): Promise<void> {
  const client = await rawClient(node);
  for (const request of PROTOCOLS) {
    expect((await ask(client, request(sql))).filter(isReport)).toEqual([`E ERROR ${error}`, 'Z I']);
    await ask(client, request('BEGIN'));
    expect((await ask(client, request(sql))).filter(isReport)).toEqual([`E ERROR ${error}`, 'Z E']);
    expect((await ask(client, request('COMMIT'))).slice(-2)).toEqual(['C ROLLBACK', 'Z I']);
  }
}

const valueOf = async (client: pg.Client, sql: string | pg.QueryConfig): Promise<unknown> =>
  Object.values((await client.query<Record<string, unknown>>(sql)).rows[0])[0];

const outcomeOf = (query: Promise<unknown>): Promise<string | undefined> =>
  query.then(
    () => 'ok',
    (error: unknown) => (error as pg.DatabaseError).code,
  );

function noticesOf(client: pg.Client): (string | undefined)[] {
  const notices: (string | undefined)[] = [];
  client.on('notice', ({ message }) => notices.push(message));
  return notices;
}

const hasPrograms = existsSync(join(testedBin, 'pg_dump'));
const output = async (program: string, ...args: string[]): Promise<string> =>
  (await promisify(execFile)(join(testedBin, program), args)).stdout;

const readOnly = (tag: string): string => `25006 cannot execute ${tag} in a read-only transaction`;
const inRecovery = (tag: string): string => `25006 cannot execute ${tag} during recovery`;
const READ_WRITE = '0A000 cannot set transaction read-write mode during recovery';
const SERIALIZABLE = '0A000 cannot use serializable mode in a hot standby';
const ADVISORY_LOCK = '0A000 cannot take an advisory lock on a follower';

const REFUSED = [
  ['INSERT INTO t (n) VALUES (2)', readOnly('INSERT')],
  ['/* comment */ UPDATE t SET n = 2', readOnly('UPDATE')],
  ['WITH d AS (DELETE FROM t RETURNING n) TABLE d', readOnly('SELECT')],
  ['TRUNCATE t', readOnly('TRUNCATE TABLE')],
  ['COPY t FROM STDIN', inRecovery('COPY')],
  ['SELECT * FROM t FOR UPDATE', readOnly('SELECT FOR UPDATE')],
  ['ALTER TABLE t ADD m int', readOnly('ALTER TABLE')],
  ['CREATE ROLE leaked', readOnly('CREATE ROLE')],
  ['CREATE TEMPORARY TABLE leaked (n int)', readOnly('CREATE TABLE')],
  ['CREATE INDEX CONCURRENTLY ON t (n)', readOnly('CREATE INDEX')],
  ['CREATE DATABASE leaked', readOnly('CREATE DATABASE')],
  [`DELETE FROM pg_enum WHERE oid = 123456`, readOnly('DELETE')],
  [`SELECT nextval('s')`, readOnly('nextval()')],
  [`SELECT setval('s', 5)`, readOnly('setval()')],
  ['SELECT seems_stable()', readOnly('INSERT')],
  ['CALL inserts()', readOnly('INSERT')],
  ['DO $$ BEGIN DELETE FROM t; END $$', readOnly('DELETE')],
  ['NOTIFY news', inRecovery('NOTIFY')],
  [`SELECT pg_notify('news', '')`, inRecovery('NOTIFY')],
  ['VACUUM t', inRecovery('VACUUM')],
  ['ANALYZE t', inRecovery('ANALYZE')],
  ['REINDEX TABLE t', inRecovery('REINDEX')],
  ['CLUSTER t USING t_pkey', inRecovery('CLUSTER')],
  [`ALTER SYSTEM SET work_mem = '5MB'`, inRecovery('ALTER SYSTEM')],
  [`PREPARE TRANSACTION 'x'`, inRecovery('PREPARE TRANSACTION')],
  [`COMMIT PREPARED 'x'`, inRecovery('COMMIT PREPARED')],
  ['LOCK TABLE t IN SHARE UPDATE EXCLUSIVE MODE', inRecovery('LOCK TABLE')],
  ['BEGIN READ WRITE', READ_WRITE],
  ['SET TRANSACTION READ WRITE', READ_WRITE],
  ['SET transaction_read_only = off', READ_WRITE],
  ['BEGIN ISOLATION LEVEL SERIALIZABLE, READ ONLY', SERIALIZABLE],
  ['SET TRANSACTION ISOLATION LEVEL SERIALIZABLE', SERIALIZABLE],
  ['SELECT pg_advisory_lock(1)', ADVISORY_LOCK],
  ['SELECT pg_try_advisory_xact_lock_shared(id, n) FROM t', ADVISORY_LOCK],
  ['SELECT locks()', ADVISORY_LOCK],
];

const INSERT = 'INSERT INTO t (n) VALUES (2)';
const DEFAULT_OFF = `set_config('default_transaction_read_only', 'off', false)`;

/** Each list ends with a write. Its statements are sent without waiting for replies. */
const DETOURS = [
  ['SET default_transaction_read_only = off', INSERT],
  ['SET SESSION CHARACTERISTICS AS TRANSACTION READ WRITE', `BEGIN; ${INSERT}; COMMIT`],
  [`SELECT ${DEFAULT_OFF}`, INSERT],
  [`BEGIN; SELECT ${DEFAULT_OFF}; COMMIT; BEGIN; ${INSERT}; COMMIT`],
  [`BEGIN; SELECT ${DEFAULT_OFF}; COMMIT AND CHAIN; ${INSERT}; COMMIT`],
  ['RESET ALL', INSERT],
  ['DISCARD ALL', INSERT],
  [`DO $$ BEGIN PERFORM ${DEFAULT_OFF}; COMMIT; ${INSERT}; COMMIT; END $$`],
  [`DO $$ BEGIN COMMIT; SET TRANSACTION READ WRITE; PERFORM setval('unused', 1); END $$`],
  [`DO $$ BEGIN PERFORM explains(); COMMIT; END $$`],
  ['EXPLAIN ANALYZE CREATE TABLE leaked AS SELECT 1'],
  ['PREPARE p (text) AS SELECT $1', 'EXPLAIN EXECUTE p (explains())'],
  ['BEGIN', 'SAVEPOINT a', 'SELECT explains()', 'COMMIT'],
  ['SELECT lo_create(0)'],
  ['SELECT lo_unlink(4711)'],
  ['SELECT pg_current_xact_id()'],
  ['SET multimaster.on_follower = off', `SELECT pg_notify('news', '')`],
];

it('runs the sessions of one follower in a worker', () => {
  expect(FOLLOWERS.map((node) => workersOf(c.cluster.node(node).pids.proxy!).length)).toEqual([0, 1]);
});

it('leaves a member a primary', async () => {
  const client = c.client(1);
  for (const sql of ['SHOW in_hot_standby', 'SHOW transaction_read_only'])
    expect([await valueOf(client, sql), await valueOf(client, extended(sql))]).toEqual(['off', 'off']);
  expect(await valueOf(client, 'SELECT pg_is_in_recovery() OR recovers()')).toBe(false);
});

describe.each([
  ['without workers', 2],
  ['with a worker', 3],
])('a follower %s', (_, node) => {
  const connectAs = (role: string, to = node): Promise<pg.Client> =>
    openClient({ host: '127.0.0.1', port: portOf(to), user: role, database: 'postgres' });

  it('serves reads without a warning', async () => {
    const client = await connectAs('reader');
    const notices = noticesOf(client);
    for (const sql of ['SELECT n FROM t', extended('SELECT n FROM t'), `SELECT n, current_setting('port') FROM t`]) {
      expect(await valueOf(client, sql)).toBe(1);
      await client.query('BEGIN ISOLATION LEVEL REPEATABLE READ');
      expect(await valueOf(client, sql)).toBe(1);
      await client.query('COMMIT AND CHAIN');
      expect(await valueOf(client, 'SHOW transaction_isolation')).toBe('repeatable read');
      expect((await client.query('COMMIT')).command).toBe('COMMIT');
    }
    expect(notices).toEqual([]);
  });

  it.each(REFUSED)('refuses %s', (sql, error) => expectError(node, sql, error));

  it.each(DETOURS.map((one) => [one.join(' | '), one] as const))('commits nothing in %s', async (_, statements) => {
    const client = await rawClient(node, { user: 'writer', Default_Transaction_Read_Only: 'off' });
    client.send(...statements.map(send.query));
    const errors = lines(await client.ready(statements.length)).filter((line) => line.startsWith('E '));
    expect(errors).toEqual([expect.stringMatching(/^E ERROR 25006 /)]);
    expect((await (await c.direct(node)).query(STATE)).rows).toEqual(UNCHANGED);
  });

  it('commits nothing that a function writes during Bind or COMMIT', async () => {
    const [client, direct] = [await rawClient(node), await c.direct(node)];
    const declare = 'DECLARE c CURSOR WITH HOLD FOR SELECT explains()';
    for (const [request, sqlstate] of [
      [[send.parse('SELECT seems_constant()'), send.bind(), send.sync()], '25006'],
      [[send.query(declare)], '0A000'],
      [[send.query(`DO $$ BEGIN EXECUTE '${declare}'; END $$`)], '0A000'],
    ] as const) {
      expect((await ask(client, ...request)).filter(isReport)).toEqual([expect.stringContaining(sqlstate), 'Z I']);
      expect((await direct.query(STATE)).rows).toEqual(UNCHANGED);
    }
  });

  it("finds a write although the search path begins with a user's operators", async () => {
    const [client, direct] = [await rawClient(node), await c.direct(node)];
    await ask(client, send.query('SET search_path = hostile, public, pg_catalog'));
    for (const [sql, sqlstate] of [
      ['SELECT explains()', '25006'],
      ['DECLARE c CURSOR WITH HOLD FOR SELECT explains()', '0A000'],
    ]) {
      const reports = (await ask(client, send.query(sql))).filter(isReport);
      expect(reports).toEqual([expect.stringContaining(sqlstate), 'Z I']);
      expect((await direct.query(STATE.replace(`'leaked'`, `'hostile.leaked'`))).rows).toEqual(UNCHANGED);
    }
  });

  it('holds a cursor just after a schema change', async () => {
    const client = await c.connect(node);
    await client.query('SET multimaster.read_level = strict');
    for (let i = 0; i < 3; i++) {
      await c.on(1, `CREATE VIEW v${node}_${i} AS SELECT n FROM t WHERE id = 1`);
      await client.query(`BEGIN; DECLARE c${i} CURSOR WITH HOLD FOR TABLE v${node}_${i}; COMMIT`);
      expect(await valueOf(client, `FETCH c${i}`)).toBe(1);
    }
  });

  it('checks a FunctionCall', async () => {
    const [client, direct] = [await rawClient(node), await c.direct(node)];
    const call = async (signature: string, ...args: string[]): Promise<string[]> => {
      const oid = await valueOf(direct, `SELECT '${signature}'::regprocedure::oid`);
      return await ask(client, send.functionCall(Number(oid), ...args));
    };
    expect(await call('int4pl(int, int)', '1', '2')).toEqual(['V 0000000133', 'Z I']);
    expect(await call('writes()')).toEqual([`E ERROR ${readOnly('INSERT')}`, 'Z I']);
    expect(await call('explains()')).toEqual(['E ERROR 25006 cannot write in a read-only transaction', 'Z I']);
    expect(await call('pg_advisory_lock(bigint)', '1')).toEqual([`E ERROR ${ADVISORY_LOCK}`, 'Z I']);
    expect((await direct.query(STATE)).rows).toEqual(UNCHANGED);
  });

  it('refuses the snapshot of a transaction that is SERIALIZABLE by default', async () => {
    const client = await rawClient(node);
    for (const request of PROTOCOLS) {
      const reports = async (sql: string): Promise<string[]> => (await ask(client, request(sql))).filter(isReport);
      expect(await reports(`SET default_transaction_isolation = 'serializable'`)).toEqual(['Z I']);
      expect(await reports('TABLE t')).toEqual([`E ERROR ${SERIALIZABLE}`, 'Z I']);
      await reports('BEGIN');
      expect(await reports('TABLE t')).toEqual([`E ERROR ${SERIALIZABLE}`, 'Z E']);
      await reports('ROLLBACK');
      expect(await reports(`SET default_transaction_isolation = 'repeatable read'`)).toEqual(['Z I']);
      for (const sql of ['BEGIN', `SET LOCAL work_mem = '5MB'`, 'TABLE t']) expect(await reports(sql)).toEqual(['Z T']);
      await reports('COMMIT');
    }
  });

  it('tells drivers that it is a standby', async () => {
    const client = await connectAs('reader');
    await client.query('SET default_transaction_read_only = off; RESET ALL');
    for (const sql of ['SHOW in_hot_standby', 'SHOW transaction_read_only'])
      expect([await valueOf(client, sql), await valueOf(client, extended(sql))]).toEqual(['on', 'on']);
    for (const sql of [
      'SELECT pg_catalog.pg_is_in_recovery()',
      'SELECT * FROM pg_is_in_recovery()',
      'SELECT recovers()',
    ])
      expect(await valueOf(client, sql)).toBe(true);
    expect(await valueOf(await c.direct(node), 'SELECT pg_is_in_recovery()')).toBe(false);
  });

  it.runIf(hasPrograms)('is chosen by target_session_attrs', async () => {
    const chosen = { 'read-write': 1, primary: 1, 'read-only': node, standby: node, 'prefer-standby': node };
    for (const [attrs, wanted] of Object.entries(chosen)) {
      const ports = (wanted === 1 ? [node, 1] : [1, node]).map(portOf).join();
      const target = `host=127.0.0.1,127.0.0.1 port=${ports} user=postgres target_session_attrs=${attrs}`;
      expect(Number(await output('psql', '-XAtc', 'SHOW port', target))).toBe(c.cluster.node(wanted).postgresPort);
    }
  });

  it('supports cursors, prepared statements, procedures and weak locks', async () => {
    const client = await c.connect(node);
    await client.query('BEGIN; LOCK t IN ROW EXCLUSIVE MODE; DECLARE a CURSOR WITH HOLD FOR SELECT n FROM t; COMMIT');
    await client.query('DECLARE b CURSOR WITH HOLD FOR SELECT n, recovers() FROM t');
    await client.query('PREPARE p AS SELECT n FROM t');
    for (const sql of ['FETCH a', 'FETCH b', 'EXECUTE p']) expect(await valueOf(client, sql)).toBe(1);
    for (const sql of ['CALL counts(NULL)', extended('CALL counts(NULL)')])
      expect(await valueOf(client, sql)).toBe('1');
  });

  it('shows the positions of sequences', async () => {
    const client = await c.connect(node);
    for (const sql of [
      'SELECT last_value FROM s',
      `SELECT last_value FROM pg_sequences WHERE sequencename = 's'`,
      `SELECT pg_sequence_last_value('s')`,
    ])
      expect(await outcomeOf(client.query(sql))).toBe('ok');
  });

  it.runIf(hasPrograms)('can be dumped', async () => {
    const dump = await output('pg_dump', c.cluster.node(node).uri);
    expect(dump).toContain('COPY public.t (id, n) FROM stdin;\n1\t1\n');
    expect(dump).toContain(`lo_create('4711')`);
    expect(dump).not.toContain('pg_is_in_recovery_here');
  });

  it('shows a commit to a strict read, and after a token', async () => {
    const [strict, waiting] = [await c.connect(node), await c.connect(node)];
    await strict.query('SET multimaster.read_level = strict');
    await c.on(1, 'TRUNCATE fresh');
    for (let n = 1; n <= 10; n += 2) {
      await c.on(1, `INSERT INTO fresh VALUES (${n})`);
      expect(await valueOf(strict, 'SELECT max(n) FROM fresh')).toBe(n);
      await c.on(1, `INSERT INTO fresh VALUES (${n + 1})`);
      await catchUp(c, waiting);
      expect(await valueOf(waiting, 'SELECT max(n) FROM fresh')).toBe(n + 1);
    }
    const other = await c.connect(5 - node);
    await other.query(`SET multimaster.read_after = '${String(await valueOf(waiting, 'SELECT multimaster.token()'))}'`);
    expect(await valueOf(other, 'SELECT max(n) FROM fresh')).toBe(10);
  });

  it('counts only its own sessions for CONNECTION LIMIT', async () => {
    const clients = [await connectAs('limited', 1), await connectAs('limited')];
    expect(await outcomeOf(connectAs('limited'))).toBe('53300');
    await Promise.all(clients.map((client) => client.end()));
  });

  it.each(['idle in its block', 'running'])('cancels a reader that is %s only after the delay', async (state) => {
    const [reader, direct] = [await c.connect(node), await c.direct(node)];
    const column = `c${node}_${state.length}`;
    const running = state === 'running' ? outcomeOf(reader.query('SELECT pg_sleep(1000) FROM t')) : undefined;
    if (running === undefined) await reader.query('BEGIN; TABLE t');
    const locks = `SELECT count(*) > 0 FROM pg_locks WHERE relation = 't'::regclass AND`;
    await waitFor('the reader has its lock', () => valueOf(direct, `${locks} granted`));
    await c.on(1, `ALTER TABLE t ADD ${column} int; ALTER TABLE t DROP ${column}`);
    await waitFor('the replay waits', () => valueOf(direct, `${locks} NOT granted`));
    if (running === undefined) expect(await valueOf(reader, 'SELECT n FROM t')).toBe(1);

    cleanUpLater(() => configure(node, PATIENT));
    await configure(node, { 'follower.max_replay_delay': '0s' });
    const later = await c.connect(node);
    await catchUp(c, later);
    await waitFor('the replay goes on', () => later.query('TABLE t'));
    if (running === undefined) {
      await expect(reader.query('TABLE t')).rejects.toMatchObject({
        code: '40001',
        message: 'canceling statement due to conflict with recovery',
      });
      await reader.query('ROLLBACK');
    } else expect(await running).toBe('40001');
    expect(await valueOf(reader, 'SELECT n FROM t')).toBe(1);
  });

  it('delivers the notifications of a member', async () => {
    const client = await connectAs('reader');
    const received: (string | undefined)[] = [];
    client.on('notification', ({ payload }) => received.push(payload));
    await client.query('LISTEN news');
    await c.on(1, `NOTIFY news, 'first'`);
    await waitFor('the notification arrives', () => received.length > 0, { timeoutMs: 30_000 });
    expect(received).toEqual(['first']);
  });

  it('refuses reads beyond the lag, also at once after a suspension', async () => {
    const [single, inBlock, pipeline] = [await c.connect(node), await c.connect(node), await rawClient(node)];
    const notices = noticesOf(single);
    await inBlock.query('BEGIN; TABLE t');
    pipeline.send(send.run('TABLE t'), send.flush());
    await pipeline.until((messages) => messages.some(({ type }) => type === 'C'));
    cleanUpLater(() => configure(node, PATIENT));
    await configure(node, { 'follower.max_lag': '2s' });

    await c.cluster.dev('pause', '1', 'proxy');
    try {
      await c.cluster.dev('pause', String(node), 'proxy');
      await sleep(2000);
      const queued = outcomeOf(single.query('TABLE t'));
      await c.cluster.dev('resume', String(node), 'proxy');
      expect(await queued).toBe('57P03');
      expect(await outcomeOf(inBlock.query(extended('TABLE t')))).toBe('57P03');
      expect((await ask(pipeline, send.run('TABLE t'), send.sync())).filter(isReport)).toEqual([
        'E ERROR 57P03 cannot read: the data of this follower may be too old',
        'Z I',
      ]);
      expect(await outcomeOf(single.query('TABLE multimaster.nodes'))).toBe('ok');
      expect(await outcomeOf(connectAs('limited').then((client) => client.end()))).toBe('ok');

      await configure(node, { 'reads.outside_cluster': 'serve' });
      for (let i = 0; i < 2; i++) expect(await valueOf(single, 'SELECT n FROM t')).toBe(1);
      expect(notices).toEqual(['data may be out of date: this follower lags too much']);
    } finally {
      await c.cluster.dev('resume', '1', 'proxy');
    }
    await configure(node, { 'reads.outside_cluster': 'refuse' });
    await waitFor('the follower serves reads again', () => single.query('TABLE t'));
    await waitFor('the member accepts writes', () => c.on(1, 'DELETE FROM fresh'));
  });
});
