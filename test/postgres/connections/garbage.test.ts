import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { connect } from 'node:net';
import { join } from 'node:path';
import { Packr } from 'msgpackr';
import type pg from 'pg';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { greet, type LinkKind } from '../../../src/cluster/links/handshake.ts';
import { loadConfig } from '../../../src/config/load.ts';
import type { Config } from '../../../src/config/schema.ts';
import { logIndex } from '../../../src/runtime/ids.ts';
import { startupMessage } from '../../../src/wire/startup-packet.ts';
import { startCluster, type TestCluster } from '../../support/cluster.ts';
import { waitFor } from '../../support/wait-for.ts';
import { RawClient, describe as lines, send } from '../session/session-raw.ts';
import { openClient } from '../../support/clients.ts';

let cluster: TestCluster;
let one: Config;
/** A client that stays connected throughout, which proves that the process serving it has not crashed. */
let witness: pg.Client;

beforeAll(async () => {
  cluster = await (await startCluster({ asSuperuser: true, relays: false })).ready();
  one = loadConfig(join(cluster.dir, 'node1', 'pgmm.yaml'));
  witness = await openClient({ host: '127.0.0.1', port: one.listen.port, user: 'postgres', database: 'postgres' });
  await witness.query('CREATE TABLE t (n int PRIMARY KEY)');
});
afterAll(async () => {
  await witness.end();
  await cluster.stop();
});

const noise = (length: number): Buffer => Buffer.from(Array.from({ length }, (_, i) => (i * 89 + (i >> 3)) & 0xff));
const frame = (body: Buffer): Buffer => {
  const length = Buffer.alloc(4);
  length.writeUInt32BE(body.length);
  return Buffer.concat([length, body]);
};

/** Resolves when the other side has closed or reset the connection. Rejects if the port does not accept one. */
async function throwAt(port: number, bytes: Buffer): Promise<void> {
  const socket = connect(port, '127.0.0.1');
  await once(socket, 'connect');
  // A reset is one way to refuse the bytes, and 'close' follows it.
  socket.on('error', () => undefined);
  const closed = new Promise((resolve) => socket.once('close', resolve));
  socket.resume();
  socket.end(bytes);
  await closed;
}

/** Runs a query in a new session on a node. */
async function rowsOn(node: number, sql: string): Promise<unknown[]> {
  const client = await openClient(cluster.node(node).uri);
  try {
    return (await client.query<object>(sql)).rows;
  } finally {
    await client.end();
  }
}

it('garbage on any port does not affect other clients', async () => {
  const { port } = one.listen;
  const admin = one.admin.port;
  const startup = startupMessage(196608, new Map([['user', 'postgres']]));
  const garbage = [
    ...[noise(5000), Buffer.from('GET /status HTTP/1.1\r\nHost: a\r\n\r\n'), Buffer.from('7fffffff00030000', 'hex')],
    ...[
      Buffer.from('null\n'),
      Buffer.from('{"protocol":1}\n'),
      Buffer.alloc(100),
      Buffer.concat([startup, noise(900)]),
    ],
    Buffer.concat([startup, Buffer.from('P\x3f\xff\xff\xff', 'latin1'), noise(9000)]),
  ];
  for (const bytes of garbage) for (const to of [port, one.peerListen.port, admin]) await throwAt(to, bytes);
  await witness.query('INSERT INTO t VALUES (1)');
  // Each of the three ports still serves its own protocol.
  expect(await rowsOn(1, 'SELECT n FROM t')).toEqual([{ n: 1 }]);
  expect((await fetch(new URL('/readyz', cluster.node(1).metrics))).status).toBe(200);
  for (const node of [2, 3])
    await waitFor(`node ${node} has the row`, async () => (await rowsOn(node, 'SELECT n FROM t')).length === 1);
});

