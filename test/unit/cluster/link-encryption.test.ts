import { createHmac, randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import net from 'node:net';
import { createInterface } from 'node:readline';
import tls from 'node:tls';
import pino from 'pino';
import { describe, expect, it, onTestFinished } from 'vitest';
import { PeerLogs } from '../../../src/cluster/identity/peer-logs.ts';
import { greet, receive } from '../../../src/cluster/links/handshake.ts';
import { LinkSecrets } from '../../../src/cluster/links/link-secrets.ts';
import { PeerLinks, type Address } from '../../../src/cluster/links/peer-links.ts';
import { acceptWithKey, connectTls, connectWithKey } from '../../../src/cluster/links/start-tls.ts';
import { SINCE_0_11 } from '../../../src/commit/core/protocol-version.ts';
import { logIndex, nodeId } from '../../../src/runtime/ids.ts';
import { TestAuthority } from '../../support/certificates.ts';
import { freePort } from '../../support/free-ports.ts';
import { onlySecret } from '../../support/secrets.ts';
import { makeTempDir, removeTempDir } from '../../support/temp-dir.ts';
import { waitFor } from '../../support/wait-for.ts';

const host = '127.0.0.1';
const [one, two] = [nodeId(1), nodeId(2)];
const HELLO = { protocol: 1, cluster: 'test', node: 2, to: 1, kind: 'control' } as const;
const TOO_OLD = 'node 2 runs a release before 0.11, whose links are not encrypted: upgrade it';
const ignore = (): undefined => undefined;

type Line = Record<string, string>;

/** Reads and writes the lines of a handshake. */
function linesOf(socket: net.Socket) {
  const lines = createInterface(socket.on('error', ignore)).on('error', ignore)[Symbol.asyncIterator]();
  onTestFinished(() => void socket.destroy());
  return {
    read: async () => JSON.parse((await lines.next()).value as string) as Line,
    write: (line: object) => socket.write(`${JSON.stringify(line)}\n`),
  };
}

/** The proof of releases before SINCE_0_11. */
const oldProof = (
  role: string,
  { protocol, cluster, node, to, kind, nonce }: Record<string, string | number>,
  challenge: string,
) =>
  createHmac('sha256', 'secret')
    .update([role, protocol, cluster, node, to, kind, nonce, challenge].join('\n'))
    .digest('hex');

async function listen(onConnection: (socket: net.Socket) => void): Promise<Address> {
  const server = net.createServer(onConnection);
  await once(server.listen(0, host), 'listening');
  onTestFinished(() => void server.close());
  return { host, port: (server.address() as net.AddressInfo).port };
}

/** Returns the two ends of a new connection. */
async function connection(): Promise<[net.Socket, net.Socket]> {
  const ends: net.Socket[] = [];
  ends.push(net.connect(await listen((socket) => ends.push(socket.on('error', ignore)))).on('error', ignore));
  onTestFinished(() => ends.forEach((end) => end.destroy()));
  await waitFor('the connection is accepted', () => ends.length === 2);
  return [ends[0], ends[1]];
}

/** Starts node 1, whose peer listens as a release before SINCE_0_11 does. */
async function besideOldPeer(version: number) {
  const old = await listen((socket) => {
    const { read, write } = linesOf(socket);
    void read().then((hello) => write({ challenge: '00', proof: oldProof('acceptor', hello, '00') }), ignore);
  });
  const state = { version, warnings: [] as string[], address: { host, port: await freePort() } };
  const links = new PeerLinks({
    self: one,
    cluster: 'test',
    secrets: new LinkSecrets(onlySecret('secret')),
    listen: state.address,
    peers: new Map([[two, old]]),
    keepalive: { idle: 10_000, interval: 1000, count: 3, userTimeout: 10_000 },
    silence: 60_000,
    version: () => state.version,
    peerLogs: new PeerLogs(),
    ownLog: () => ({ name: 'a', last: logIndex(0) }),
    log: pino({ level: 'warn' }, { write: (line) => state.warnings.push((JSON.parse(line) as Line)['msg']) }),
    onMessage: ignore,
    onBulk: ignore,
    onUp: ignore,
    onDown: ignore,
    onStopped: ignore,
    onWentBack: ignore,
  });
  await links.start();
  onTestFinished(() => links.stop());
  return { links, state };
}

async function certificate(): Promise<{ cert: Buffer; key: Buffer }> {
  const folder = makeTempDir('link-encryption');
  onTestFinished(() => removeTempDir(folder));
  const { cert, key } = await (await TestAuthority.create(folder)).issue('localhost');
  return { cert: readFileSync(cert), key: readFileSync(key) };
}

describe('a peer of a release before 0.11', () => {
  it('has unencrypted links until the cluster reaches the version, and none afterwards', async () => {
    const { links, state } = await besideOldPeer(SINCE_0_11 - 1);
    await expect.poll(() => links.protections).toEqual([{ id: 2, encrypted: false, problem: null }]);
    const socket = net.connect(state.address);
    const { read, write } = linesOf(socket);
    const hello = { ...HELLO, nonce: '00' };
    write(hello);
    const { challenge, proof } = await read();
    expect(proof).toBe(oldProof('acceptor', hello, challenge));
    write({ proof: oldProof('dialler', hello, challenge) });
    socket.write(Buffer.alloc(1));
    await waitFor('node 1 reads the link', () => links.traffic.received === 1);

    state.version = SINCE_0_11;
    await once(socket, 'close');
    await waitFor('node 1 does not connect again', () => state.warnings.includes(`peer link: ${TOO_OLD}`));
    expect(links.protections).toEqual([]);
  });

  it.each(['control', 'bulk', 'command'])('is told why its %s link is refused', async (kind) => {
    const { state } = await besideOldPeer(SINCE_0_11);
    const { read, write } = linesOf(net.connect(state.address));
    write({ ...HELLO, kind, nonce: '00' });
    expect(await read()).toEqual({ refused: TOO_OLD });
  });
});

describe('a handshake between two current proxies', () => {
  const answer = (socket: net.Socket) => receive(socket, 'secret', ignore, () => ignore).catch(ignore);

  it.each(['nonce', 'challenge'])('fails if the %s arrives without the offer to encrypt', async (field) => {
    const [[dialler, near], [far, acceptor]] = [await connection(), await connection()];
    const changed = (bytes: Buffer) => bytes.toString().replace(`"${field}":"encrypts-`, `"${field}":"`);
    near.on('data', (bytes: Buffer) => far.write(changed(bytes)));
    far.on('data', (bytes: Buffer) => near.write(changed(bytes)));
    void answer(acceptor);
    await expect(greet(dialler, 'secret', HELLO, ignore)).rejects.toThrow("does not know this cluster's secret");
  });

  it('is refused if the nonce has a line break', async () => {
    const [dialler, acceptor] = await connection();
    void answer(acceptor);
    const { read, write } = linesOf(dialler);
    write({ ...HELLO, nonce: '00\n00' });
    expect(await read()).toEqual({ refused: 'invalid "nonce" in its handshake' });
  });

  it('fails if the two ends are in different TLS sessions', async () => {
    const files = await certificate();
    const session = async (): Promise<tls.TLSSocket[]> => {
      const [client, socket] = await connection();
      const server = new tls.TLSSocket(socket, { isServer: true, ...files }).on('error', ignore);
      return [await connectTls(client, { rejectUnauthorized: false }), server];
    };
    const [[dialler, near], [far, acceptor]] = [await session(), await session()];
    near.pipe(far).pipe(near);
    void answer(acceptor);
    await expect(greet(dialler, 'secret', HELLO, ignore)).rejects.toThrow("does not know this cluster's secret");
  });
});

describe('TLS with a key', () => {
  it('is TLS 1.3', async () => {
    const [[client, server], key] = [await connection(), randomBytes(32)];
    const [secured] = await Promise.all([connectWithKey(client, key), acceptWithKey(server, key)]);
    expect(secured.getProtocol()).toBe('TLSv1.3');
  });

  it('fails at both ends if the keys differ', async () => {
    const [client, server] = await connection();
    const ends = await Promise.allSettled([
      connectWithKey(client, randomBytes(32)),
      acceptWithKey(server, randomBytes(32)),
    ]);
    expect(ends.map(({ status }) => status)).toEqual(['rejected', 'rejected']);
  });

  it('accepts no certificate in place of the key', async () => {
    const [client, socket] = await connection();
    new tls.TLSSocket(socket, { isServer: true, ...(await certificate()) }).on('error', ignore);
    await expect(connectWithKey(client, randomBytes(32))).rejects.toThrow('closed during the TLS handshake');
  });
});
