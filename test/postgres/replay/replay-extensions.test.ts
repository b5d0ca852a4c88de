import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type pg from 'pg';
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { isReady } from '../../support/ready.ts';
import { Fixture } from '../../support/fixture.ts';
import { makeTempDir, removeTempDir } from '../../support/temp-dir.ts';
import { waitFor } from '../../support/wait-for.ts';
import { openClient } from '../../support/clients.ts';

const FILES = {
  'pgmm_rows.control': `default_version = '1.0'`,
  'pgmm_rows--1.0.sql': `
    CREATE TABLE config (name text, value int);
    CREATE TABLE keyed (id int PRIMARY KEY, v text);
    CREATE TABLE passing (x int);
    INSERT INTO config SELECT 'n' || i, i FROM generate_series(1, 100) i;
    DELETE FROM config WHERE value = 3;
    INSERT INTO keyed VALUES (1, 'a'), (2, 'b');
    UPDATE keyed SET v = 'c' WHERE id = 2;
    INSERT INTO passing VALUES (1);
    DROP TABLE passing;`,
  'pgmm_rows--1.0--1.1.sql': `
    INSERT INTO config VALUES ('new', 1000);
    TRUNCATE keyed;
    INSERT INTO keyed VALUES (1, 'new');`,
  'pgmm_chance.control': `default_version = '1'`,
  'pgmm_chance--1.sql': `
    CREATE TABLE installed (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), at timestamptz DEFAULT clock_timestamp());
    CREATE TABLE salt (id uuid REFERENCES installed, value float8 DEFAULT random(), n serial);
    CREATE TABLE registered (relation oid);
    INSERT INTO installed DEFAULT VALUES;
    INSERT INTO salt (id) SELECT id FROM installed;
    INSERT INTO registered VALUES ('salt'::regclass);`,
  'pgmm_chance--1--2.sql': `UPDATE salt SET value = random()`,
  'pgmm_role.control': `default_version = '1'`,
  'pgmm_role--1.sql': `CREATE ROLE scripted PASSWORD 'one'`,
  'pgmm_role--1--2.sql': `ALTER ROLE scripted PASSWORD 'two'`,
  'pgmm_role--2--3.sql': `DO $$ BEGIN EXECUTE format('ALTER ROLE scripted PASSWORD %L', random()); END $$`,
  'pgmm_role--3--4.sql': `ALTER ROLE scripted PASSWORD 'four'`,
  'pgmm_firing.control': `default_version = '1.0'`,
  'pgmm_firing--1.0.sql': `
    CREATE TABLE watched (x int);
    CREATE FUNCTION watch() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
    CREATE TRIGGER watch AFTER INSERT ON watched FOR EACH ROW EXECUTE FUNCTION watch();
    ALTER TABLE watched ENABLE ALWAYS TRIGGER watch;`,
};