it('an authenticated peer that sends garbage loses only its connection', async () => {
  await cluster.dev('kill', '3', 'proxy');
  const nonsense: readonly (readonly [LinkKind, unknown])[] = [
    ...[null, 7, { t: 'beat' }, { t: 'raft', m: null }, { t: 'announce', gid: 5 }].map(
      (payload) => ['control', payload] as const,
    ),
    ['control', { t: 'propose', term: 1, command: { type: 'nonsense' }, votes: [], asOf: 0 }],
    ...[null, 'x', { pieces: 3 }].map((payload) => ['bulk', payload] as const),
  ];
  for (const [kind, payload] of nonsense) {
    const socket = connect(one.peerListen.port, '127.0.0.1');
    socket.on('error', () => undefined);
    const closed = once(socket, 'close');
    await once(socket, 'connect');
    // The fake peer reports a decision log that no node knows.
    const log = () => ({ name: 'another', last: logIndex(0) });
    const link = await greet(socket, one.cluster.secret, { cluster: one.cluster.name, node: 3, to: 1, kind }, log);
    link.socket.write(frame(new Packr().pack(payload)));
    link.socket.resume();
    await closed;
  }
  await witness.query('INSERT INTO t VALUES (2)');
  await cluster.dev('start', '3', 'proxy');
});

it('a logical message that imitates a proxy’s does not block replication', async () => {
  await waitFor('writes are taken', () =>
    witness.query('INSERT INTO t VALUES (3)').then(
      () => true,
      () => false,
    ),
  );
  for (const [i, prefix] of ['pgmm:rows', 'pgmm:notify', 'pgmm:session', 'pgmm:gid'].entries()) {
    const emit = ['', 'null', '{}', 'x'].map((text) => `SELECT pg_logical_emit_message(true, '${prefix}', '${text}')`);
    await witness.query(`BEGIN; INSERT INTO t VALUES (${10 + i}); ${emit.join(';')}; COMMIT`);
  }
});

it('a malformed Query is not run', async () => {
  const client = await RawClient.connect(one.listen.port);
  const message = send.query('BEGIN; INSERT INTO t VALUES (99); COMMIT;');
  const cut = message.subarray(0, -1);
  cut.writeUInt32BE(cut.length - 1, 1);
  client.send(cut);
  expect(lines(await client.ready())).toEqual(['E ERROR 08P01 invalid string in message', 'Z I']);
  // A Query in the middle of COPY must not leave the proxy waiting for a CopyDone that never comes.
  client.send(send.query('COPY t FROM STDIN'), send.copyData('98\n'), send.query('SELECT 1'));
  await waitFor('the server has hung up', () => client.closed);
  expect(lines(client.take()).join()).toContain('E ERROR 08P01 unexpected message type 0x51 during COPY from stdin');
  expect((await witness.query('SELECT FROM t WHERE n > 90')).rowCount).toBe(0);
});

it.each([
  ['identity.json', (bytes: Buffer) => bytes.subarray(0, bytes.length >> 1)],
  ['raft/log-0000000001', (bytes: Buffer) => Buffer.concat([bytes.subarray(0, 200), noise(20), bytes.subarray(220)])],
])('a node with a damaged %s names the file, and does not join the cluster', async (name, damage) => {
  const path = join(cluster.dir, 'node2', 'pgmm', name);
  await cluster.dev('kill', '2', 'proxy');
  const sound = readFileSync(path);
  writeFileSync(path, damage(sound));
  const before = cluster.log(2, 'proxy').length;
  // The command is expected to fail, because the proxy exits at once.
  await cluster.dev('start', '2', 'proxy').catch(() => undefined);
  await waitFor('it says so', () => cluster.log(2, 'proxy').slice(before).includes(path));
  writeFileSync(path, sound);
  await cluster.dev('start', '2', 'proxy').catch(() => undefined);
  const two = new URL('/readyz', cluster.node(2).metrics);
  await waitFor(
    'it is back',
    () =>
      fetch(two).then(
        ({ ok }) => ok,
        () => false,
      ),
    { timeoutMs: 60_000 },
  );
});
