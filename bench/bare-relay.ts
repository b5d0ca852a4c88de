/**
 * A minimal relay between a client and PostgreSQL, which shows the lowest cost that Node.js allows. It forwards bytes
 * unparsed, with the proxy's socket class. It runs as a child process, takes the server's address as JSON, and sends
 * its own port to the parent.
 */
import { connect, createServer } from 'node:net';
import type { AddressInfo, NetConnectOpts, Socket } from 'node:net';
import { DirectSocket } from '../src/runtime/direct-socket.ts';

const address = JSON.parse(process.argv[2]) as NetConnectOpts;

/** Forwards bytes in both directions. No backpressure is needed, because pgbench waits for each reply. */
function join(client: Socket, server: Socket): void {
  const [near, far] = [new DirectSocket(client), new DirectSocket(server)];
  near.readBorrowed((bytes) => far.write(bytes, 0, bytes.length));
  far.readBorrowed((bytes) => near.write(bytes, 0, bytes.length));
  client.resume();
  server.resume();
}

const listener = createServer({ noDelay: true, pauseOnConnect: true }, (client) => {
  const server: Socket = connect({ ...address, noDelay: true }, () => join(client, server));
  for (const [one, other] of [
    [client, server],
    [server, client],
  ]) {
    one.on('error', (error) => console.error(`bare relay: ${error.message}`));
    one.on('close', () => other.destroy());
  }
});
listener.listen(0, '127.0.0.1', () => process.send?.((listener.address() as AddressInfo).port));
process.on('disconnect', () => process.exit());
