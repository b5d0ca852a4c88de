import { once } from 'node:events';
import { createServer, Socket, type AddressInfo } from 'node:net';
import { expect, it, onTestFinished } from 'vitest';
import { admit, int32 } from '../../../src/router/admission.ts';
import { Endpoint, Members } from '../../../src/router/core/members.ts';
import { logIn } from '../../../src/router/login.ts';
import { message } from '../../../src/wire/backend-messages.ts';

const parameters = new Map([['user', 'u']]);

/** Logs in on a server that answers each message with the next of these Authentication messages. */
async function logInTo(isLocal: boolean, ...requests: [number, string?][]) {
  const server = createServer((socket) =>
    socket
      .on('error', () => socket.destroy())
      .on('data', () => {
        const [code, data = ''] = requests.shift()!;
        socket.write(message(0x52, Buffer.concat([int32(code), Buffer.from(data)])));
      }),
  );
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const abort = new AbortController();
  onTestFinished(() => {
    server.close();
    abort.abort();
  });
  const endpoint = new Endpoint({ host: '127.0.0.1', port: (server.address() as AddressInfo).port }, 0, false);
  return await logIn(
    endpoint,
    { parameters, isLocal, password: () => Promise.resolve(Buffer.from('p')) },
    undefined,
    abort.signal,
  );
}

it('refuses a client of another machine without TLS', async () => {
  const members = new Members({ seeds: [], policy: 'one', isReadOnly: false, nodeTimeout: 0, random: () => 0 });
  const client = { socket: new Socket(), address: '192.0.2.1', signal: new AbortController().signal };
  await expect(
    admit({ members, tls: undefined, timeout: 0, isReadOnly: false }, client, {
      type: 'startup',
      version: 3 << 16,
      parameters,
    }),
  ).rejects.toThrow('requires TLS');
});

it("does not pass the node's trust on to a client of another machine", async () => {
  await expect(logInTo(false, [0])).rejects.toThrow('requires a password');
});

it('refuses a server that ends SCRAM without its proof', async () => {
  await expect(logInTo(true, [10, 'SCRAM-SHA-256\0\0'], [0])).rejects.toThrow('during authentication');
});
