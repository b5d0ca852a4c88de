import { createServer, type AddressInfo } from 'node:net';
import { afterEach, expect, it, vi } from 'vitest';
import { targetsOfUris, verify } from '../../../src/cli/verify.ts';

afterEach(() => vi.unstubAllEnvs());

/** An authentication request of PostgreSQL's protocol. */
function authentication(code: number, data: string): Buffer {
  const message = Buffer.alloc(9 + data.length);
  message.write('R');
  message.writeInt32BE(8 + data.length, 1);
  message.writeInt32BE(code, 5);
  message.write(data, 9);
  return message;
}

it('says that a password is missing, and where to give it', async () => {
  vi.stubEnv('PGPASSWORD', undefined);
  vi.stubEnv('PGPASSFILE', '/nonexistent');
  const server = createServer((socket) => {
    socket.on('error', () => undefined);
    socket.once('data', () => {
      socket.write(authentication(10, 'SCRAM-SHA-256\0\0'));
      socket.once('data', () => socket.write(authentication(11, 'r=nonce,s=c2FsdA==,i=4096')));
    });
  });
  await new Promise<void>((done) => server.listen(0, '127.0.0.1', done));
  const uri = `postgresql://app@127.0.0.1:${(server.address() as AddressInfo).port}/app`;
  await expect(verify(targetsOfUris([uri, uri]))).rejects.toThrow(
    /database app: it requires a password: set PGPASSWORD/,
  );
  server.close();
});