describe('replay of extensions', () => {
  const dir = makeTempDir('extensions');
  let c: Fixture;
  /** Whether the server can load the test's extensions, which needs extension_control_path (PostgreSQL 18). */
  let possible = false;

  beforeAll(async () => {
    mkdirSync(join(dir, 'extension'));
    for (const [name, text] of Object.entries(FILES)) writeFileSync(join(dir, 'extension', name), text);
    c = await Fixture.start({ asSuperuser: true });
    for (const node of [1, 2, 3]) {
      const server = await onServer(node);
      const known = await server.query(`SELECT FROM pg_settings WHERE name = 'extension_control_path'`);
      possible = known.rowCount === 1;
      if (possible) {
        await server.query(`ALTER SYSTEM SET extension_control_path = '${dir}:$system'`);
        await server.query('SELECT pg_reload_conf()');
        const found = `SELECT FROM pg_available_extensions WHERE name = 'pgmm_rows'`;
        await waitFor('the extension is found', async () => (await server.query(found)).rowCount === 1);
      }
      await server.end();
    }
    await c.run('CREATE TABLE own (id int PRIMARY KEY)');
  });
  beforeEach((context) => {
    if (!possible) context.skip();
  });
  afterEach(() => c.on(1, 'DROP EXTENSION IF EXISTS pgmm_rows'));
  afterAll(async () => {
    await c.stop();
    removeTempDir(dir);
  });

  async function onServer(node: number): Promise<pg.Client> {
    return await openClient(c.cluster.node(node).postgresUri, { mayBeLost: true });
  }

  const rows = async (): Promise<(string | null)[][]> =>
    c.rows('SELECT count(*), sum(value) FROM config UNION ALL SELECT id, length(v) FROM keyed ORDER BY 1');

  it("does not duplicate the rows that the extension's script inserts", async () => {
    await c.on(
      1,
      'INSERT INTO own VALUES (1)',
      'CREATE EXTENSION pgmm_rows',
      `INSERT INTO config VALUES ('mine', 7)`,
      `UPDATE keyed SET v = 'mine' WHERE id = 1`,
    );
    await c.expectSame();
    expect(await rows()).toEqual([
      ['1', '4'],
      ['2', '1'],
      ['100', '5054'],
    ]);
    await c.run(`ALTER EXTENSION pgmm_rows UPDATE TO '1.1'`);
    await c.expectSame();
    expect(await rows()).toEqual([
      ['1', '3'],
      ['101', '6054'],
    ]);
  });

  it.each(['CREATE EXTENSION pgmm_chance', 'DO $$ BEGIN CREATE EXTENSION pgmm_chance; END $$'])(
    "gives all nodes the origin's times and random values after %s",
    async (sql) => {
      const joined = 'SELECT * FROM installed JOIN salt USING (id) ORDER BY n';
      await c.run('SET TRANSACTION ISOLATION LEVEL REPEATABLE READ', sql);
      await c.run('INSERT INTO salt (id) SELECT id FROM installed');
      expect(await c.rows(joined)).toHaveLength(2);
      expect(await c.rows(`SELECT relation = 'salt'::regclass FROM registered`)).toEqual([['t']]);

      const update = `ALTER EXTENSION pgmm_chance UPDATE TO '2'`;
      expect((await c.refusal(1, 'SET TRANSACTION ISOLATION LEVEL REPEATABLE READ', update))?.code).toBe('0A000');
      await c.run(update);
      expect(await c.rows(joined)).toHaveLength(2);
      await c.run('DROP EXTENSION pgmm_chance');
    },
  );

  it('gives a password that the script sets one verifier', async () => {
    for (const sql of [
      '/* first */ CREATE EXTENSION pgmm_role',
      `ALTER /* second */ EXTENSION pgmm_role UPDATE TO '2'`,
      `ALTER -- third\n  EXTENSION pgmm_role UPDATE TO '3'`,
      `DO $$ BEGIN ALTER EXTENSION pgmm_role UPDATE TO '4'; END $$`,
    ]) {
      await c.run(sql);
      const [[verifier]] = await c.rows(`SELECT rolpassword FROM pg_authid WHERE rolname = 'scripted'`);
      expect(verifier).toMatch(/^SCRAM/);
    }
  });

  it('ignores a script that was rolled back', async () => {
    await c.on(
      2,
      'SAVEPOINT a',
      'CREATE EXTENSION pgmm_rows',
      `INSERT INTO config VALUES ('gone', 1)`,
      'ROLLBACK TO a',
      'CREATE TABLE config (name text, value int)',
      `INSERT INTO config VALUES ('mine', 7), ('mine', 7)`,
      'DROP TABLE config',
      'CREATE EXTENSION pgmm_rows',
      'DELETE FROM config WHERE value > 50',
      'INSERT INTO own VALUES (2)',
    );
    await c.expectSame();
    expect((await rows()).at(-1)).toEqual(['49', '1272']);
  });

  it('replays what an event trigger of the origin adds', async () => {
    await c.each(
      'CREATE TABLE audit (tag text)',
      `CREATE FUNCTION audit() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO audit VALUES (tg_tag); END'`,
    );
    for (const node of [1, 2, 3]) {
      const server = await onServer(node);
      await server.query('CREATE EVENT TRIGGER audit ON ddl_command_end EXECUTE FUNCTION audit()');
      await server.end();
    }
    await c.run('CREATE EXTENSION pgmm_rows');
    await c.expectSame();
    expect(await c.rows(`SELECT tag FROM audit WHERE tag ~ 'EXTENSION'`)).toEqual([['CREATE EXTENSION']]);
    for (const node of [1, 2, 3]) {
      const server = await onServer(node);
      await server.query('DROP EVENT TRIGGER audit');
      await server.end();
    }
  });

  it('keeps a trigger of the script that is ENABLE ALWAYS from firing on replay, on every node', async () => {
    await c.run('CREATE EXTENSION pgmm_firing');
    await c.expectSame();
    const watch = `SELECT tgenabled, pg_get_triggerdef(oid) ~ 'multimaster.proxy' FROM pg_trigger WHERE tgname = 'watch'`;
    expect(await c.rows(watch)).toEqual([['A', 't']]);
    await c.run('DROP EXTENSION pgmm_firing');
  });

  it('writes the transaction to the WAL of a replaying node, for nodes that catch up later', async () => {
    const server = await onServer(2);
    await server.query(`SELECT pg_create_logical_replication_slot('look', 'pgoutput', true)`);
    await c.cluster.dev('kill', '3', 'proxy');
    await c.on(1, 'CREATE EXTENSION pgmm_rows', 'INSERT INTO own VALUES (3)');
    const { rows: changes } = await server.query<{ data: Buffer }>(
      `SELECT data FROM pg_logical_slot_get_binary_changes('look', NULL, NULL,
         'proto_version', '2', 'publication_names', 'pgmm', 'messages', 'true')`,
    );
    await server.end();
    const story = changes.map(
      ({ data }) => /^M.{9}(pgmm:\w+)/s.exec(data.toString('latin1'))?.[1] ?? String.fromCharCode(data[0]),
    );
    const [first, last] = [story.indexOf('pgmm:ddl'), story.indexOf('pgmm:end')];
    expect(first).toBeGreaterThan(-1);
    // The script's 103 inserts lie between the two messages, along with any rows of the node's own bookkeeping.
    const inserts = (part: string[]): number => part.filter((type) => type === 'I').length;
    expect(inserts(story.slice(0, first))).toBe(0);
    expect(inserts(story.slice(first, last))).toBeGreaterThanOrEqual(103);
    // The origin's 101 rows of the extension's tables follow, and then the client's row.
    expect(inserts(story.slice(last))).toBe(101 + 1);
    await c.cluster.dev('start', '3', 'proxy');
    await waitFor('the node is a member again', () => isReady(c.cluster, 3), { timeoutMs: 90_000 });
    await c.expectSame();
  });
});
