import { isIP } from 'node:net';
import type { Socket } from 'node:net';
import { connect } from 'node:tls';
import type { SecureContext, TLSSocket } from 'node:tls';
import { serialize } from 'pg-protocol';

/** How the connections of clients' sessions to PostgreSQL are encrypted. */
export interface ServerTls {
  /** Whether the certificate must come from a known authority and name the host. */
  readonly verifies: boolean;
  /** Asked for each connection, as the file of authorities may change. */
  readonly context: () => SecureContext;
}

/** Milliseconds; as long as the proxy's own connections may take. */
const HANDSHAKE_TIMEOUT = 10_000;

/** Turns a new connection to PostgreSQL into one under TLS, or closes it: there is no falling back to clear text. */
export async function secureServer(socket: Socket, host: string, { verifies, context }: ServerTls): Promise<TLSSocket> {
  const timer = setTimeout(() => socket.destroy(new Error('the handshake timed out')), HANDSHAKE_TIMEOUT);
  try {
    socket.write(serialize.requestSsl());
    const answer = await nextEvent<Buffer>(socket, 'data');
    // Bytes behind the S would be unencrypted ones that anybody could have put there (CVE-2021-23222).
    if (answer.toString('latin1') !== 'S') throw new Error('the server does not offer TLS: it needs ssl = on');
    const secured = connect({
      socket,
      host,
      secureContext: context(),
      rejectUnauthorized: verifies,
      ...(isIP(host) === 0 && { servername: host }),
    });
    await nextEvent(secured, 'secureConnect');
    return secured;
  } catch (error) {
    socket.destroy();
    throw new Error(`postgres.session_ssl: no TLS with PostgreSQL at ${host}`, { cause: error });
  } finally {
    clearTimeout(timer);
  }
}

/** Unlike `events.once`, this also rejects when the socket closes without an error. */
function nextEvent<Value>(socket: Socket, event: string): Promise<Value> {
  return new Promise((resolve, reject) => {
    socket.once(event, resolve).on('error', reject);
    socket.once('close', () => reject(new Error('the server closed the connection')));
  });
}
