import type pg from 'pg';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { installCatalog, uninstallCatalog } from '../../../src/catalog/install.ts';
import { errorCode } from '../../../src/postgres/errors.ts';
import { useCluster } from '../../support/fixture.ts';
import { BOTH_VERSIONS, startPostgres, type TestPostgres } from '../../support/postgres.ts';
import { describe as lines, RawClient, send } from '../session/session-raw.ts';

const SETVAL_OID = 1576;
const SLOT = '(name, pg_lsn, integer, text[])';

/** The built-in functions that have one effect, and the arguments for a call of the first. */
const FAMILIES: readonly (readonly [functions: readonly string[], values: string])[] = [
  [['setval(regclass, bigint)'], `'s', 5`],
  [['setval(regclass, bigint, boolean)'], `'s', 5, true`],
  [['pg_notify(text, text)'], `'a', 'b'`],
  [['pg_listening_channels()'], ''],
  [[`pg_logical_slot_peek_changes${SLOT}`], `'absent', NULL, NULL`],
  [[`pg_logical_slot_get_binary_changes${SLOT}`], `'absent', NULL, NULL`],
  [['pg_current_xact_id()', 'txid_current()'], ''],
  [['pg_current_snapshot()', 'txid_current_snapshot()'], ''],
  [['pg_xact_status(xid8)', 'txid_status(bigint)'], `'3'`],
  [['inet_client_port()'], ''],
  [['pg_advisory_xact_lock(bigint)'], '1'],
];
const FUNCTIONS = FAMILIES.flatMap(([functions]) => functions).join(', ');
const ROLES = `CREATE ROLE allowed REPLICATION; CREATE ROLE other REPLICATION;
  CREATE SEQUENCE s; GRANT ALL ON s TO PUBLIC`;
const RESTRICT = `REVOKE EXECUTE ON FUNCTION ${FUNCTIONS} FROM PUBLIC;
  GRANT EXECUTE ON FUNCTION ${FUNCTIONS} TO allowed WITH GRANT OPTION`;

/** Calls each function under all its names, and expects that the role is refused by all of them, or by none. */
async function expectAccess(client: pg.Client, role: string, isAllowed: boolean): Promise<void> {
  const wrong: string[] = [];
  for (const [[signature], values] of FAMILIES) {
    const { rows } = await client.query<{ proname: string }>(`SELECT DISTINCT proname FROM pg_proc
      WHERE proname ~ '^${signature.split('(')[0]}(_here|_forward|_internal)?$'`);
    expect(rows).not.toEqual([]);
    for (const { proname } of rows) {
      await client.query(`BEGIN; SET LOCAL ROLE ${role}`);
      const code = await client.query(`SELECT ${proname}(${values})`).then(() => undefined, errorCode);
      await client.query('ROLLBACK');
      const success = proname.includes('_slot_') ? '42704' : undefined;
      if (code !== (isAllowed ? success : '42501')) wrong.push(`${proname}(${values}): ${code ?? 'accepted'}`);
    }
  }
  expect(wrong).toEqual([]);
}

