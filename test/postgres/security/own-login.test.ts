import { createHash, createHmac, pbkdf2Sync } from 'node:crypto';
import { chownSync, existsSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type pg from 'pg';
import { afterAll, afterEach, beforeAll, beforeEach, expect, it, onTestFinished, vi } from 'vitest';
import { runUser } from '../../../src/cli/dev/run-user.ts';
import { changesBetween } from '../../../src/config/changes.ts';
import { parseConfig } from '../../../src/config/load.ts';
import { PASSWORDS, PASSWORDS_FILE } from '../../../src/config/own-passwords.ts';
import type { Config } from '../../../src/config/schema.ts';
import { connect } from '../../../src/postgres/connect.ts';
import { programEnvironment } from '../../../src/postgres/environment.ts';
import { ServerConnection } from '../../../src/postgres/connection.ts';
import { matchesVerifier } from '../../../src/postgres/verifier.ts';
import { libpqEnvironment, ownServer } from '../../../src/proxy/reclone-parts.ts';
import { createLogger } from '../../../src/runtime/log.ts';
import { TestAuthority } from '../../support/certificates.ts';
import { startPostgres, type TestPostgres } from '../../support/postgres.ts';
import { makeTempDir, removeTempDir } from '../../support/temp-dir.ts';

const certificates = makeTempDir('login');
let server: TestPostgres;
let admin: pg.Client;
let dir: string;

function configWith(postgres: object = {}): Config {
  const config = {
    node: 1,
    cluster: { name: 'test', secret: '0123456789abcdef' },
    data_dir: dir,
    postgres: { host: server.host, port: server.port, user: 'pgmm', password_file: 'password', ...postgres },
    nodes: [{ id: 1, peer: { host: server.host, port: 1 } }],
  };
  return parseConfig(JSON.stringify(config), join(dir, 'pgmm.yaml'));
}

const write = (password: string, file = 'password'): void => writeFileSync(join(dir, file), password);
const alter = (password: string): Promise<unknown> => admin.query(`ALTER ROLE pgmm PASSWORD '${password}'`);

/** Opens each kind of connection at the same time, and returns the password for pg_dump. */
async function logIn(config: Config): Promise<string> {
  const [environment, client, walsender] = await Promise.all([
    libpqEnvironment(config, 'postgres'),
    connect(config, 'postgres', 'test'),
    ServerConnection.connect({ ...ownServer(config), replication: true }),
  ]);
  await client.ask('SELECT').finally(() => client.end());
  await walsender.query('IDENTIFY_SYSTEM').finally(() => walsender.end());
  return environment['PGPASSWORD'];
}

beforeAll(async () => {
  const { cert, key } = await (await TestAuthority.create(certificates)).issue('127.0.0.1');
  const user = runUser();
  if (user !== undefined) chownSync(key, user.uid, user.gid);
  const hba = join(certificates, 'pg_hba.conf');
  writeFileSync(hba, 'host all postgres all trust\nhost all all all md5\nlocal all all password\n');
  server = await startPostgres({ settings: { hba_file: hba, ssl: 'on', ssl_cert_file: cert, ssl_key_file: key } });
  admin = await server.connect();
  await admin.query('CREATE ROLE pgmm LOGIN SUPERUSER');
});
beforeEach(async () => {
  dir = makeTempDir('login');
  write('one');
  await admin.query('RESET password_encryption');
  await alter('one');
});
afterEach(() => removeTempDir(dir));
afterAll(async () => {
  await server.stop();
  removeTempDir(certificates);
});

it('logs in with a password that has many iterations', async () => {
  const salt = Buffer.from('salt');
  const salted = pbkdf2Sync('one', salt, 600_000, 32, 'sha256');
  const [client, serverKey] = ['Client Key', 'Server Key'].map((key) =>
    createHmac('sha256', salted).update(key).digest(),
  );
  const stored = createHash('sha256').update(client).digest('base64');
  await alter(`SCRAM-SHA-256$600000:${salt.toString('base64')}$${stored}:${serverKey.toString('base64')}`);
  expect(await logIn(configWith())).toBe('one');
});

it.each([
  ['PGSSLMODE', 'prefer'],
  ['PGSSLNEGOTIATION', 'direct'],
  ['PGREPLICATION', 'true'],
  ['PGHOSTADDR', 'no address'],
  ['PGSERVICE', 'other'],
  ['PGTARGETSESSIONATTRS', 'standby'],
])('ignores %s=%s in the environment', async (name, value) => {
  vi.stubEnv(name, value);
  onTestFinished(() => void vi.unstubAllEnvs());
  const config = configWith();
  expect(await logIn(config)).toBe('one');
  expect(programEnvironment(await libpqEnvironment(config, 'postgres'))[name]).not.toBe(value);
});

it('sends PGPASSWORD only to its own server', async () => {
  vi.stubEnv('PGPASSWORD', 'one');
  onTestFinished(() => void vi.unstubAllEnvs());
  const options = ownServer(configWith({ password_file: undefined }));
  (await ServerConnection.connect(options)).end();
  expect(programEnvironment({})['PGPASSWORD']).toBe('one');
  await expect(ServerConnection.connect({ ...options, isForeign: true })).rejects.toThrow('password');
});

it('recognizes the verifier of a password that SASLprep changes or rejects', async () => {
  for (const password of ['soft\u00adhyphen', 'ﬁ\u0007ne']) {
    await alter(password);
    const { rows } = await admin.query<{ v: string }>(`SELECT rolpassword AS v FROM pg_authid WHERE rolname = 'pgmm'`);
    expect(await matchesVerifier(rows[0].v, 'pgmm', password)).toBe(true);
  }
});

it.each(['SCRAM', 'MD5', 'TLS', 'a socket'])('follows a change of the password with %s', async (way) => {
  if (way === 'MD5') await admin.query('SET password_encryption = md5');
  const config = configWith(way === 'TLS' ? { ssl: 'require' } : way === 'a socket' ? { host: server.socketDir } : {});
  write('twö');
  expect(await logIn(config)).toBe('one');
  await alter('twö');
  expect(await logIn(config)).toBe('twö');
  const { rows } = await admin.query<{ v: string }>(`SELECT rolpassword AS v FROM pg_authid WHERE rolname = 'pgmm'`);
  expect(await Promise.all(['one', 'twö'].map((one) => matchesVerifier(rows[0].v, 'pgmm', one)))).toEqual([
    false,
    true,
  ]);
  await alter('three');
  await expect(connect(config, 'postgres', 'test')).rejects.toMatchObject({ sqlstate: '28P01' });
  write('three\n');
  expect(await logIn(config)).toBe('three');
});

it('reloads another file, and a password in the configuration', async () => {
  const config = configWith();
  write('two', 'other');
  const steps = { two: { password_file: 'other' }, three: { password_file: undefined, password: 'three' } };
  for (const [password, postgres] of Object.entries(steps)) {
    for (const { due, apply } of changesBetween(config, configWith(postgres))) if (due === 'reload') apply();
    await alter(password);
    expect(await logIn(config)).toBe(password);
  }
});

it('stores a password that no login has used yet', async () => {
  const config = configWith();
  const passwords = config.postgres[PASSWORDS]!;
  await logIn(config);
  await passwords.flushed();
  expect(existsSync(join(dir, PASSWORDS_FILE))).toBe(false);
  passwords.maintain(createLogger('fatal'));
  write('two');
  passwords.refresh();
  await passwords.flushed();
  await alter('two');
  write('three');
  expect(await logIn(configWith())).toBe('two');
  expect([...configWith({ user: 'other' }).postgres[PASSWORDS]!.candidates()]).toEqual(['three']);
});

it('logs in although its files are damaged, empty or missing', async () => {
  write('{', PASSWORDS_FILE);
  const [first, second] = [configWith(), configWith()];
  write('');
  expect(await logIn(first)).toBe('one');
  rmSync(join(dir, 'password'));
  expect(await logIn(second)).toBe('one');
});

it('sends a setting with any white space unchanged', async () => {
  const value = 'a b\tc\nd\re\ff\vg\\h';
  const connection = await ServerConnection.connect({ ...ownServer(configWith()), settings: { 'test.value': value } });
  expect(await connection.query('SHOW test.value').finally(() => connection.end())).toEqual([[value]]);
});
