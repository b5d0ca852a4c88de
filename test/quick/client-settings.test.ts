import type pg from 'pg';
import { beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { describe as lines, RawClient, send } from '../postgres/session/session-raw.ts';
import { useDatabase } from '../support/fixture.ts';
import { hasNonstandardStrings } from '../support/postgres.ts';

const allowsOff = await hasNonstandardStrings();

describe('the settings and calls of an ordinary role', () => {
  const c = useDatabase({ asSuperuser: true });
  let app: pg.Client;

  beforeAll(async () => {
    await c.run('CREATE ROLE app', 'GRANT CREATE ON SCHEMA public TO app');
  });

  // Each test needs a new session, because a session compiles a function only once, under its settings at that time.
  beforeEach(async () => {
    app = await c.connect(1);
    await app.query('SET SESSION AUTHORIZATION app');
    return () => app.end();
  });

  async function run(...statements: readonly string[]): Promise<void> {
    for (const statement of statements) await app.query(statement);
  }

  it.each([
    ...(allowsOff ? [['strings', 'standard_conforming_strings = off']] : []),
    ['quoted', 'quote_all_identifiers = on'],
    ['checked', 'plpgsql.extra_errors = too_many_rows'],
  ])('do not change how the functions of the proxy work: %s', async (name, setting) => {
    await run(
      `SET ${setting}`,
      `CREATE TABLE ${name} (id serial PRIMARY KEY)`,
      'CREATE TEMP TABLE own (a int)',
      'CREATE TEMP VIEW seen AS SELECT * FROM own',
      `DO $$ BEGIN ALTER TABLE ${name} ADD v int; END $$`,
      `INSERT INTO ${name} (v) SELECT 1 FROM pg_notify('channel', 'payload')`,
    );
    expect(await c.rows(`SELECT v FROM ${name}`)).toEqual([['1']]);
  });

  it.runIf(allowsOff)(
    'give a backslash the same meaning on all nodes with standard_conforming_strings = off',
    async () => {
      await run(
        String.raw`CREATE TEMP TABLE model (v text DEFAULT 'a\b')`,
        'SET standard_conforming_strings = off',
        'CREATE TABLE described (LIKE model INCLUDING DEFAULTS)',
        'CREATE TABLE parent (v text) PARTITION BY LIST (v)',
        `CREATE TABLE part PARTITION OF parent FOR VALUES IN ('a' || chr(92) || 'b')`,
      );
      expect(
        await c.rows(`SELECT pg_get_expr(adbin, 0) FROM pg_attrdef WHERE adrelid = 'described'::regclass`),
      ).toEqual([[String.raw`'a\b'::text`]]);
      expect(await c.rows(`SELECT pg_get_expr(relpartbound, oid) FROM pg_class WHERE oid = 'part'::regclass`)).toEqual([
        [String.raw`FOR VALUES IN ('a\b')`],
      ]);
    },
  );

  it('do not keep a table from the other nodes by multimaster.ddl', async () => {
    await run(
      `DO $$ BEGIN PERFORM set_config('multimaster.ddl', 'x', true); CREATE TABLE nested (a int); END $$`,
      'CREATE TEMP TABLE model (a int)',
      `SET multimaster.ddl = 'x'`,
      'CREATE TABLE alike (LIKE model)',
    );
    expect(await c.rows(`SELECT to_regclass('nested'), to_regclass('alike')`)).toEqual([['nested', 'alike']]);
  });

  describe('do not hide a prepared COMMIT from the proxy', () => {
    const { query, parse, sync } = send;
    const execute = (name: string): Buffer => Buffer.concat([send.bind([], name), send.execute(), sync()]);
    const PREPARE = [parse('COMMIT', 'c'), sync()];
    const WRITE = query('BEGIN; INSERT INTO written VALUES (pg_backend_pid())');
    const COMMIT = [WRITE, execute('c')];

    beforeAll(() => c.run('CREATE TABLE written (pid int PRIMARY KEY)', 'GRANT ALL ON written TO app'));

    it.each<[string, Buffer[]]>([
      ['failed DISCARD ALL', [...PREPARE, query('SELECT 1; DISCARD ALL'), ...COMMIT]],
      [
        'failed DEALLOCATE',
        [...PREPARE, query('BEGIN; SELECT 1/0'), query('DEALLOCATE c; SELECT 1'), query('ROLLBACK'), ...COMMIT],
      ],
      [
        'failed Parse in a pipeline',
        [...PREPARE, WRITE, query('SAVEPOINT s'), parse('SELECT 1', 'c'), sync(), query('ROLLBACK TO s'), execute('c')],
      ],
      ['long statement name', [parse('COMMIT', 'c'.repeat(64)), sync(), WRITE, execute('c'.repeat(63))]],
      [
        'long portal name',
        [...PREPARE, WRITE, send.bind([], 'c', 'p'.repeat(63)), send.execute('p'.repeat(64)), sync()],
      ],
      ['skipped Close', [...PREPARE, send.run('SELECT 1/0'), send.close('c'), sync(), ...COMMIT]],
      ['DEALLOCATE ALL earlier in its batch', [send.run('DEALLOCATE ALL'), ...PREPARE, ...COMMIT]],
      [
        'DEALLOCATE ALL, if it is unnamed',
        [
          WRITE,
          parse('DEALLOCATE ALL', 'd'),
          parse('COMMIT'),
          execute('d'),
          parse('BEGIN', 'b'),
          execute('b'),
          execute(''),
        ],
      ],
      ['non-ASCII names', [parse('COMMIT', 'é'), parse('SELECT 1', 'ü'), sync(), WRITE, execute('ü'), execute('é')]],
      ['non-ASCII portal name', [...PREPARE, WRITE, send.bind([], 'c', 'é'), send.execute('é'), sync()]],
    ])('%s', (_name, messages) => check(messages, 'C COMMIT', '1'));

    // Names are sent in UTF-8, so under LATIN1 the server reads 'é' as 'Ã©'.
    const LATIN1 = send.run('SET client_encoding = LATIN1');
    const LONG = 'é'.repeat(16);

    it.each<[string, Buffer[], string]>([
      ['statement', [parse('COMMIT', 'Ã©'), sync(), WRITE, LATIN1, execute('é')], '0A000'],
      ['truncated', [LATIN1, parse('COMMIT', `${LONG}a`), sync(), WRITE, execute(`${LONG}b`)], '0A000'],
      ['portal', [...PREPARE, WRITE, send.bind([], 'c', 'Ã©'), LATIN1, send.execute('é'), sync()], '0A000'],
      [
        'bytes of another portal',
        [
          ...PREPARE,
          WRITE,
          parse('SELECT 1'),
          send.bind([], '', 'é'),
          send.bind([], 'c', 'Ã©'),
          LATIN1,
          send.execute('é'),
          sync(),
        ],
        '0A000',
      ],
      [
        'bytes of another name',
        [parse('COMMIT', 'Ã©'), parse('SELECT 1', 'é'), sync(), WRITE, LATIN1, execute('é')],
        'C ROLLBACK',
      ],
    ])('converted non-ASCII name: %s', (_name, messages, reply) => check([...messages, query('END')], reply, '0'));

    const TRUNCATE = 'TRUNCATE written';
    it.each<[string, Buffer[]]>([
      ['another statement', [parse(TRUNCATE, 'Ã©'), parse('SELECT 1', 'é'), sync(), LATIN1, execute('é')]],
      [
        'a later statement with the same bytes',
        [parse(TRUNCATE, 'é'), LATIN1, parse('SELECT 1', 'é'), send.run('RESET client_encoding'), execute('é')],
      ],
      [
        'another portal',
        [
          ...[parse(TRUNCATE), send.bind([], '', 'Ã©'), parse('SELECT 1'), send.bind([], '', 'é')],
          ...[LATIN1, send.execute('é'), sync()],
        ],
      ],
    ])('nor TRUNCATE behind the name of %s', (_name, messages) =>
      check([WRITE, query('COMMIT'), ...messages], '0A000 the proxy could not identify', '1'),
    );

    it('and let TRUNCATE run under one such name', () =>
      check([WRITE, query('COMMIT'), parse(TRUNCATE, 'é'), execute('é')], 'C TRUNCATE', '0'));

    async function check(messages: readonly Buffer[], reply: string, count: string): Promise<void> {
      const raw = await RawClient.connect(Number(new URL(c.cluster.node(1).uri).port), {
        database: c.cluster.database,
        options: '-c role=app -c synchronous_commit=remote_apply',
      });
      raw.send(...messages, query('SHOW role'));
      const replies = await raw.until((all) => lines(all).includes('C SHOW')).finally(() => raw.destroy());
      expect(lines(replies).join('\n')).toContain(reply);
      expect(await c.rows(`SELECT count(*) FROM written WHERE pid = ${raw.backendPid}`)).toEqual([[count]]);
    }
  });

  it('reach the proxy from a FunctionCall of set_config()', async () => {
    const { rows } = await app.query<{ oid: number }>(`SELECT 'pg_catalog.set_config'::regproc::oid`);
    const raw = await RawClient.connect(Number(new URL(c.cluster.node(1).uri).port), { database: c.cluster.database });
    raw.send(send.functionCall(rows[0].oid, 'multimaster.read_level', 'invalid', 'f'), send.query('SELECT 1'));
    const replies = await raw.ready(2).finally(() => raw.destroy());
    expect(lines(replies)).toContainEqual(expect.stringContaining('ERROR 22023'));
  });

  it.each(['enter_temporary_schema()', `open_view_workshop('v', false)`])(
    'leave no schema behind: %s',
    async (call) => {
      await run('CREATE TEMP TABLE own (a int)');
      await expect(run(`SELECT multimaster.${call}`)).rejects.toMatchObject({ code: '42501' });
      expect(await c.rows(`SELECT nspname FROM pg_namespace WHERE nspname LIKE 'pgmm%'`)).toEqual([]);
    },
  );

  it("pg_settings shows the client's access mode", async () => {
    const sql = `SELECT string_agg(setting, ' ') AS modes FROM pg_settings WHERE name LIKE '%transaction_read_only'`;
    expect((await app.query(sql)).rows).toEqual([{ modes: 'off off' }]);
    expect((await app.query(`${sql} AND $1`, [true])).rows).toEqual([{ modes: 'off off' }]);
    await run('SET default_transaction_read_only = on');
    expect((await app.query(sql)).rows).toEqual([{ modes: 'on on' }]);
  });
});
