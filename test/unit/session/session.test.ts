import { once } from 'node:events';
import { connect, createServer } from 'node:net';
import type { AddressInfo, Socket } from 'node:net';
import { text } from 'node:stream/consumers';
import pino from 'pino';
import { describe, expect, it, onTestFinished } from 'vitest';
import { createListener, type Listener } from '../../../src/session/frontend/listener.ts';
import { NOTHING_KNOWN, type SafetyNames } from '../../../src/sql/names.ts';
import { readyForQuery } from '../../../src/wire/backend-messages.ts';
import { startupMessage } from '../../../src/wire/startup-packet.ts';
import { send } from '../../postgres/session/session-raw.ts';
import { Bench } from './bench.ts';
import { FakeServer } from './fake-server.ts';

const HOST = '127.0.0.1';
const PROTOCOL_3_0 = 196_608;
const STARTUP = startupMessage(PROTOCOL_3_0, new Map([['user', 'app']]));

function listenerFor(
  serverPort: number,
  bench: Bench,
  lines: unknown[],
  safety: (database: string) => SafetyNames = () => bench.names,
): Listener {
  const { commits, ddl, locks } = bench.options;
  return createListener({
    listen: { host: HOST, port: 0 },
    server: { host: HOST, port: serverPort },
    databases: { find: async (name) => name },
    accessCheck: {
      check: async () => ({ verdict: { type: 'admitted', proof: 'nothing' }, isServerReadOnly: false }),
      isServerReadOnly: async () => false,
    },
    commits,
    ddl,
    locks,
    registry: { add: () => undefined, remove: () => undefined },
    safety,
    log: pino({}, { write: (line) => void lines.push(JSON.parse(line)) }),
  });
}

/** An idle session between a client socket and a fake server. `logged` resolves when the client is disconnected. */
async function openSession(): Promise<{ bench: Bench; client: Socket; backend: Socket; logged: Promise<unknown[]> }> {
  const bench = new Bench();
  const lines: unknown[] = [];
  const server = createServer().listen(0, HOST);
  await once(server, 'listening');
  const listener = listenerFor((server.address() as AddressInfo).port, bench, lines);
  const client = connect(await listener.start(), HOST);
  onTestFinished(async () => {
    client.destroy();
    await listener.stop(0);
    server.close();
  });
  client.write(STARTUP);
  const [backend] = (await once(server, 'connection')) as [Socket];
  await once(backend, 'data');
  const fake = new FakeServer();
  backend.on('data', (chunk: Buffer) => backend.write(fake.receive(chunk)));
  backend.write(fake.greet());
  const answered = new Promise<void>((resolve) => {
    let received = '';
    client.on('data', (chunk: Buffer) => {
      received += chunk.toString('latin1');
      if (received.includes('SELECT 1\0Z')) resolve();
    });
  });
  client.write(send.query('SELECT 1'));
  await answered;
  return { bench, client, backend, logged: once(client, 'close').then(() => lines) };
}

it('keeps the classifiers of existing databases only', async () => {
  const bench = new Bench();
  const server = createServer((socket) => socket.once('data', () => socket.end())).listen(0, HOST);
  await once(server, 'listening');
  const checked: string[] = [];
  const listener = listenerFor((server.address() as AddressInfo).port, bench, [], (database) => {
    checked.push(database);
    return database === 'kept' ? { ...bench.names } : NOTHING_KNOWN;
  });
  const port = await listener.start();
  onTestFinished(() => listener.stop(0).then(() => void server.close()));
  for (const database of ['kept', 'first', 'second', 'third']) {
    checked.length = 0;
    const client = connect(port, HOST);
    client.write(startupMessage(PROTOCOL_3_0, new Map([['user', database]])));
    await text(client);
  }
  expect(checked.filter((database) => database !== 'third')).toEqual(['kept', 'second']);
});

describe('a listener that stops', () => {
  it("answers 57P03 to the clients in the kernel's queue, so that libpq tries its next host", async () => {
    const listener = listenerFor(1, new Bench(), []);
    const port = await listener.start();
    const clients = Array.from({ length: 5 }, () => connect(port, HOST));
    const answers = Promise.all(clients.map((client) => text(client)));
    // The sockets connect in this tick, and the event loop accepts them only later.
    await new Promise((resolve) => process.nextTick(resolve));
    const stopped = listener.stop(60_000);
    for (const client of clients) client.write(STARTUP);
    expect(await answers).toEqual(
      clients.map(() => expect.stringContaining('C57P03\0Mthe database system is shut') as string),
    );
    await stopped;
  });
});

describe('an exception in a session', () => {
  it('is logged as a protocol violation if the client sends an impossible length', async () => {
    const { client, logged } = await openSession();
    client.write(Buffer.from('Q\0\0\0\x01', 'latin1'));
    expect(await logged).toMatchObject([
      { msg: 'session ended by a protocol violation', err: { message: 'invalid message length' } },
    ]);
  });

  it.each([
    ['at once', []],
    ['behind a write', [send.query('INSERT INTO t VALUES (1)')]],
  ])('names the limit if the client declares over 1 GB %s', async (_name, before) => {
    const { client, logged } = await openSession();
    let received = '';
    client.on('data', (chunk: Buffer) => (received += chunk.toString('latin1')));
    client.write(Buffer.concat([...before, Buffer.from('Q\x40\0\0\0', 'latin1')]));
    await logged;
    expect(received).toContain('C54000\0Mterminating connection because a message exceeds the limit of 1 GB');
  });

  it.each([
    ['a malformed message', Buffer.from('D\0\0\0\x01', 'latin1')],
    ['a ReadyForQuery that answers nothing', readyForQuery('I')],
  ])('is logged as a protocol violation if the server sends %s', async (_name, bytes) => {
    const { backend, logged } = await openSession();
    backend.write(bytes);
    expect(await logged).toMatchObject([{ msg: 'session ended by a protocol violation' }]);
  });

  it("is logged as an internal error if the proxy's own code throws", async () => {
    const { bench, client, logged } = await openSession();
    bench.readRefusal = () => {
      throw new RangeError('offset is out of range');
    };
    client.write(send.query('SELECT 1'));
    expect(await logged).toMatchObject([
      { msg: 'session ended by an internal error', err: { message: 'offset is out of range' } },
    ]);
  });
});
