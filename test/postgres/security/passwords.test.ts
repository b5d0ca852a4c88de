import { createHash, createHmac, pbkdf2Sync } from 'node:crypto';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { beforeAll, describe, expect, it } from 'vitest';
import { PlaygroundDirectory } from '../../../src/cli/dev/directory.ts';
import { targetsOfPlayground, verify } from '../../../src/cli/verify.ts';
import { formatReport } from '../../../src/cli/verify/report.ts';
import { WITH_WORKERS } from '../../support/cluster.ts';
import { useCluster } from '../../support/fixture.ts';
import { hasNonstandardStrings } from '../../support/postgres.ts';

const allowsOff = await hasNonstandardStrings();

/** A part of every password in this file. */
const SECRET = 'Zq7xKw9vJ';

describe('the password of a role', () => {
  const serverSettings = [`shared_preload_libraries = 'passwordcheck'`, `log_statement = 'all'`];
  const c = useCluster({ ...WITH_WORKERS, asSuperuser: true, serverSettings });

  beforeAll(async () => {
    await c.on(1, 'CREATE ROLE ann', 'CREATE TABLE t (a int)');
  });

  /** Returns a role's verifier, and asserts that all nodes have the same. */
  const verifierOf = async (role: string): Promise<string | null> =>
    (await c.rows(`SELECT rolpassword FROM pg_authid WHERE rolname = '${role}'`))[0][0];

  async function expectPassword(role: string, password: string): Promise<void> {
    const [, iterations, salt, , serverKey] = (await verifierOf(role))!.split(/[$:]/);
    const salted = pbkdf2Sync(password, Buffer.from(salt, 'base64'), Number(iterations), 32, 'sha256');
    expect(serverKey).toBe(createHmac('sha256', salted).update('Server Key').digest('base64'));
  }

  it.each([
    ['a', `CREATE ROLE A LOGIN PASSWORD '${SECRET}''' VALID UNTIL 'tomorrow'`, `'`],
    ['ü', `CREATE USER ü WITH ENCRYPTED PASSWORD $p$${SECRET}ä$p$`, 'ä'],
    ['G', `CREATE GROUP "G" PASSWORD U&'${SECRET}!0061' UESCAPE '!' ROLE ann`, 'a'],
    ['ann', `SELECT 1; ALTER USER ann PASSWORD E'${SECRET}'\n'\\x62'; INSERT INTO t VALUES (1)`, 'b'],
    ['ann', `SET LOCAL ROLE ann; ALTER ROLE CURRENT_USER PASSWORD '${SECRET}c'`, 'c'],
    ['ann', `ALTER ROLE ann PASSWORD '${SECRET}' -- continued\n'z'`, 'z'],
    ['b', `CREATE ROLE c PASSWORD '${SECRET}d'; ALTER ROLE c RENAME TO b; CREATE ROLE c`, 'd'],
    ['ann', `DO $$ BEGIN ALTER ROLE ann PASSWORD '${SECRET}e'; END $$`, 'e'],
  ])('has one verifier for %s after %s', async (role, sql, suffix) => {
    await c.on(1, sql);
    await expectPassword(role, SECRET + suffix);
  });

  it('is set in the extended protocol, and restored by a rollback to a savepoint', async () => {
    const set = (suffix: string): string => `ALTER ROLE ann PASSWORD '${SECRET}${suffix}'`;
    await c.batch(1, set('f'));
    await expectPassword('ann', `${SECRET}f`);
    await c.batch(1, 'BEGIN', set('g'), 'SAVEPOINT s', set('h'), 'ROLLBACK TO s', 'COMMIT');
    await expectPassword('ann', `${SECRET}g`);
  });

  it('follows the settings of the session', async () => {
    if (allowsOff) {
      await c.on(1, 'SET LOCAL standard_conforming_strings = off', `ALTER ROLE ann PASSWORD '${SECRET}\\''`);
      await expectPassword('ann', `${SECRET}'`);
    }
    await c.on(1, 'SET LOCAL client_encoding = LATIN1', `ALTER ROLE ann PASSWORD '${SECRET}ä'`);
    await expectPassword('ann', Buffer.from(`${SECRET}ä`).toString('latin1'));
    const iterations = `SELECT set_config(name, '77', true) FROM pg_settings WHERE name = 'scram_iterations'`;
    await c.on(1, iterations, `ALTER ROLE ann PASSWORD '${SECRET}'`);
    await expectPassword('ann', SECRET);
    await c.on(1, 'SET LOCAL password_encryption = md5', `ALTER ROLE ann PASSWORD '${SECRET}'`);
    expect(await verifierOf('ann')).toBe(`md5${createHash('md5').update(`${SECRET}ann`).digest('hex')}`);
  });

  it('is checked by the origin', async () => {
    const before = await verifierOf('ann');
    const refusal = async (...sql: string[]) => (await c.refusal(1, ...sql))?.message;
    expect(await refusal(`ALTER ROLE ann PASSWORD '${SECRET}ann'`)).toBe('password must not contain user name');
    expect(await refusal(`ALTER ROLE ann PASSWORD '${SECRET}' PASSWORD '${SECRET}'`)).toContain('redundant');
    expect(await refusal('SET LOCAL ROLE a', `ALTER ROLE ann PASSWORD '${SECRET}'`)).toMatch(/permission|must have/);
    expect(await refusal(`ALTER ROLE ann PASSWORD '${SECRET}' LOGON`)).toContain('unrecognized role option');
    expect(await verifierOf('ann')).toBe(before);
  });

  it('is set beside the schema statements of a function', async () => {
    await c.on(
      1,
      `CREATE FUNCTION allow() RETURNS void LANGUAGE sql AS 'GRANT INSERT ON t TO ann'`,
      `CREATE FUNCTION add_user(name text, password text) RETURNS void LANGUAGE plpgsql AS $$ BEGIN
         EXECUTE format('CREATE USER %I PASSWORD %L; GRANT SELECT ON t TO %1$I', name, password);
         PERFORM allow();
       END $$`,
      `DO $$ BEGIN PERFORM add_user('tenant', '${SECRET};'); END $$`,
      `DO $do$ BEGIN EXECUTE $sql$
         CREATE TABLE u (a text DEFAULT '; DO') -- ; SELECT
           WITH (fillfactor = 50);
         /* a /* ; */ b */ ALTER -- c
           ROLE ann PASSWORD '${SECRET}';
         DO $$ BEGIN CREATE ROLE inner_role PASSWORD '${SECRET}'; CREATE TABLE v (); END $$;
         SELECT add_user('second', '${SECRET}');
         SELECT 1 AS a INTO w;
         CREATE RULE r AS ON INSERT TO u DO (DELETE FROM t; DELETE FROM w);
         CREATE FOREIGN DATA WRAPPER f; CREATE SERVER s FOREIGN DATA WRAPPER f; CREATE USER MAPPING FOR ann SERVER s;
         /* /* */ DO */ CREATE INDEX ON u (a);
       $sql$; END $do$`,
    );
    await expectPassword('tenant', `${SECRET};`);
    for (const role of ['ann', 'inner_role', 'second']) await expectPassword(role, SECRET);
    await c.expectSame();
  });

  it.each([
    String.raw`COMMENT ON TABLE t IS 'a\'`,
    String.raw`COMMENT ON TABLE t IS E'a''\'; DO'${'\n'} '\'; DO \\'`,
    `COMMENT ON TABLE t IS $ä$ $$; DO $ä; DO $b$ä$`,
    `COMMENT /*/ ' /**/*; DO **/ ON TABLE t IS $$$;DO$$`,
    String.raw`CREATE VIEW "x""; DO '" AS SELECT name'\' AS a$$, 1 AS é$b$, 2 - -1 AS c`,
    `CREATE PROCEDURE p(int) BEGIN /**/ ATOMIC SELECT CASE WHEN true THEN $1 END; DELETE FROM t; SELECT 1 end; END`,
    `CREATE PROCEDURE q() BEGIN ATOMIC END`,
    `CREATE VIEW b AS SELECT begin atomic FROM (SELECT 1 AS begin) s`,
  ])('is removed from a string with %s', async (sql) => {
    const set = `ALTER ROLE ann PASSWORD '${SECRET}'; SELECT '${SECRET} into'`;
    await c.on(1, `DO $do$ BEGIN EXECUTE $sql$${set}; ${sql}; ${set}; GRANT ALL ON t TO a; ${set}$sql$; END $do$`);
    await c.rows(`SELECT obj_description('t'::regclass), pg_get_functiondef(to_regproc('p'))`);
  });

  it.runIf(allowsOff)('is removed from a string whatever standard_conforming_strings is', async () => {
    const run = (sql: string): string => `DO $$ BEGIN EXECUTE $sql$${sql}$sql$; END $$`;
    const off = 'SET LOCAL standard_conforming_strings = off';
    await c.on(1, off, run(`ALTER ROLE ann PASSWORD '\\';${SECRET}'; CREATE TABLE s1 ()`));
    await c.on(1, run(`${off}; ALTER ROLE ann PASSWORD '${SECRET}\\'; CREATE TABLE s2 (); SELECT '\\'`));
    await c.rows('TABLE s1 UNION ALL TABLE s2');
  });

  it('is removed from the callers of a statement that ends in a comment', async () => {
    await c.on(
      1,
      `CREATE FUNCTION run(sql text, password text) RETURNS void LANGUAGE plpgsql AS 'BEGIN EXECUTE sql; END'`,
      `DO $$ BEGIN PERFORM run('CREATE TABLE commented () -- "', '${SECRET}'); END $$`,
    );
    await c.rows('TABLE commented');
  });

  it('is set by a function that a schema statement calls', async () => {
    await c.on(
      1,
      `CREATE FUNCTION renew() RETURNS int LANGUAGE plpgsql AS $$ BEGIN
         EXECUTE format('ALTER ROLE ann PASSWORD %L', gen_random_uuid()); RETURN 1;
       END $$`,
      `CREATE FUNCTION on_schema() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN PERFORM renew(); END'`,
      `CREATE EVENT TRIGGER renew ON ddl_command_end WHEN tag IN ('CREATE SCHEMA') EXECUTE FUNCTION on_schema()`,
    );
    for (const run of [
      () => c.on(1, 'CREATE TABLE filled AS SELECT renew()'),
      () => c.on(1, 'EXPLAIN ANALYZE CREATE TABLE explained AS SELECT renew()'),
      () => c.batch(1, 'CREATE MATERIALIZED VIEW renewed AS SELECT public.renew()'),
      () => c.on(1, 'REFRESH MATERIALIZED VIEW renewed'),
      () => c.on(1, 'ALTER TABLE filled ADD b int DEFAULT renew()'),
      () => c.on(1, 'CREATE ROLE shop', 'CREATE SCHEMA shop AUTHORIZATION shop'),
      () =>
        c.on(1, 'SET LOCAL search_path = pg_temp, public', 'CREATE TABLE passing AS SELECT renew()', 'DELETE FROM t'),
    ]) {
      const before = await verifierOf('ann');
      await run();
      expect(await verifierOf('ann')).not.toBe(before);
    }
  });

  it('is not hidden at the risk of replaying a part of a statement', async () => {
    const sql = `DO $$ BEGIN CREATE VIEW ambiguous AS SELECT 1 "\nPL/pgSQL" WHERE false; END $$`;
    expect((await c.refusal(1, sql))?.message).toContain('could not determine the text');
  });

  it('causes a warning in verify while its verifiers differ', async () => {
    const direct = await c.direct(1);
    await direct.query(`ALTER ROLE ann PASSWORD '${SECRET}'`).finally(() => direct.end());
    const report = await verify(targetsOfPlayground(c.cluster.dir));
    expect(report.same).toBe(true);
    expect(formatReport(report).join('\n')).toContain(
      'WARNING  password: role ann\n  node 1: verifier 1\n  node 2: verifier 2\n  node 3: verifier 2\n',
    );
    expect(report.cures.at(-1)).toContain('\\password ROLE');
    await c.on(1, `ALTER ROLE ann PASSWORD '${SECRET}'`);
    const { warnings } = await verify(targetsOfPlayground(c.cluster.dir));
    expect(warnings.filter(({ kind }) => kind === 'password')).toEqual([]);
  });

  it("is in no WAL, and in no log but that of the origin's server", () => {
    const hasSecret = (content: string | Buffer): boolean =>
      content.includes(SECRET) || content.includes(Buffer.from(SECRET).toString('hex'));
    for (const node of [1, 2, 3]) {
      const wal = join(new PlaygroundDirectory(c.cluster.dir).node(node).postgresData, 'pg_wal');
      const segments = readdirSync(wal).filter((name) => name.length === 24);
      expect(segments).not.toEqual([]);
      expect(segments.filter((name) => hasSecret(readFileSync(join(wal, name))))).toEqual([]);
      expect(hasSecret(c.cluster.log(node, 'proxy'))).toBe(false);
      expect(hasSecret(c.cluster.log(node, 'postgres'))).toBe(node === 1);
    }
  });
});
