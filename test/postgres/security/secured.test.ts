import { execFile } from 'node:child_process';
import { chownSync, copyFileSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { createSecureContext, type ConnectionOptions } from 'node:tls';
import { promisify } from 'node:util';
import type pg from 'pg';
import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest';
import { parse, stringify } from 'yaml';
import { PlaygroundDirectory } from '../../../src/cli/dev/directory.ts';
import { runUser } from '../../../src/cli/dev/run-user.ts';
import { reloadCommand } from '../../../src/cli/reload.ts';
import { cancelOnServer } from '../../../src/session/backend/cancel.ts';
import { connectToServer } from '../../../src/session/backend/connect.ts';
import { TestAuthority, type CertificateFiles } from '../../support/certificates.ts';
import { startCluster, type TestCluster } from '../../support/cluster.ts';
import { installedBin } from '../../support/postgres.ts';
import { isReady } from '../../support/ready.ts';
import { makeTempDir, removeTempDir } from '../../support/temp-dir.ts';
import { waitFor } from '../../support/wait-for.ts';
import { openClient } from '../../support/clients.ts';

const HOST = '127.0.0.1';
const OWN_PASSWORD = 'password-of-the-proxy';
const PASSWORD = 'password-of-a-client';
const ENCRYPTED = 'SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()';

type Caller = pg.ClientConfig & { readonly enableChannelBinding?: boolean; readonly replication?: string };

describe('a node with TLS on both sides of its proxy', () => {
  const folder = makeTempDir('secured');
  const clients: pg.Client[] = [];
  let cluster: TestCluster;
  let authority: TestAuthority;
  let shared: CertificateFiles;
  let ssl: ConnectionOptions;
  let file: string;
  let written: { readonly cluster: { readonly secret: string } };

  const listenWith = ({ cert, key }: CertificateFiles, more: object = {}): object => ({
    listen: { host: HOST, port: cluster.firstPort, tls: { cert_file: cert, key_file: key, ...more } },
  });

  async function connect(caller: Caller = {}): Promise<pg.Client> {
    const defaults = { host: HOST, port: cluster.firstPort, user: 'ann', password: PASSWORD, database: 'postgres' };
    // The 'error' event can be ignored: a terminated session also fails its query, which the tests check.
    const client = await openClient({ ...defaults, ...caller }, { mayBeLost: true });
    clients.push(client);
    return client;
  }

  const endClients = (): Promise<unknown> => Promise.all(clients.splice(0).map((client) => client.end()));

  async function reload(settings: object): Promise<void> {
    writeFileSync(file, stringify({ ...written, ...settings }));
    await reloadCommand(() => undefined).parseAsync(['--config', file], { from: 'user' });
  }

  /** Makes PostgreSQL require SCRAM from the test's roles, and TLS from all of them except ann. */
  async function secureServer(port: number): Promise<void> {
    const user = runUser();
    if (user !== undefined) chownSync(shared.key, user.uid, user.gid);
    const admin = await connect({ port, user: 'postgres' });
    const { rows } = await admin.query<{ hba_file: string }>('SHOW hba_file');
    const lines = ['local all postgres trust', 'host all postgres all trust', 'hostssl all all all scram-sha-256'];
    writeFileSync(rows[0].hba_file, [...lines, 'hostnossl all ann all scram-sha-256', ''].join('\n'));
    for (const [name, value] of Object.entries({ ssl_cert_file: shared.cert, ssl_key_file: shared.key, ssl: 'on' }))
      await admin.query(`ALTER SYSTEM SET ${name} = '${value}'`);
    await admin.query('SELECT pg_reload_conf()');
    await waitFor('PostgreSQL offers TLS', () => connect({ port, ssl }));
  }

  beforeAll(async () => {
    authority = await TestAuthority.create(folder);
    shared = await authority.issue(HOST);
    ssl = { ca: readFileSync(authority.file), host: HOST };
    cluster = await startCluster({
      asSuperuser: true,
      nodes: 1,
      relays: false,
      settings: {},
      env: { PGMM_TEST_NODES: folder },
    });
    await cluster.ready();
    const port = cluster.node(1).postgresPort;
    const owner = await connect({ user: 'postgres' });
    await owner.query(`CREATE ROLE ann LOGIN REPLICATION PASSWORD '${PASSWORD}';
      CREATE ROLE bob LOGIN SUPERUSER PASSWORD '${PASSWORD}';
      CREATE ROLE pgmm LOGIN SUPERUSER PASSWORD '${OWN_PASSWORD}';
      CREATE TABLE t (v text); GRANT ALL ON t TO ann`);
    await secureServer(port);
    await endClients();
    writeFileSync(join(folder, 'password'), OWN_PASSWORD);
    const postgres = {
      host: HOST,
      port,
      user: 'pgmm',
      password_file: join(folder, 'password'),
      ssl: 'verify-full',
      session_ssl: 'verify-full',
      ssl_ca_file: authority.file,
    };
    const log = { level: 'trace', format: 'text' };
    writeFileSync(join(folder, '1.json'), JSON.stringify({ ...listenWith(shared), postgres, log }));
    await cluster.dev('kill', '1', 'proxy');
    await cluster.dev('start', '1');
    await waitFor('the node takes writes', () => isReady(cluster, 1), { timeoutMs: 60_000 });
    file = `${new PlaygroundDirectory(cluster.dir).node(1).config}.changed.yaml`;
    written = parse(readFileSync(file, 'utf8')) as typeof written;
  });
  afterEach(async () => {
    await endClients();
    await reload({});
  });
  afterAll(async () => {
    await cluster.stop();
    removeTempDir(folder);
  });

  it('encrypts the connection to PostgreSQL, whether or not the client uses TLS', async () => {
    // pg_hba.conf has only a hostssl line for bob.
    for (const caller of [{}, { ssl }, { ssl, user: 'bob' }, { ssl, enableChannelBinding: true }]) {
      const client = await connect(caller);
      expect((await client.query(ENCRYPTED)).rows).toEqual([{ ssl: true }]);
      const v = 'abcdefg'.repeat(300_000);
      const { rows } = await client.query<{ v: string }>('INSERT INTO t VALUES ($1) RETURNING v', [v]);
      expect(rows[0].v === v).toBe(true);
      const walsender = await connect({ ...caller, replication: 'database' });
      expect((await walsender.query(ENCRYPTED)).rows).toEqual([{ ssl: true }]);
    }
    await expect(connect({ user: 'bob' })).rejects.toThrow(/no pg_hba.conf entry .* no encryption/);
    await expect(connect({ ssl, password: 'wrong' })).rejects.toMatchObject({ code: '28P01' });
  });

  it('passes a cancel request on', async () => {
    const [client, watcher] = [await connect(), await connect()];
    const cancelled = expect(client.query('SELECT pg_sleep(100)')).rejects.toMatchObject({ code: '57014' });
    const sleeping = `SELECT FROM pg_stat_activity WHERE wait_event = 'PgSleep'`;
    await waitFor('the statement runs', async () => (await watcher.query(sleeping)).rowCount);
    const { processID, secretKey } = client as unknown as { processID: number; secretKey: number };
    const key = Buffer.alloc(4);
    key.writeInt32BE(secretKey);
    await cancelOnServer({ host: HOST, port: cluster.firstPort }, processID, key);
    await cancelled;
  });

  it.runIf(installedBin !== undefined)('serves libpq in every sslmode, and with channel binding', async () => {
    const modes = ['disable', 'allow', 'prefer', 'require', 'verify-ca', 'verify-full'];
    const to = `host=${HOST} port=${cluster.firstPort} dbname=postgres user=ann password=${PASSWORD}`;
    for (const mode of [...modes, 'verify-full channel_binding=require']) {
      const args = [`${to} sslrootcert=${authority.file} sslmode=${mode}`, '-XAt', '-c', '\\conninfo'];
      const { stdout } = await promisify(execFile)(join(installedBin!, 'psql'), args);
      expect(stdout.includes('TLS'), mode).toBe(!['disable', 'allow'].includes(mode));
    }
  });

  it('says why channel binding fails with another certificate, until the file is replaced', async () => {
    const own = await authority.issue(HOST, { file: 'own' });
    const binding = { ssl, enableChannelBinding: true };
    await reload(listenWith(own));
    for (const caller of [binding, { ...binding, replication: 'database' }])
      await expect(connect(caller)).rejects.toThrow('SCRAM channel binding cannot pass through pg-multimaster');
    const earlier = await connect({ ssl });
    copyFileSync(shared.cert, own.cert);
    copyFileSync(shared.key, own.key);
    await reload(listenWith(own));
    await connect(binding);
    expect((await earlier.query(ENCRYPTED)).rowCount).toBe(1);
  });

  it('refuses a server of another certificate authority or name, and one without TLS', async () => {
    const tryConnect = async (host: string, port: number, ca: string, verifies: boolean): Promise<void> => {
      const context = createSecureContext({ ca: readFileSync(ca) });
      (await connectToServer({ host, port, tls: { verifies, context: () => context } })).destroy();
    };
    const because = (words: RegExp): object => ({ cause: { message: expect.stringMatching(words) as unknown } });
    const stranger = await TestAuthority.create(folder, 'stranger');
    const port = cluster.node(1).postgresPort;
    await tryConnect(HOST, port, stranger.file, false);
    await expect(tryConnect(HOST, port, stranger.file, true)).rejects.toMatchObject(because(/unable to verify/));
    await expect(tryConnect('localhost', port, authority.file, true)).rejects.toMatchObject(because(/does not match/));
    await reload({ listen: { host: HOST, port: cluster.firstPort } });
    await expect(tryConnect(HOST, cluster.firstPort, authority.file, false)).rejects.toMatchObject(because(/ssl = on/));
  });

  it('applies its own rules before pg_hba.conf', async () => {
    await reload({
      access: [
        { addresses: ['10.0.0.0/8'], action: 'allow' },
        { databases: ['template*'], action: 'reject' },
        { addresses: ['127.0.0.0/8'], users: ['ann'], action: 'require-tls' },
      ],
    });
    await connect({ ssl });
    for (const [caller, detail] of [
      [{}, 'Rule access[2] requires TLS.'],
      [{ ssl, database: 'template1' }, 'Rule access[1] rejects this client.'],
      [{ ssl, user: 'bob' }, 'No rule of the setting "access" matches this client.'],
    ] as const)
      await expect(connect(caller)).rejects.toMatchObject({ code: '28000', detail });
    await expect(connect({ ssl, password: 'wrong' })).rejects.toMatchObject({ code: '28P01' });
  });

  it('asks for a certificate that names the role, where a rule says so', async () => {
    const access = [{ users: ['ann'], action: 'require-certificate' }, { action: 'allow' }];
    await reload({ ...listenWith(shared, { ca_file: authority.file }), access });
    const showing = ({ cert, key }: CertificateFiles): Caller => ({
      ssl: { ...ssl, cert: readFileSync(cert), key: readFileSync(key) },
      enableChannelBinding: true,
    });
    const client = await connect(showing(await authority.issue('ann')));
    expect((await client.query(ENCRYPTED)).rowCount).toBe(1);
    await connect({ ssl, user: 'bob', sslnegotiation: 'direct' });
    await expect(connect(showing(await authority.issue('bob')))).rejects.toMatchObject({
      detail: 'Rule access[0] requires a certificate for "ann", not for "bob".',
    });
    const foreign = showing(await (await TestAuthority.create(folder, 'foreign')).issue('ann'));
    for (const caller of [{}, { ssl }, foreign, showing(await authority.issue('ann', { days: -1 }))])
      await expect(connect(caller)).rejects.toMatchObject({
        detail: 'Rule access[0] requires a valid certificate from an authority in listen.tls.ca_file.',
      });
  });

  /** Connects six clients at once, and returns the number admitted and the errors of the rest. */
  async function rush(caller: Caller): Promise<{ admitted: number; refusals: Set<string> }> {
    const results = await Promise.allSettled(Array.from({ length: 6 }, () => connect(caller)));
    const errors = results.flatMap((one) => (one.status === 'rejected' ? [one.reason as pg.DatabaseError] : []));
    return {
      admitted: 6 - errors.length,
      refusals: new Set(errors.map(({ code = '', message }) => `${code} ${message}`)),
    };
  }

  it('limits the connections of each role, and frees them on disconnect', async () => {
    const access = [{ users: ['bob'], action: 'allow', max_connections_per_user: 3 }, { action: 'allow' }];
    await reload({ access, session: { max_connections_per_user: 2 } });
    expect(await rush({})).toEqual({ admitted: 2, refusals: new Set(['53300 too many connections for role "ann"']) });
    expect(await rush({ ssl, user: 'bob' })).toMatchObject({ admitted: 3 });
    await expect(connect({ replication: 'database' })).rejects.toMatchObject({ code: '53300' });
    await endClients();
    expect(await rush({})).toMatchObject({ admitted: 2 });
  });

  it('enforces session.max_connections when clients connect at the same time', async () => {
    await reload({ session: { max_connections: 2 } });
    expect(await rush({})).toEqual({
      admitted: 2,
      refusals: new Set([expect.stringMatching(/^53300 remaining connection slots are reserved/)]),
    });
    expect(await rush({ ssl, user: 'bob' })).toEqual({
      admitted: 3,
      refusals: new Set(['53300 sorry, too many clients already']),
    });
  });

  it('ends a session whose message exceeds session.max_input', async () => {
    await reload({ session: { max_input: '1MB' } });
    const client = await connect();
    const send = (bytes: number): Promise<unknown> => client.query(`SELECT length('${'x'.repeat(bytes)}')`);
    for (let n = 0; n < 3; n++) await send(1_000_000);
    // The message is only one byte too long, so the client finishes sending it and can read the error.
    await expect(send(1024 ** 2 - 22)).rejects.toMatchObject({ code: '54000' });
    await waitFor('the log names the setting', () => /WARN .*session\.max_input/.test(cluster.log(1, 'proxy')));
  });

  it('shows no secret in its log, status, metrics or settings', async () => {
    const client = await connect({ ssl, user: 'bob' });
    await client.query(`ALTER ROLE ann PASSWORD '${PASSWORD}'`);
    const page = async (path: string): Promise<string> => (await fetch(new URL(path, cluster.node(1).metrics))).text();
    const { rows } = await client.query('SELECT * FROM multimaster.settings');
    const shown = [cluster.log(1, 'proxy'), await page('/status'), await page('/metrics'), JSON.stringify(rows)].join();
    for (const part of ['INFO  membership changed', '"writable"', 'pgmm_writable', 'log.format'])
      expect(shown).toContain(part);
    for (const secret of [written.cluster.secret, OWN_PASSWORD, PASSWORD, 'PRIVATE KEY'])
      expect(shown).not.toContain(secret);
  });
});
