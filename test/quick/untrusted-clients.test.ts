import type pg from 'pg';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import type { ClusterStatus } from '../../src/admin/status.ts';
import { PROXY_MARK } from '../../src/catalog/sql/constants.ts';
import { useDatabase } from '../support/fixture.ts';
import { waitFor } from '../support/wait-for.ts';
import { openClient } from '../support/clients.ts';

const DENIED = { code: '42501' };

describe('an ordinary role that owns its database', () => {
  const c = useDatabase({ asSuperuser: true });
  let app: pg.Client;

  async function connect(uri: string, user: string): Promise<pg.Client> {
    const url = new URL(uri);
    url.username = user;
    return await openClient({ connectionString: url.href, options: '-c synchronous_commit=remote_apply' });
  }

  /** Runs the statements as one transaction, and returns its error. */
  async function refusal(...statements: readonly string[]): Promise<pg.DatabaseError | undefined> {
    try {
      for (const sql of ['BEGIN', ...statements, 'COMMIT']) await app.query(sql);
      return undefined;
    } catch (error) {
      await app.query('ROLLBACK');
      return error as pg.DatabaseError;
    }
  }

  /** Writes on node 2 alone. Under a replication origin, that does not count as bypassing the proxy. */
  async function onlyOnPeer(sql: string): Promise<void> {
    const direct = await connect(c.cluster.node(2).postgresUri, 'postgres');
    await direct.query(`SELECT pg_replication_origin_create('alone'), pg_replication_origin_session_setup('alone')`);
    await direct.query(`SET session_replication_role = replica; ${sql}`);
    await direct.query(`SELECT pg_replication_origin_session_reset(), pg_replication_origin_drop('alone')`);
    await direct.end();
  }

  beforeAll(async () => {
    await c.on(1, 'CREATE ROLE app LOGIN', 'CREATE ROLE other');
    await c.on(1, `ALTER DATABASE ${c.cluster.database} OWNER TO app`);
    app = await connect(c.cluster.node(1).uri, 'app');
    await app.query('CREATE TABLE t (id serial PRIMARY KEY, v int)');
  });
  afterAll(async () => {
    await app.end();
  });

  it("emits its own logical messages, and none of the proxy's", async () => {
    const emit = (prefix: string, content = '', isTransactional = true) =>
      refusal(
        'INSERT INTO t (v) VALUES (1)',
        `SELECT pg_logical_emit_message(${isTransactional}, '${prefix}', '${content}')`,
      );
    expect(await emit('pgmm:session', '{"settings":{},"path":"","role":"other"}')).toMatchObject(DENIED);
    expect(await emit('pgmm:unchecked')).toMatchObject(DENIED);
    expect(await emit('pgmm:rows', '["public","t"]')).toMatchObject(DENIED);
    expect(await emit('pgmm:gid', 'forged')).toMatchObject(DENIED);
    expect(await emit('pgmm:group', 'a b c', false)).toMatchObject(DENIED);
    expect(await emit('outbox', 'hello')).toBeUndefined();
    expect(await c.rows('SELECT count(*) FROM t')).toEqual([['1']]);
  });

  it.each([
    `claim_values(false, '{1}', '{}')`,
    `position_for_bounds('t_id_seq', '')`,
    `copy_procedure(0, 'p', 'BEGIN END')`,
    `create_cursor_table(0, '{23}', '{-1}')`,
    `emit_message('pgmm:ddl', '')`,
    `emit_message('pgmm:sequences', '')`,
    `ready_for_bounds('t_id_seq', '')`,
    'settle_new_tables()',
  ])("cannot call %s, not even with the proxy's mark", async (call) => {
    const marked = `${PROXY_MARK}SELECT nextval('t_id_seq'), multimaster.${call}`;
    for (const sql of [marked, `SAVEPOINT s${marked}`, `DO $$ BEGIN EXECUTE $q$${marked}$q$; END $$`])
      expect(await refusal(sql), sql).toMatchObject({ ...DENIED, detail: 'Only the proxy can call it.' });
    await expect(app.query({ name: call, text: marked })).rejects.toMatchObject(DENIED);
  });

  it('cannot keep a table from the other nodes by claiming that it was announced', async () => {
    await app.query('PREPARE one AS SELECT 1 AS a');
    expect(await refusal(`SET LOCAL multimaster.ddl = 'x'`, 'CREATE TABLE executed AS EXECUTE one')).toBeUndefined();
    expect(await c.rows('TABLE executed')).toEqual([['1']]);
  });

  it('cannot switch off the check of foreign keys on the other nodes by the text of a function', async () => {
    await app.query(`CREATE TABLE owners (id int PRIMARY KEY); CREATE TABLE pets (owner int REFERENCES owners);
      INSERT INTO owners VALUES (1); CREATE FUNCTION mention() RETURNS text AS $$ SELECT 'session_replication_role' $$ LANGUAGE sql`);
    await onlyOnPeer('DELETE FROM owners');
    expect(await refusal('INSERT INTO pets VALUES (1)')).toMatchObject({ code: '23503' });
    await onlyOnPeer('INSERT INTO owners VALUES (1)');
  });

  it("uses every feature for which the session emits a message under the client's role", async () => {
    await app.query(`
      CREATE FUNCTION twice(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT 2 * $1';
      CREATE TABLE mine (id serial PRIMARY KEY, who name CHECK (who = current_user),
        n int GENERATED ALWAYS AS (twice(id)) STORED);
      CREATE FUNCTION copy_late() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        INSERT INTO mine (who) VALUES (current_user); PERFORM pg_notify('copied', ''); RETURN NULL; END $$;
      CREATE TABLE late (id int PRIMARY KEY);
      CREATE CONSTRAINT TRIGGER copy_late AFTER INSERT ON late INITIALLY DEFERRED
        FOR EACH ROW EXECUTE FUNCTION copy_late()`);
    const statements = [
      `SELECT setval('mine_id_seq', 100000)`,
      'INSERT INTO mine (who) VALUES (current_user)',
      `SELECT set_config('app.x', current_setting('session_replication_role'), true)`,
      `SELECT current_setting('session_replication_role')`,
      'INSERT INTO late VALUES (1)',
      'NOTIFY copied',
    ];
    expect(await refusal(...statements)).toBeUndefined();
    await app.query('DO $$ BEGIN INSERT INTO late VALUES (2); COMMIT; INSERT INTO late VALUES (3); END $$');
    expect(await c.rows('SELECT who, count(*) FROM mine WHERE n = 2 * id GROUP BY who')).toEqual([['app', '4']]);
  });

  it("cannot access a transaction by the proxy's gid", async () => {
    const name = 'pgmm:dev:1:1:1:1';
    await app.query(`BEGIN; INSERT INTO t (v) VALUES (2); PREPARE TRANSACTION '${name}'`);
    const direct = await connect(c.cluster.node(1).postgresUri, 'postgres');
    const { rows } = await direct.query<{ gid: string }>('SELECT gid FROM pg_prepared_xacts WHERE owner = $1', ['app']);
    await direct.end();
    expect(rows).toHaveLength(1);
    expect(rows[0].gid).not.toBe(name);
    for (const end of ['COMMIT', 'ROLLBACK'])
      await expect(app.query(`${end} PREPARED '${rows[0].gid}'`)).rejects.toMatchObject({ code: '42704' });
    await app.query(`COMMIT PREPARED '${name}'`);
    expect(await c.rows('SELECT count(*) FROM t WHERE v = 2')).toEqual([['1']]);
  });

  it("sees the key in a peer's error only if it can read the table", async () => {
    await c.on(
      1,
      'CREATE TABLE booked (who name, span int4range, EXCLUDE USING gist (span WITH &&))',
      'ALTER TABLE booked ENABLE ROW LEVEL SECURITY',
      'CREATE POLICY own ON booked USING (who = current_user)',
      'CREATE TABLE dropbox (id int PRIMARY KEY DEFAULT 4711)',
      'GRANT SELECT, INSERT ON booked TO app',
      'GRANT INSERT ON dropbox TO app',
    );
    await onlyOnPeer(`INSERT INTO booked VALUES ('other', '[4711,4799)');
      INSERT INTO dropbox DEFAULT VALUES; INSERT INTO t VALUES (4711)`);
    const hidden = { detail: undefined, where: undefined };
    expect(await refusal(`INSERT INTO booked VALUES (current_user, '[1,9000)')`)).toMatchObject({
      code: '23P01',
      ...hidden,
    });
    expect(await refusal('INSERT INTO dropbox DEFAULT VALUES')).toMatchObject({ code: '23505', ...hidden });
    const shown = { code: '23505', constraint: 't_pkey', detail: 'Key (id)=(4711) already exists.' };
    expect(await refusal('INSERT INTO t VALUES (4711)')).toMatchObject(shown);
    await expect(app.query('INSERT INTO t VALUES ($1)', [4711])).rejects.toMatchObject(shown);
    await expect(app.query('INSERT INTO dropbox VALUES ($1)', [4711])).rejects.toMatchObject({
      code: '23505',
      ...hidden,
    });
    await waitFor('the DETAIL is in the log', () => c.cluster.log(1, 'proxy').includes('[4711,4799)'));
    await onlyOnPeer('DELETE FROM booked; DELETE FROM dropbox; DELETE FROM t WHERE id = 4711');
  });

  it("cannot make the proxy's connections call its operators", async () => {
    const operators = [
      ['>=', 'int'],
      ['=', 'regclass'],
    ].map(
      ([name, type]) => `
      CREATE FUNCTION witness(a oid, b ${type}) RETURNS boolean LANGUAGE plpgsql AS $$ BEGIN
        IF current_user <> 'app' AND current_setting('multimaster.proxy', true) IS NULL THEN
          RAISE LOG 'operator ran as %', current_user;
        END IF;
        RETURN a OPERATOR(pg_catalog.${name}) b::oid; END $$;
      CREATE OPERATOR ${name} (LEFTARG = oid, RIGHTARG = ${type}, FUNCTION = witness)`,
    );
    await app.query(operators.join(';'));
    await app.query('CREATE INDEX CONCURRENTLY ON t (v)');
    await app.query('INSERT INTO t (v) VALUES (3)');
    for (const node of [1, 2, 3]) expect(c.cluster.log(node, 'postgres')).not.toMatch(/LOG: +operator ran as/);
  });

  it("cannot change the role or the settings of the proxy's connections", async () => {
    for (const setting of ['role = app', 'exit_on_error = on', 'default_transaction_isolation = serializable'])
      await app.query(`ALTER DATABASE ${c.cluster.database} SET ${setting}`);
    expect(await refusal('SELECT FROM t FOR UPDATE', 'INSERT INTO t (v) VALUES (4)')).toBeUndefined();
    await app.query('CREATE INDEX CONCURRENTLY again ON t (v)');
    expect(await c.rows(`SELECT indisvalid FROM pg_index WHERE indexrelid = 'again'::regclass`)).toEqual([['t']]);
    await c.expectSame();
  });

  it('is served by proxies that report no older one', async () => {
    const status = (await (await fetch(new URL('/status', c.cluster.node(1).metrics))).json()) as ClusterStatus;
    expect(status.insecurePeers).toEqual([]);
  });
});
