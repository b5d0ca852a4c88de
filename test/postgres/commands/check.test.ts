import { createServer } from 'node:net';
import type { AddressInfo, Server } from 'node:net';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest';
import { checkCommand, checkPostgres } from '../../../src/cli/check.ts';
import type { CheckResult } from '../../../src/cli/check.ts';
import { checkDatabaseCount, checkSize, MEASURED_SIZES } from '../../../src/cli/check/sizes.ts';
import { installCatalog } from '../../../src/catalog/install.ts';
import { parseConfig } from '../../../src/config/load.ts';
import { nodeId } from '../../../src/runtime/ids.ts';
import { BOTH_VERSIONS, startPostgres } from '../../support/postgres.ts';
import type { TestPostgres } from '../../support/postgres.ts';
import { makeTempDir, ON_DISK, removeTempDir } from '../../support/temp-dir.ts';
import { waitFor } from '../../support/wait-for.ts';

/** Returns the text of a pgmm.yaml for the server. */
function configFor(server: TestPostgres, more = '', user = 'postgres', databases = 'postgres'): string {
  return `
node: 1
cluster: { name: dev, secret: 0123456789abcdef }
data_dir: data
postgres: { host: ${server.host}, port: ${server.port}, user: ${user} }
databases: [${databases}]
nodes:
  - { id: 1, peer: { host: 127.0.0.1, port: 1 } }
  - { id: 2, peer: { host: 127.0.0.1, port: 2 } }
  - { id: 3, peer: { host: 127.0.0.1, port: 3 } }
session: { max_connections: 50 }
${more}`;
}

const byName = (results: CheckResult[]): Map<string, CheckResult> =>
  new Map(results.map((result) => [result.name, result]));

