import type pg from 'pg';
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { installCatalog, uninstallCatalog } from '../../../src/catalog/install.ts';
import * as prefixes from '../../../src/postgres/message-prefixes.ts';
import { BOTH_VERSIONS, startPostgres, type TestPostgres } from '../../support/postgres.ts';
import { loadSafety } from '../../support/schema-model.ts';

const OPTIONS = { nodeId: 1, stride: 16 };
const DENIED = { code: '42501' };

describe.each(BOTH_VERSIONS)("an ordinary role's logical messages on $name", ({ postgresBin: bin }) => {
  let server: TestPostgres;
  let admin: pg.Client;
  let app: pg.Client;

  beforeAll(async () => {
    server = await startPostgres({ bin });
    admin = await server.connect();
    await admin.query(`CREATE ROLE app LOGIN; CREATE ROLE other LOGIN; GRANT CREATE ON SCHEMA public TO app;
      CREATE TABLE t (id int PRIMARY KEY); ALTER TABLE t OWNER TO app;
      CREATE FUNCTION rename() RETURNS trigger LANGUAGE plpgsql
        AS 'BEGIN EXECUTE current_setting(''app.late''); RETURN NULL; END';
      CREATE TABLE late (id int PRIMARY KEY); ALTER TABLE late OWNER TO app;
      CREATE CONSTRAINT TRIGGER rename AFTER INSERT ON late INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION rename()`);
    await installCatalog(admin, OPTIONS);
    await admin.query(`SELECT pg_create_logical_replication_slot('messages', 'pgoutput')`);
  });
  afterAll(() => server.stop());

  beforeEach(async () => {
    app = await server.connect({ user: 'app' });
  });
  afterEach(() => app.end());

  /** Returns prefix and content of the messages that were committed since the last call. */
  async function emitted(): Promise<string[][]> {
    const { rows } = await admin.query<{ data: Buffer }>(`SELECT data FROM pg_logical_slot_get_binary_changes(
      'messages', NULL, NULL, 'proto_version', '1', 'publication_names', 'pgmm', 'messages', 'true')`);
    return rows
      .filter(({ data }) => data.toString('latin1', 0, 1) === 'M')
      .map(({ data }) => [
        data.toString('utf8', 10, data.indexOf(0, 10)),
        data.toString('utf8', data.indexOf(0, 10) + 5),
      ]);
  }

  /** Changes the schema on this server alone. */
  const locally = (sql: string): Promise<unknown> =>
    admin.query(`BEGIN; SET LOCAL session_replication_role = replica; ${sql}; COMMIT`);

  it("are emitted under an application's prefix", async () => {
    await app.query(
      `SELECT pg_logical_emit_message(true, 'outbox', 'a'), pg_logical_emit_message(true, 'pgmm', 'b'::bytea)`,
    );
    if (server.major >= 17) await app.query(`SELECT pg_logical_emit_message(false, 'outbox', 'c', flush => true)`);
    else await app.query(`SELECT pg_logical_emit_message(false, 'outbox', 'c'), pg_current_xact_id()`);
    expect((await emitted()).map(String)).toEqual(['outbox,a', 'pgmm,b', 'outbox,c']);
  });

  it.each(['', '_checked', '_here'])(
    "are refused under the proxy's prefixes by pg_logical_emit_message%s",
    async (suffix) => {
      for (const prefix of new Set(Object.values(prefixes).flat()))
        for (const type of ['text', 'bytea'])
          for (const isTransactional of [true, false]) {
            const sql = `SELECT pg_logical_emit_message${suffix}(${isTransactional}, '${prefix}', ''::${type})`;
            await expect(app.query(sql), sql).rejects.toMatchObject(DENIED);
          }
    },
  );

  it('are accepted by emit_message() only under harmless prefixes', async () => {
    const accepted: string[] = [];
    for (const prefix of new Set(Object.values(prefixes).flat())) {
      const error = await app.query(`SELECT multimaster.emit_message($1, '')`, [prefix]).then(
        () => void accepted.push(prefix),
        (failure: unknown) => failure,
      );
      expect(error ?? DENIED).toMatchObject(DENIED);
    }
    const written = ['pgmm:checked', 'pgmm:end', 'pgmm:gid'];
    expect(accepted.sort()).toEqual([...written, 'pgmm:may-skip'].sort());
    expect((await emitted()).map(([prefix]) => prefix).sort()).toEqual(written);
  });

  it('say that foreign keys may be unchecked only for a role that can switch them off', async () => {
    await locally('GRANT SET ON PARAMETER session_replication_role TO app');
    await app.query(`SELECT multimaster.emit_message('pgmm:may-skip', '')`);
    await app.query(`SET session_replication_role = replica; SELECT multimaster.emit_message('pgmm:unchecked', '')`);
    await locally('REVOKE SET ON PARAMETER session_replication_role FROM app');
    expect((await emitted()).map(([prefix]) => prefix)).toEqual(['pgmm:may-skip', 'pgmm:unchecked']);
  });

  it('do not rename a transaction from a deferred trigger', async () => {
    const commit = (id: number, late: string): Promise<unknown> =>
      app.query(`SET app.late = $$SELECT multimaster.${late}$$; INSERT INTO late VALUES (${id})`);
    await commit(1, `probe('forged', false, '{}')`);
    await commit(2, `written('forged', false)`);
    await expect(commit(3, `emit_message('pgmm:gid', 'forged')`)).rejects.toMatchObject(DENIED);
    expect(await emitted()).toEqual([]);
  });

  it('describe the session by its own role and settings, also after deferred triggers', async () => {
    const forged = { names: ['Multimaster.quiet'], of_user: true, path: [], role: 'other', sessionRole: 'other' };
    await app.query(`SET app.late = 'INSERT INTO t VALUES (1)'; SET multimaster.quiet = off;
      INSERT INTO late VALUES (4);
      SELECT multimaster.tell_session('{Multimaster.quiet}', true, '{}'), multimaster.look_last(true);
      SET multimaster.session_told = '${JSON.stringify(forged)}'`);
    const sessions = (await emitted()).filter(([prefix]) => prefix === 'pgmm:session').map(([, content]) => content);
    expect(sessions).toHaveLength(2);
    for (const session of sessions) {
      expect(JSON.parse(session)).toMatchObject({ role: 'app', sessionRole: 'app' });
      expect(session).not.toMatch(/quiet/i);
    }
  });

  it.each([
    ['nothing', 'INSERT INTO t VALUES (20)', 0],
    ['the client', 'INSERT INTO dated VALUES (1)', 1],
    ['a deferred trigger', `SET app.late = 'INSERT INTO dated VALUES (1)'; INSERT INTO late VALUES (20)`, 1],
  ])('describe the session only for a table that depends on it, which %s writes', async (_writer, sql, count) => {
    await locally(`CREATE TABLE dated (n int CHECK (current_date IS NOT NULL)); GRANT INSERT ON dated TO app`);
    await app.query(`${sql}; SELECT multimaster.tell_session(NULL, NULL, '{}'), multimaster.look_last(false)`);
    await locally('DROP TABLE dated');
    expect((await emitted()).filter(([prefix]) => prefix === 'pgmm:session')).toHaveLength(count);
  });

  it('describe the session after a deferred trigger that is newer than the snapshot', async () => {
    await app.query(`BEGIN ISOLATION LEVEL REPEATABLE READ; SET app.late = 'DELETE FROM t WHERE id = 30'; SELECT`);
    await locally(
      'CREATE CONSTRAINT TRIGGER newer AFTER INSERT ON t INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION rename()',
    );
    await app.query(`INSERT INTO t VALUES (30);
      SELECT multimaster.tell_session('{}', false, '{}'), multimaster.look_last(false); COMMIT`);
    await locally('DROP TRIGGER newer ON t');
    expect((await emitted()).filter(([prefix]) => prefix === 'pgmm:session')).toHaveLength(2);
  });

  it('make a query on a view that emits them count as a write', async () => {
    await locally(`CREATE VIEW emits AS SELECT pg_logical_emit_message(true, 'outbox', 'a')`);
    expect([...(await loadSafety(admin)).taintedRelations]).toEqual(['emits']);
    await locally('DROP VIEW emits');
  });

  it('with a reserved prefix are refused whatever the privileges on schema multimaster', async () => {
    await locally('REVOKE EXECUTE ON ALL FUNCTIONS IN SCHEMA multimaster FROM PUBLIC');
    await expect(app.query(`SELECT pg_logical_emit_message(true, 'pgmm:gid', 'a')`)).rejects.toMatchObject(DENIED);
    await locally(`UPDATE multimaster.installation SET fingerprint = ''`);
    await installCatalog(admin, OPTIONS);
  });

  it('need the privilege that they needed before the installation, and after it', async () => {
    const other = await server.connect({ user: 'other' });
    const emit = (client: pg.Client, suffix = ''): Promise<unknown> =>
      client.query(`SELECT pg_logical_emit_message${suffix}(true, 'outbox', 'a')`);
    await uninstallCatalog(admin);
    const forText = `pg_logical_emit_message(boolean, text, text${server.major >= 17 ? ', boolean' : ''})`;
    await admin.query(`REVOKE EXECUTE ON FUNCTION ${forText} FROM PUBLIC; GRANT EXECUTE ON FUNCTION ${forText} TO app`);
    await installCatalog(admin, OPTIONS);
    await emit(app);
    await expect(emit(app, '_here')).rejects.toMatchObject(DENIED);
    for (const suffix of ['', '_checked']) await expect(emit(other, suffix)).rejects.toMatchObject(DENIED);
    await uninstallCatalog(admin);
    await emit(app);
    await expect(emit(other)).rejects.toMatchObject(DENIED);
    const left = await admin.query(`SELECT oid::int FROM pg_proc WHERE proname ~ '^pg_logical_emit' ORDER BY 1`);
    expect(left.rows).toEqual([{ oid: 3577 }, { oid: 3578 }]);
  });

  it('are still emitted by a view that outlives the installation', async () => {
    await installCatalog(admin, OPTIONS);
    await locally(
      `CREATE VIEW emits AS SELECT pg_logical_emit_message(true, 'outbox', 'a'); GRANT SELECT ON emits TO app`,
    );
    await uninstallCatalog(admin);
    expect((await app.query('SELECT * FROM emits')).rows).toHaveLength(1);
  });
});
