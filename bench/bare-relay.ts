/**
 * The least that Node.js can do between a client and PostgreSQL: bytes are passed on unread, by the sockets that the
 * proxy uses. A program of its own, which takes the server's address as JSON and sends its parent the port.
 */
import { connect, createServer } from 'node:net';
import type { AddressInfo, NetConnectOpts, Socket } from 'node:net';
import { DirectSocket } from '../src/runtime/direct-socket.ts';

const address = JSON.parse(process.argv[2]) as NetConnectOpts;

/** Without backpressure: pgbench waits for each answer. */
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