describe.each(BOTH_VERSIONS)('pgmm check on $name', ({ postgresBin: bin }) => {
  let server: TestPostgres;
  let dir: string;
  let peer: Server;

  beforeAll(async () => {
    dir = makeTempDir('check', ON_DISK);
    server = await startPostgres({ bin });
    peer = createServer().listen(0, '127.0.0.1');
  });
  afterAll(async () => {
    peer.close();
    await server.stop();
    removeTempDir(dir);
  });

  const check = async (text: string): Promise<Map<string, CheckResult>> =>
    byName(await checkPostgres(parseConfig(text, 'f')));

  it('finds no problem on a correctly configured server', async () => {
    const results = await check(configFor(server));
    expect([...results.values()].filter(({ status }) => status !== 'ok')).toEqual([]);
    expect(results.has('max_active_replication_origins')).toBe(server.major >= 18);
  });

  it('names the keys that have used half of their range, and how to widen them', async () => {
    const client = await server.connect();
    await client.query(`CREATE SCHEMA k; CREATE SEQUENCE k.s; CREATE DOMAIN k.id AS integer;
      CREATE TABLE k.t (fed k.id DEFAULT nextval('k.s'), wide bigint DEFAULT nextval('k.s'),
        label text DEFAULT nextval('k.s'), young serial, widened serial,
        down smallint GENERATED ALWAYS AS IDENTITY (INCREMENT -1 START -30000));
      ALTER TABLE k.t ALTER widened TYPE bigint;
      SELECT setval('k.s', 1073741824), setval('k.t_young_seq', 1073741823), setval('k.t_widened_seq', 1610612736)`);
    const keys = async () => (await check(configFor(server))).get('keys of postgres');
    const found = await keys();
    expect([found?.status, found?.found.split(', ')]).toEqual([
      'warning',
      ['down has used 91%', 'fed has used 50%', 'widened has used 75%'].map((key) => `k.t.${key} of its range`),
    ]);
    await client.query(String(found?.cure).replace('Through a proxy:', ''));
    expect(await keys()).toBeUndefined();
    await client.query('DROP SCHEMA k CASCADE');
    await client.end();
  });

  it('warns of each size that is beyond what has been measured', async () => {
    const client = await server.connect();
    const found = async () =>
      (await checkSize(client, 'd', { tables: 2, columns: 3, 'large objects': 1, databases: 1 })).at(0)?.found;
    await client.query('BEGIN; CREATE TABLE a (x int, y int); CREATE TABLE b (x int); SELECT lo_create(0)');
    expect(await found()).toBeUndefined();
    await client.query('ALTER TABLE b ADD y int');
    expect(await found()).toMatch(/^more than 3 columns:/);
    await client.query('CREATE TABLE c (); SELECT lo_create(0)');
    expect(await found()).toMatch(/^more than 2 tables, more than 3 columns, more than 1 large objects:/);
    await client.end();
    expect(checkDatabaseCount(MEASURED_SIZES.databases)).toEqual([]);
    expect(checkDatabaseCount(MEASURED_SIZES.databases + 1)).toMatchObject([{ status: 'warning' }]);
  });

  it('reports that the node cannot supply a logical copy, if such copies are configured', async () => {
    const wanted = configFor(server, 'reclone: { method: logical, tools_directory: /nowhere }');
    expect((await check(wanted)).get('pg_dump')).toMatchObject({
      status: 'warning',
      found: expect.stringContaining('/nowhere/pg_dump does not exist') as string,
      cure: expect.stringContaining('reclone.tools_directory') as string,
    });
    const optional = configFor(server, 'reclone: { tools_directory: /nowhere }');
    expect((await check(optional)).get('pg_dump')).toMatchObject({
      status: 'ok',
      found: expect.stringContaining('physical copies only') as string,
    });
    const none = configFor(server, 'reclone: { method: physical, tools_directory: /nowhere }');
    expect((await check(none)).has('pg_dump')).toBe(false);
  });

  it('finds a role that is no superuser, and one that may not replicate', async () => {
    const client = await server.connect();
    await client.query('CREATE ROLE weak LOGIN');
    const results = await check(configFor(server, '', 'weak'));
    expect(results.get('role')).toMatchObject({ status: 'failed', cure: 'ALTER ROLE weak SUPERUSER;' });
    expect(results.get('replication from postgres')).toMatchObject({
      status: 'failed',
      cure: 'ALTER ROLE weak REPLICATION;',
    });
  });

  it('is right to require a superuser, because grants are not enough', async () => {
    const admin = await server.connect();
    const { rows } = await admin.query<{ roles: string }>(
      "SELECT string_agg(rolname, ', ') AS roles FROM pg_roles WHERE rolname ~ '^pg_' AND rolname <> 'pg_database_owner'",
    );
    await admin.query(`CREATE ROLE client; CREATE ROLE mighty LOGIN CREATEDB CREATEROLE REPLICATION BYPASSRLS;
      GRANT client, ${rows[0].roles} TO mighty; GRANT ALL ON DATABASE postgres TO mighty;
      GRANT ALL ON SCHEMA public, pg_catalog TO mighty;
      GRANT ALL ON PARAMETER session_authorization, session_replication_role, allow_system_table_mods TO mighty;
      GRANT ALL ON pg_class TO mighty;
      CREATE FUNCTION noted() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END'`);
    const mighty = await server.connect({ user: 'mighty' });
    for (const needed of [
      'CREATE EVENT TRIGGER e ON ddl_command_end EXECUTE FUNCTION noted()',
      'CREATE PUBLICATION p FOR ALL TABLES',
      'SET SESSION AUTHORIZATION client',
      'UPDATE pg_class SET relispopulated = true WHERE false',
      'ALTER FUNCTION pg_catalog.pg_notify(text, text) RENAME TO other',
    ]) {
      await expect.soft(mighty.query(needed), needed).rejects.toMatchObject({ code: '42501' });
      await admin.query(`BEGIN; ${needed}; ROLLBACK`);
    }
    const role = (await check(configFor(server, '', 'mighty'))).get('role');
    expect(role).toMatchObject({ status: 'failed', found: expect.stringContaining('no GRANT can replace') as string });
  });

  it('finds databases that are missing or have another encoding', async () => {
    const client = await server.connect();
    await client.query(`CREATE DATABASE latin ENCODING 'LATIN1' LOCALE 'C' TEMPLATE template0`);
    const results = await check(configFor(server, '', 'postgres', 'latin, My-App'));
    expect(results.get('database latin')).toMatchObject({ status: 'warning', found: 'is encoded in LATIN1' });
    expect(results.get('replication from latin')?.status).toBe('ok');
    expect(results.get('database My-App')).toMatchObject({ status: 'failed', found: 'does not exist' });
    // The fix must not be CREATE DATABASE: on this server alone, that would make the nodes differ.
    expect(results.get('database My-App')?.cure).toMatch(/^If the cluster has it, run "pgmm reclone".*pgmm import/);
  });

  it('finds triggers and rules that fire on replay', async () => {
    const admin = await server.connect();
    await admin.query('CREATE DATABASE firing');
    const client = await server.connect({ database: 'firing' });
    await client.query(`
      CREATE TABLE t (id int PRIMARY KEY DEFERRABLE);
      CREATE FUNCTION nothing() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
      CREATE TRIGGER audit AFTER INSERT ON t FOR EACH ROW EXECUTE FUNCTION nothing();
      CREATE TRIGGER usual AFTER INSERT ON t FOR EACH ROW EXECUTE FUNCTION nothing();
      CREATE RULE also AS ON UPDATE TO t DO ALSO NOTIFY t;
      ALTER TABLE t ENABLE ALWAYS TRIGGER audit, ENABLE REPLICA RULE also`);
    const title = 'triggers of firing';
    const result = (await check(configFor(server, '', 'postgres', 'firing'))).get(title);
    expect(result).toMatchObject({
      status: 'failed',
      found: expect.stringContaining('rule also of table public.t:') as string,
    });
    // Run the suggested fix. Also enable the deferrable key's trigger as pgmm does, which the check must accept.
    await client.query(result?.cure?.split('\n').slice(1).join('\n') ?? '');
    const key = await client.query<{ tgname: string }>('SELECT tgname FROM pg_trigger WHERE tgisinternal');
    await client.query(`ALTER TABLE t ENABLE ALWAYS TRIGGER "${key.rows[0].tgname}"`);
    expect((await check(configFor(server, '', 'postgres', 'firing'))).get(title)?.status).toBe('ok');
  });

  it('names functions and rules with NOTIFY, and the statements that define them again', async () => {
    await (await server.connect()).query('CREATE DATABASE notifying');
    const client = await server.connect({ database: 'notifying' });
    await client.query(`
      CREATE TABLE t (notify boolean);
      CREATE FUNCTION "it's"(int) RETURNS void LANGUAGE plpgsql AS 'BEGIN NOTIFY t; END';
      CREATE FUNCTION harmless() RETURNS boolean LANGUAGE sql AS 'SELECT notify FROM t';
      CREATE RULE tell AS ON UPDATE TO t DO ALSO NOTIFY t`);
    const result = (await check(configFor(server, '', 'postgres', 'notifying'))).get('NOTIFY in notifying');
    expect([result?.status, result?.found.split(':')[0]]).toEqual([
      'warning',
      `public."it's"(integer), rule tell of public.t`,
    ]);
    const definitions: string[] = [];
    for (const line of result?.cure?.split('\n').slice(1) ?? [])
      definitions.push(
        (await client.query<string[]>({ text: line.replace('\\gexec', ''), rowMode: 'array' })).rows[0][0],
      );
    expect(definitions).toEqual([
      expect.stringMatching(/^CREATE OR REPLACE FUNCTION public."it's"/),
      expect.stringMatching(/^CREATE OR REPLACE RULE tell /),
    ]);
  });

  it("finds others' prepared transactions", async () => {
    const client = await server.connect();
    await client.query(`BEGIN; CREATE TABLE p (x int); PREPARE TRANSACTION 'it''s mine'`);
    await client.query(`BEGIN; CREATE TABLE q (x int); PREPARE TRANSACTION 'pgmm:dev:1:1:1:1'`);
    const results = await check(configFor(server));
    expect(results.get('prepared transactions')).toMatchObject({
      status: 'warning',
      cure: "In postgres: COMMIT PREPARED or ROLLBACK PREPARED 'it''s mine';",
    });
    await client.query(`ROLLBACK PREPARED 'it''s mine'`);
    await client.query(`BEGIN; PREPARE TRANSACTION 'pgmm:other:1:1:1:1'`);
    const ofCluster = (await check(configFor(server))).get('prepared transactions');
    await client.query(`ROLLBACK PREPARED 'pgmm:other:1:1:1:1'`);
    expect(ofCluster?.cure).toContain('Do not finish them manually');
    await client.query(`ROLLBACK PREPARED 'pgmm:dev:1:1:1:1'`);
  });

  it('refuses a synchronous_standby_names that matches the proxy', async () => {
    const client = await server.connect();
    await client.query(`ALTER SYSTEM SET synchronous_standby_names = 'FIRST 1 (other, *)'`);
    await client.query(`SET synchronous_commit = off`);
    await client.query('SELECT pg_reload_conf()');
    try {
      const names = async () => (await client.query<{ names: string }>('SHOW synchronous_standby_names')).rows[0];
      await waitFor('it is read', async () => JSON.stringify(await names()).includes('other'));
      expect((await check(configFor(server))).get('synchronous_standby_names')).toMatchObject({
        status: 'failed',
        found: expect.stringContaining("'FIRST 1 (other, *)' matches the proxy's own replication connection") as string,
      });
    } finally {
      await client.query('ALTER SYSTEM RESET synchronous_standby_names');
      await client.query('SELECT pg_reload_conf()');
    }
  });

  it('counts the replication origins that others have left', async () => {
    const client = await server.connect();
    const wanted = async () => {
      const results = await check(configFor(server));
      const found = results.get(server.major >= 18 ? 'max_active_replication_origins' : 'max_replication_slots');
      return Number(/needs (\d+)/.exec(found?.found ?? '')?.[1]);
    };
    const before = await wanted();
    const names = ['pgmm_commit_5_0of3', 'pgmm_commit_5_1of3', 'other'];
    for (const name of names) {
      await client.query('SELECT pg_replication_origin_create($1)', [name]);
      await client.query(`SELECT pg_replication_origin_advance($1, '0/1')`, [name]);
    }
    expect(await wanted()).toBe(before + names.length);
    for (const name of names) await client.query('SELECT pg_replication_origin_drop($1)', [name]);
  });

  it('finds event triggers on login', async ({ skip }) => {
    skip(server.major < 17);
    const admin = await server.connect();
    await admin.query('CREATE DATABASE greeting');
    const client = await server.connect({ database: 'greeting' });
    await client.query(`CREATE FUNCTION greet() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END'`);
    await client.query('CREATE EVENT TRIGGER greet ON login EXECUTE FUNCTION greet()');
    const ask = async () => (await check(configFor(server, '', 'postgres', 'greeting'))).get('triggers of greeting');
    expect(await ask()).toMatchObject({
      status: 'failed',
      found: expect.stringContaining('greet fires on login') as string,
    });
    await expect(installCatalog(client, { nodeId: nodeId(1), stride: 16 })).rejects.toThrow(
      /^event trigger greet fires/,
    );
    await client.query(/ALTER EVENT TRIGGER .*;/.exec((await ask())?.cure ?? '')![0]);
    expect((await ask())?.status).toBe('ok');
    await installCatalog(client, { nodeId: nodeId(1), stride: 16 });
  });

  it('finds a login trigger that writes in the database to which the proxy connects', async ({ skip }) => {
    skip(server.major < 17);
    const client = await server.connect();
    await client.query(`
      CREATE TABLE logins (who text);
      CREATE FUNCTION note_login() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO logins VALUES (session_user); END';
      CREATE EVENT TRIGGER note_login ON login EXECUTE FUNCTION note_login()`);
    try {
      const found = (await check(configFor(server))).get('triggers of postgres')?.found;
      expect(found).toContain('note_login fires on login');
    } finally {
      await client.query('DROP EVENT TRIGGER note_login; DROP TABLE logins');
    }
  });

  it('explains how to fix a refused connection', async () => {
    const nobody = await check(configFor(server, '', 'nobody'));
    expect([...nobody.values()]).toMatchObject([{ name: 'connection', status: 'failed' }]);
    const { port } = peer.address() as AddressInfo;
    peer.close();
    const nothing = await check(configFor(server).replace(`port: ${server.port}`, `port: ${port}`));
    expect(nothing.get('connection')?.cure).toContain(`correct postgres.host (127.0.0.1) and postgres.port (${port})`);
  });

  it('is a command with an exit code, with text or JSON output', async () => {
    const print = vi.fn<(line: string) => void>();
    const run = async (...args: string[]): Promise<string> => {
      print.mockClear();
      process.exitCode = 0;
      await checkCommand(print).parseAsync(['--config', join(dir, 'pgmm.yaml'), ...args], { from: 'user' });
      return print.mock.calls.map(([line]) => line).join('\n');
    };
    writeFileSync(join(dir, 'pgmm.yaml'), configFor(server));
    const text = await run();
    expect(text).toMatch(/^ok {7}data_dir +.*\(will be created\), fsync takes/m);
    expect(text).toMatch(/^WARNING {2}node 2 +connect ECONNREFUSED/m);
    expect(process.exitCode).toBe(0);
    writeFileSync(join(dir, 'pgmm.yaml'), configFor(server, 'node: 4'));
    expect(JSON.parse(await run('--json'))).toMatchObject([{ name: 'configuration', status: 'failed' }]);
    expect(process.exitCode).toBe(1);
    process.exitCode = 0;
  });
});