describe.each(BOTH_VERSIONS)('the privileges on replaced built-in functions on $name', ({ postgresBin: bin }) => {
  let server: TestPostgres;
  let databases = 0;

  beforeAll(async () => {
    server = await startPostgres({ bin });
    const admin = await server.connect({ database: 'template1' });
    await admin.query(ROLES);
    await admin.end();
  });
  afterAll(() => server.stop());

  async function newDatabase(): Promise<pg.Client> {
    const database = `d${++databases}`;
    const creator = await server.connect();
    await creator.query(`CREATE DATABASE ${database}`);
    await creator.end();
    const admin = await server.connect({ database });
    onTestFinished(() => admin.end());
    await admin.query('SET session_replication_role = replica');
    return admin;
  }

  const install = (admin: pg.Client): Promise<void> => installCatalog(admin, { nodeId: 1, stride: 16 });

  /** The privileges that pg_dump would write for functions in pg_catalog. */
  async function dumped(admin: pg.Client): Promise<unknown[]> {
    const { rows } = await admin.query<object>(`SELECT p.oid::regprocedure::text, ARRAY(
        SELECT a::text FROM unnest(p.proacl) a ORDER BY 1) AS privileges
      FROM pg_proc p LEFT JOIN pg_init_privs i ON i.classoid = p.tableoid AND i.objoid = p.oid,
        coalesce(i.initprivs, acldefault('f', p.proowner)) initial
      WHERE p.pronamespace = 'pg_catalog'::regnamespace AND NOT (p.proacl @> initial AND p.proacl <@ initial)
      ORDER BY 1`);
    return rows;
  }

  it('outlast the installation, an upgrade and the removal, whatever the default privileges', async () => {
    const admin = await newDatabase();
    await admin.query(`${RESTRICT}; ALTER DEFAULT PRIVILEGES GRANT EXECUTE ON FUNCTIONS TO other`);
    const before = await dumped(admin);
    const upgrade = async (): Promise<void> => {
      await admin.query(`UPDATE multimaster.installation SET fingerprint = ''`);
      await install(admin);
    };
    for (const step of [install, upgrade, uninstallCatalog]) {
      await step(admin);
      await expectAccess(admin, 'other', false);
      await expectAccess(admin, 'allowed', true);
      expect(await dumped(admin)).toEqual(before);
    }
  });

  it('are left by the removal as they were last set', async () => {
    const admin = await newDatabase();
    await admin.query(`GRANT EXECUTE ON FUNCTION ${FUNCTIONS} TO other;
      ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC`);
    await install(admin);
    await expectAccess(admin, 'allowed', true);
    await admin.query(`${RESTRICT}; REVOKE EXECUTE ON FUNCTION ${FUNCTIONS} FROM other`);
    const before = await dumped(admin);
    await uninstallCatalog(admin);
    await expectAccess(admin, 'other', false);
    await expectAccess(admin, 'allowed', true);
    expect(await dumped(admin)).toEqual(before);
  });

  it('are separate for two names of the same code', async () => {
    const admin = await newDatabase();
    await install(admin);
    await admin.query(`REVOKE EXECUTE ON FUNCTION pg_current_xact_id, pg_current_snapshot, pg_xact_status FROM PUBLIC;
      SET ROLE other`);
    const { rows } = await admin.query('SELECT txid_status(txid_current()), txid_current_snapshot()');
    expect(rows).toMatchObject([{ txid_status: 'in progress' }]);
    await expect(admin.query('SELECT pg_current_xact_id()')).rejects.toMatchObject({ code: '42501' });
  });
});

