import { once } from 'node:events';
import { createServer, type RequestListener } from 'node:http';
import type { AddressInfo } from 'node:net';
import { expect, it, onTestFinished } from 'vitest';
import { askStatus } from '../../../src/cli/status/ask.ts';

async function askServer(listener: RequestListener): Promise<unknown> {
  const server = createServer(listener).listen(0, '127.0.0.1');
  onTestFinished(() => server.close().closeAllConnections());
  await once(server, 'listening');
  return await askStatus(`http://127.0.0.1:${(server.address() as AddressInfo).port}`, 'secret');
}

it('follows a redirect', async () => {
  const answer = await askServer(({ url, headers }, response) => {
    if (url === '/status') response.writeHead(302, { location: '/moved' }).end();
    else response.end(JSON.stringify([url, headers.authorization]));
  });
  expect(answer).toEqual(['/moved', 'Bearer secret']);
});

it.each<[string, RequestListener]>([
  ['refuses: use HTTPS', (_, response) => response.writeHead(403).end('use HTTPS')],
  ['runs release 0.9.0: stop it', (_, response) => response.end('{"version":"0.9.0"}')],
  ['does not answer: socket hang up', ({ socket }) => socket.end()],
  ['does not answer: aborted', ({ socket }, response) => response.write('{', () => socket.end())],
])('reports that a node %s', (message, listener) => expect(askServer(listener)).rejects.toThrow(message));