describe.each(BOTH_VERSIONS)('pgmm check on $name with default settings', ({ postgresBin: bin }) => {
  it('names each setting and its fix', async () => {
    const settings = {
      wal_level: 'replica',
      max_prepared_transactions: '0',
      max_wal_senders: '1',
      max_replication_slots: '2',
      max_connections: '20',
      fsync: 'off',
      synchronous_standby_names: 'other',
      synchronous_commit: 'local',
    };
    const server = await startPostgres({ bin, settings });
    if (server.major >= 18) {
      const client = await server.connect();
      await client.query(`ALTER SYSTEM SET idle_replication_slot_timeout = '1h'`);
      await client.query('SELECT pg_reload_conf()');
      await client.end();
    }
    try {
      const results = byName(await checkPostgres(parseConfig(configFor(server), 'f')));
      const fixes = Object.fromEntries(
        [...results].map(([name, { status, cure }]) => [name, `${status} ${cure ?? ''}`]),
      );
      expect(fixes).toMatchObject({
        wal_level: 'failed ALTER SYSTEM SET wal_level = logical;  then restart PostgreSQL.',
        max_prepared_transactions: 'failed ALTER SYSTEM SET max_prepared_transactions = 150;  then restart PostgreSQL.',
        max_wal_senders: 'failed ALTER SYSTEM SET max_wal_senders = 4;  then restart PostgreSQL.',
        max_connections: 'failed ALTER SYSTEM SET max_connections = 69;  then restart PostgreSQL.',
        fsync: 'warning ALTER SYSTEM SET fsync = on;  SELECT pg_reload_conf();',
        synchronous_standby_names: "warning ALTER SYSTEM SET synchronous_standby_names = '';  SELECT pg_reload_conf();",
      });
      if (server.major >= 18)
        expect(fixes['idle_replication_slot_timeout']).toContain('ALTER SYSTEM SET idle_replication_slot_timeout = 0;');
      expect(fixes['max_replication_slots']).toMatch(server.major >= 18 ? /= 4;/ : /= 9;/);
      // The fix must work for a value in postgresql.conf, which ALTER SYSTEM RESET would not override.
      const admin = await server.connect();
      for (const statement of results.get('synchronous_standby_names')!.cure!.split(';')) await admin.query(statement);
      await expect
        .poll(async () => (await admin.query<object>('SHOW synchronous_standby_names')).rows)
        .toEqual([{ synchronous_standby_names: '' }]);
    } finally {
      await server.stop();
    }
  });
});