describe('replaced built-in functions in a cluster', () => {
  const c = useCluster({ nodes: 2, asSuperuser: true });

  async function expectEverywhere(role: string, isAllowed: boolean): Promise<void> {
    for (const node of [1, 2]) {
      const direct = await c.direct(node);
      await direct.query('SET session_replication_role = replica');
      await expectAccess(direct, role, isAllowed);
    }
  }

  it.each([
    ['CREATE VIEW back AS SELECT setval_here($$ticket$$, 400 + floor(random())::int)', 'TABLE back', '401'],
    [
      'CREATE FUNCTION back(n bigint) RETURNS bigint RETURN setval_here($$ticket$$, n, false)',
      'SELECT back(300)',
      '300',
    ],
    [
      'CREATE TABLE backs (id int PRIMARY KEY, n bigint DEFAULT setval_here($$ticket$$, 200))',
      'INSERT INTO backs VALUES (1)',
      '201',
    ],
    [
      `CREATE TABLE ruled (id int PRIMARY KEY);
       CREATE RULE back AS ON DELETE TO ruled DO ALSO SELECT setval_here($$ticket$$, 100)`,
      'DELETE FROM ruled',
      '101',
    ],
  ])('an object from a dump of 0.10 sets a sequence back on all nodes: %s', async (definition, use, next) => {
    await c.on(1, `CREATE SEQUENCE IF NOT EXISTS ticket; ${definition}`);
    await c.on(2, `SELECT setval('ticket', 1000)`);
    await c.on(1, `SELECT nextval('ticket')`);
    await c.on(1, use);
    expect((await c.on(2, `SELECT nextval('ticket')`)).rows).toEqual([{ nextval: next }]);
  });

  it('an object from a dump of 0.10 notifies all nodes', async () => {
    const heard: unknown[] = [];
    const listener = await c.connect(2);
    await listener.on('notification', ({ payload }) => heard.push(payload)).query('LISTEN old');
    await c.on(1, `CREATE VIEW telling AS SELECT pg_notify_here('old', 'view') IS NULL AS nothing`);
    await c.on(1, 'TABLE telling');
    await expect.poll(() => heard).toEqual(['view']);
  });

  it('a FunctionCall does not set a sequence back on one node only', async () => {
    await c.on(1, `CREATE SEQUENCE called; SELECT setval('called', 1000)`);
    const raw = await RawClient.connect(Number(new URL(c.cluster.node(1).uri).port), { database: c.cluster.database });
    raw.send(send.functionCall(SETVAL_OID, 'called', '5'));
    expect(lines(await raw.ready().finally(() => raw.destroy()))).toContainEqual(
      expect.stringContaining('ERROR 0A000'),
    );
    expect((await c.on(1, `SELECT nextval('called')`)).rows).toEqual([{ nextval: '1001' }]);
  });

  it('GRANT, REVOKE and DROP OWNED apply under every name on all nodes', async () => {
    await c.on(1, ROLES);
    await c.on(1, RESTRICT);
    await expectEverywhere('other', false);
    await expectEverywhere('allowed', true);
    await c.on(2, `BEGIN; SET LOCAL ROLE allowed; GRANT EXECUTE ON FUNCTION ${FUNCTIONS} TO other; COMMIT`);
    await expectEverywhere('other', true);
    await c.on(1, `DO $$ BEGIN REVOKE GRANT OPTION FOR EXECUTE ON FUNCTION ${FUNCTIONS} FROM allowed CASCADE; END $$`);
    await expectEverywhere('other', false);
    await c.on(2, 'DROP OWNED BY allowed');
    await expectEverywhere('allowed', false);
    await c.on(1, 'DROP ROLE allowed');
    await c.on(1, `GRANT EXECUTE ON FUNCTION ${FUNCTIONS} TO PUBLIC`);
    await expectEverywhere('other', true);
    await c.expectSame();
  });

  it('a role needs none of the privileges for NOTIFY, nextval() and schema statements', async () => {
    // This is how a dump of 0.10 has a privilege that was revoked before the installation.
    await c.on(1, 'REVOKE ALL ON FUNCTION setval_here(regclass, bigint), pg_notify_here FROM PUBLIC');
    await c.on(1, 'CREATE ROLE plain; GRANT CREATE ON SCHEMA public TO plain');
    const clients = await Promise.all([c.connect(1), c.connect(2)]);
    const heard: unknown[] = [];
    await clients[1].on('notification', ({ payload }) => heard.push(payload)).query('LISTEN open');
    for (const client of clients) {
      await client.query('SET ROLE plain');
      for (const sql of [`SELECT pg_notify('open', 'call')`, `SELECT setval('t_id_seq'::text, 1)`])
        await expect(client.query(sql)).rejects.toThrow('permission denied for function');
    }
    await c.on(1, `REVOKE EXECUTE ON FUNCTION ${FUNCTIONS} FROM PUBLIC`);
    await clients[0].query('CREATE TABLE t (id serial PRIMARY KEY)');
    await clients[1].query('ALTER SEQUENCE t_id_seq MAXVALUE 1000');
    for (const client of [...clients, ...clients]) await client.query('INSERT INTO t DEFAULT VALUES');
    expect(await c.rows('SELECT id FROM t ORDER BY 1')).toEqual([['1'], ['2'], ['3'], ['4']]);
    await clients[0].query(`NOTIFY open, 'statement'`);
    await expect.poll(() => heard).toEqual(['statement']);
  });
});
