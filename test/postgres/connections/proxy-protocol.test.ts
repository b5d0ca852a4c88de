import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import { connect, type Socket } from 'node:net';
import { join } from 'node:path';
import { Duplex } from 'node:stream';
import { text } from 'node:stream/consumers';
import { connect as connectTls } from 'node:tls';
import pg from 'pg';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { parse, stringify } from 'yaml';
import { PlaygroundDirectory } from '../../../src/cli/dev/directory.ts';
import { reloadCommand } from '../../../src/cli/reload.ts';
import { cancelRequest } from '../../../src/wire/startup-packet.ts';
import { TestAuthority } from '../../support/certificates.ts';
import { startCluster, type TestCluster } from '../../support/cluster.ts';
import { freePort } from '../../support/free-ports.ts';
import { has } from '../../support/programs.ts';
import { binaryHeader, checkedHeader, rawHeader, textHeader, tlv } from '../../support/proxy-headers.ts';
import { waitFor } from '../../support/wait-for.ts';
import { blocksOf } from '../../unit/docs/pages.ts';

const BALANCER = '127.0.0.2';
const HEADER = textHeader('192.0.2.1');
const NO_HEADER = Buffer.alloc(0);
const SSL = { rejectUnauthorized: false };
const HBA = `local all,replication all trust
host all,replication all 127.0.0.0/30 trust
hostssl all all 127.0.0.7/32 trust
host all,replication all 192.0.2.0/29 trust
hostssl all all 192.0.2.8/32 trust
host all all 192.0.2.9/32 ident
host all all 2001:db8::/64 trust
host all all samehost trust
`;
const ACCESS = [
  { addresses: ['192.0.2.3'], action: 'reject' },
  { addresses: ['192.0.2.4'], action: 'allow', max_connections_per_user: 1 },
  { action: 'allow' },
];

/** Logs in over a socket that is already connecting. The session lasts until the test ends. */
async function login(socket: Socket, options: object = {}): Promise<pg.Client> {
  const stream = Object.assign(socket, { connect: () => socket });
  const client = new pg.Client({ user: 'postgres', database: 'postgres', ...options, stream: () => stream });
  await client.on('error', () => undefined).connect();
  return client;
}

