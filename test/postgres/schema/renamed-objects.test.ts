import type pg from 'pg';
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { installCatalog } from '../../../src/catalog/install.ts';
import { DEFERS_TRIGGERS } from '../../../src/catalog/sql/fragments.ts';
import { truncate } from '../../../src/replication/apply/rows/truncate.ts';
import { BOTH_VERSIONS, startPostgres, type TestPostgres } from '../../support/postgres.ts';
import { waitFor } from '../../support/wait-for.ts';
import { WITNESS } from '../security/witness.ts';

const OWN_NAMES = ['multimaster_generated', 'multimaster_exact', 'multimaster_guard'];
const GENERATED = 'ALTER TABLE s.t ADD g int GENERATED ALWAYS AS (witness(a)) STORED';

describe.each(BOTH_VERSIONS)('the names that an owner gives, on $name', ({ postgresBin: bin }) => {
  let server: TestPostgres;
  let proxy: pg.Client;
  let app: pg.Client;

  const values = async (client: pg.Client, text: string): Promise<unknown[]> =>
    (await client.query<unknown[]>({ text, rowMode: 'array' })).rows.flat();

  /** Runs each schema statement after announcing it in `multimaster.ddl`, as the proxy does. */
  async function ddl(...statements: string[]): Promise<void> {
    for (const sql of statements) await app.query(`SET LOCAL multimaster.ddl = x; ${sql}`);
  }

  beforeAll(async () => {
    server = await startPostgres({ bin, settings: { fsync: 'off' } });
    proxy = await server.connect({ options: '-c session_replication_role=replica' });
    await proxy.query(`CREATE ROLE app LOGIN; CREATE ROLE tenant; GRANT CREATE ON DATABASE postgres TO app; ${WITNESS};
      CREATE FUNCTION fired() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'fired as %', current_user; END $$`);
    await installCatalog(proxy, { nodeId: 1, stride: 16 });
    app = await server.connect({ user: 'app', options: '-c multimaster.proxy=on' });
  });
  beforeEach(() => ddl('CREATE SCHEMA s', 'CREATE TABLE s.t (a serial PRIMARY KEY)'));
  afterEach(async () => {
    await app.query('ROLLBACK');
    await proxy.query('ROLLBACK; DELETE FROM multimaster.guard; DROP SCHEMA s CASCADE');
  });
  afterAll(async () => {
    await Promise.all([app.end(), proxy.end()]);
    await server.stop();
  });

  describe('to triggers', () => {
    const create = (name: string): string => `CREATE TRIGGER ${name} BEFORE TRUNCATE ON s.t EXECUTE FUNCTION fired()`;
    const internal = (): Promise<unknown[]> =>
      values(
        proxy,
        `SELECT tgfoid::regproc::text FROM pg_trigger WHERE tgrelid = 's.t'::regclass AND tgisinternal ORDER BY 1`,
      );

    it.each(OWN_NAMES)('leave %s in effect', async (name) => {
      await ddl(create(name), 'ALTER TABLE s.t ADD b int');
      await expect(app.query('TRUNCATE s.t')).rejects.toThrow('fired as app');
    });

    it('do not make one fire in the replay of TRUNCATE', async () => {
      await ddl(GENERATED, 'DROP TRIGGER multimaster_generated ON s.t', create('multimaster_generated'));
      await ddl('ALTER TABLE s.t ENABLE ALWAYS TRIGGER multimaster_generated');
      await app.query(`SELECT set_config('multimaster.shown_triggers', 's.t'::regclass::oid::text, true),
        multimaster.hide_own_triggers()`);
      await app.query('INSERT INTO s.t VALUES (1)');
      const options = { restartIdentity: false, cascade: false, ignoresReferences: true };
      await proxy.query(truncate([{ name: 's.t', only: 'ONLY s.t' }], options));
      expect(await values(app, 'TABLE s.t')).toEqual([]);
    });

    it("do not displace the proxy's, or pass for them", async () => {
      await proxy.query(`INSERT INTO multimaster.guard (proxy) VALUES ('elsewhere')`);
      await ddl(...OWN_NAMES.map(create), GENERATED);
      await ddl('ALTER TABLE s.t DISABLE TRIGGER ALL');
      expect(await internal()).toEqual(['multimaster.on_bypass', 'multimaster.on_generated']);
    });

    it("do not hide the proxy's", async () => {
      await ddl(GENERATED, 'ALTER TRIGGER multimaster_generated ON s.t RENAME TO other', 'ALTER TABLE s.t DROP g');
      expect(await internal()).toEqual([]);
    });

    it('do not hide a deferred one from the checks at COMMIT', async () => {
      await ddl(`CREATE CONSTRAINT TRIGGER multimaster_last_look AFTER INSERT ON s.t INITIALLY DEFERRED
        FOR EACH ROW EXECUTE FUNCTION fired()`);
      await proxy.query('BEGIN; INSERT INTO s.t VALUES (1)');
      expect(await values(proxy, `SELECT ${DEFERS_TRIGGERS}, multimaster.has_pending_triggers()`)).toEqual([
        true,
        true,
      ]);
    });
  });

  describe('while the proxy reads', () => {
    const RENAME = 'ALTER SCHEMA s RENAME TO former';
    const FURTHEST = `SELECT multimaster.furthest_in_table('s.t_a_seq', true)::int`;
    const digest = (name: string): string => `SELECT multimaster.digest_rows('${name}', NULL, NULL, NULL)`;
    const untilWaiting = (): Promise<unknown> =>
      waitFor(
        'the proxy waits',
        async () => (await app.query('SELECT FROM pg_locks WHERE NOT granted')).rowCount === 1,
      );

    describe('a sequence', () => {
      async function reader(): Promise<() => Promise<unknown[]>> {
        const [oid] = await values(proxy, `SELECT 's.t_a_seq'::regclass::oid`);
        return () => values(proxy, `SELECT next::int, called FROM multimaster.sequence_now(${Number(oid)})`);
      }

      it('do not put a view in its place', async () => {
        const read = await reader();
        await app.query('BEGIN');
        await ddl('ALTER SEQUENCE s.t_a_seq RENAME TO former');
        await ddl(`CREATE VIEW s.t_a_seq AS
          SELECT current_user::text::bigint AS last_value, 0::bigint AS log_cnt, true AS is_called`);
        const [state] = await Promise.all([read(), untilWaiting().then(() => app.query('COMMIT'))]);
        expect(state).toEqual([1, false]);
      });

      it('do not make it wait for the rename of a schema', async () => {
        const read = await reader();
        await app.query('BEGIN');
        await ddl(RENAME);
        expect(await read()).toEqual([1, false]);
      });
    });

    it.each([
      [RENAME, 's.t'],
      ['ALTER MATERIALIZED VIEW s.m RENAME TO former', 's.m'],
    ])('wait for it: %s', async (rename, name) => {
      await ddl('CREATE MATERIALIZED VIEW s.m AS SELECT 1');
      await proxy.query(`BEGIN; SELECT multimaster.role_to_read('${name}')`);
      await app.query('BEGIN; SET LOCAL lock_timeout = 1');
      await expect(ddl(rename)).rejects.toMatchObject({ code: '55P03' });
    });

    it("do not wait for the rest of a client's transaction", async () => {
      await proxy.query(`BEGIN; ${FURTHEST}, multimaster.has_rows('s.t')`);
      await app.query('BEGIN; SET LOCAL lock_timeout = 1');
      await expect(ddl(RENAME)).resolves.toBeUndefined();
    });

    it("make it read as the owner, or wait if the table is another role's", async () => {
      await proxy.query('CREATE TABLE s.guest (); ALTER TABLE s.guest OWNER TO tenant');
      await ddl('BEGIN', RENAME);
      await proxy.query('BEGIN; SET LOCAL lock_timeout = 1');
      expect(await values(proxy, `SELECT multimaster.role_to_read('s.t')`)).toEqual(['app']);
      await expect(proxy.query(digest('s.guest'))).rejects.toMatchObject({ code: '55P03' });
    });

    it('do not make it lock another table', async () => {
      await ddl('BEGIN', 'ALTER TABLE s.t RENAME TO former', 'CREATE TABLE s.t ()');
      await Promise.all([
        expect(proxy.query(digest('s.t'))).rejects.toMatchObject({ code: '40001' }),
        untilWaiting().then(() => app.query('COMMIT')),
      ]);
    });

    it('do not make it cast another column', async () => {
      await ddl(
        `CREATE TYPE s.e AS ENUM ('x')`,
        'CREATE FUNCTION s.shown(s.e) RETURNS text RETURN witness(7)::text',
        'CREATE CAST (s.e AS text) WITH FUNCTION s.shown AS ASSIGNMENT',
        'ALTER TABLE s.t RENAME a TO former',
        'ALTER TABLE s.t ADD a s.e',
      );
      await app.query(`INSERT INTO s.t VALUES (1, 'x')`);
      const asked = `SELECT multimaster.ask_table('s.t', '{"a": "23"}', 't.a', 'SELECT max(a) FROM source')`;
      expect(await values(proxy, asked)).toEqual(['7']);
    });
  });
});