describe.each([0, 2])('the PROXY protocol with %i workers', (workers) => {
  let cluster: TestCluster;
  let port: number;
  let tls: object;

  async function reload(balancers: string[] | undefined): Promise<void> {
    const file = new PlaygroundDirectory(cluster.dir).node(1).config;
    const listen = { host: '127.0.0.1', port, tls, proxy_protocol_from: balancers };
    writeFileSync(file, stringify({ ...(parse(readFileSync(file, 'utf8')) as object), listen, access: ACCESS }));
    await reloadCommand(() => undefined).parseAsync(['--config', file], { from: 'user' });
  }

  function open(header: Buffer, localAddress = BALANCER, to = port): Socket {
    const socket = connect({ host: '127.0.0.1', port: to, localAddress });
    onTestFinished(() => void socket.destroy());
    socket.write(header);
    return socket;
  }

  const page = async (path: string): Promise<string> => (await fetch(new URL(path, cluster.node(1).metrics))).text();

  /** Runs a statement that does not end, and cancels it through new connections. */
  async function expectCancel(client: pg.Client, reopen: () => Socket): Promise<void> {
    const { processID, secretKey } = client as unknown as { processID: number; secretKey: number };
    const key = Buffer.alloc(4);
    key.writeInt32BE(secretKey);
    let failure: unknown;
    client.query('SELECT pg_sleep(600)').catch((error: unknown) => (failure = error));
    await waitFor('the statement fails', async () => {
      const socket = reopen();
      socket.write(cancelRequest(processID, key));
      await text(socket);
      return failure;
    });
    expect(failure).toMatchObject({ code: '57014' });
  }

  beforeAll(async () => {
    const prepare = (dir: string): Promise<void> => writeFile(join(dir, 'pg_hba.conf'), HBA);
    cluster = await startCluster({ nodes: 1, relays: false, prepare, env: { PGMM_AUTO_WORKERS: String(workers) } });
    await cluster.ready();
    port = Number(new URL(cluster.node(1).uri).port);
    const { cert, key } = await (await TestAuthority.create(cluster.dir)).issue('localhost');
    tls = { cert_file: cert, key_file: key };
    await reload([BALANCER]);
  });
  afterAll(() => cluster.stop());

  it("gives pg_hba.conf, the log and the status the client's address", async () => {
    await login(open(checkedHeader(Buffer.of(192, 0, 2, 5))));
    await login(open(textHeader('2001:DB8:0::5')));
    await expect(login(open(textHeader('203.0.113.1')))).rejects.toThrow('no pg_hba.conf entry for host "203.0.113.1"');
    await expect(login(open(textHeader('192.0.2.9')))).rejects.toThrow('ident authentication does not work');
    await waitFor('the log has the client', () => /address\W+203\.0\.113\.1/.test(cluster.log(1, 'proxy')));
    for (const address of ['192.0.2.5', '2001:db8::5'])
      await waitFor('the status has the client', async () => (await page('/status')).includes(`"${address}"`));
  });

  it('applies the rules and limits of access', async () => {
    await login(open(HEADER));
    await expect(login(open(textHeader('::ffff:c000:203')))).rejects.toThrow('rejects connection for host "192.0.2.3"');
    await expect(login(open(textHeader('192.0.2.4')))).rejects.toMatchObject({ code: '53300' });
  });

  it("counts TLS with the proxy, but not the load balancer's report of TLS", async () => {
    const header = binaryHeader(Buffer.of(192, 0, 2, 8), tlv(0x20, Buffer.of(7, 0, 0, 0, 0)));
    await expect(login(open(header))).rejects.toThrow('no encryption');
    await login(open(header), { ssl: SSL });
  });

  it('accepts a direct TLS handshake in the same packet as the header', async () => {
    const socket = open(NO_HEADER);
    const unsent = [textHeader('192.0.2.8')];
    const write = (bytes: Buffer, _: unknown, done: () => void): void =>
      void socket.write(Buffer.concat([...unsent.splice(0), bytes]), done);
    const joined = new Duplex({ read: () => undefined, write });
    socket.on('data', (bytes) => joined.push(bytes));
    const secured = connectTls({ ...SSL, socket: joined, ALPNProtocols: ['postgresql'] });
    await login(secured.once('secureConnect', () => secured.emit('connect')));
  });

  it.each(['true', 'database'])('checks a connection with replication=%s', async (replication) => {
    const client = await login(open(HEADER), { replication });
    expect((await client.query('IDENTIFY_SYSTEM')).rows).toHaveLength(1);
    await expect(login(open(textHeader('203.0.113.1')), { replication })).rejects.toThrow('host "203.0.113.1"');
  });

  it('passes a cancel request on', async () => {
    await expectCancel(await login(open(HEADER)), () => open(HEADER));
  });

  it.each([
    ['missing_header', '08P01', NO_HEADER, BALANCER],
    ['malformed_header', '08P01', textHeader('192.0.2'), BALANCER],
    ['unexpected_header', '08P01', HEADER, '127.0.0.1'],
    ['no_address', '28000', rawHeader(0x20, 0), BALANCER],
  ])('refuses and counts %s', async (reason, code, header, from) => {
    await expect(login(open(header, from))).rejects.toMatchObject({ code });
    const line = `pgmm_proxy_protocol_refusals_total{reason="${reason}"} 1\n`;
    await waitFor('the refusal is counted', async () => (await page('/metrics')).includes(line));
  });

  it('stops trusting a load balancer at a reload, and keeps its sessions', async () => {
    const client = await login(open(HEADER));
    onTestFinished(() => reload([BALANCER]));
    await reload(undefined);
    await expect(login(open(HEADER))).rejects.toThrow('unexpected PROXY protocol header');
    await login(open(NO_HEADER));
    await client.query('SELECT');
  });

  it.runIf(has('haproxy')).each(['send-proxy', 'send-proxy-v2', 'send-proxy-v2 proxy-v2-options crc32c,unique-id'])(
    'works behind HAProxy with %s',
    async (option) => {
      const [front, file, path] = [await freePort(), join(cluster.dir, 'haproxy.cfg'), join(cluster.dir, 'haproxy')];
      const server = blocksOf('docs/how-to/client-access.md', 'conf')[0]
        .replace('6434', new URL(cluster.node(1).metrics).port)
        .replace('10.0.0.1:6432', `127.0.0.1:${port} source ${BALANCER}`)
        .replace('send-proxy-v2', option);
      const lines = [
        'listen pg',
        `bind ${path},127.0.0.1:${front}`,
        'option httpchk GET /readyz',
        'unique-id-format %ci',
      ];
      writeFileSync(file, [...lines, server].join('\n'));
      const haproxy = spawn('/usr/sbin/haproxy', ['-db', '-n', '100', '-f', file], { stdio: 'ignore' });
      const exited = once(haproxy, 'exit');
      onTestFinished(async () => {
        haproxy.kill();
        await exited;
      });
      const admitted = (): Socket => open(NO_HEADER, '127.0.0.7', front);
      await expectCancel(await waitFor('HAProxy listens', () => login(admitted(), { ssl: SSL })), admitted);
      await expect(login(open(NO_HEADER, '127.0.0.8', front))).rejects.toThrow('entry for host "127.0.0.8"');
      await expect(login(open(HEADER, '127.0.0.8', front))).rejects.toThrow('unexpected PROXY protocol header');
      await expect(login(connect(path))).rejects.toThrow('no usable client address');
    },
  );
});
