import { isIP } from 'node:net';
import type { Socket } from 'node:net';
import { connect } from 'node:tls';
import type { SecureContext, TLSSocket } from 'node:tls';
import { serialize } from 'pg-protocol';

/** The TLS settings for the connections that client sessions open to PostgreSQL. */
export interface ServerTls {
  /** Whether the certificate must come from a known authority and name the host. */
  readonly verifies: boolean;
  /** Called for each connection, because the CA file may change. */
  readonly context: () => SecureContext;
}

/** In milliseconds. The proxy's own connections have the same limit. */
const HANDSHAKE_TIMEOUT = 10_000;

/** Upgrades a new connection to PostgreSQL to TLS. On failure it closes the connection, and never uses clear text. */
export async function secureServer(socket: Socket, host: string, tls: ServerTls): Promise<TLSSocket> {
  const timer = setTimeout(() => socket.destroy(new Error('the handshake timed out')), HANDSHAKE_TIMEOUT);
  try {
    const secured = await requestTls(socket, host, tls);
    if (secured === undefined) throw new Error('the server does not offer TLS: it needs ssl = on');
    return secured;
  } catch (error) {
    socket.destroy();
    throw new Error(`postgres.session_ssl: no TLS with PostgreSQL at ${host}`, { cause: error });
  } finally {
    clearTimeout(timer);
  }
}

/** Sends an SSLRequest on a new connection, and completes the handshake. Returns undefined if the server declines. */
export async function requestTls(socket: Socket, host: string, tls: ServerTls): Promise<TLSSocket | undefined> {
  socket.write(serialize.requestSsl());
  const answer = await nextEvent<Buffer>(socket, 'data');
  // The reply must be exactly "S". Further bytes are unencrypted, and may come from an attacker (CVE-2021-23222).
  if (answer.toString('latin1') !== 'S') return undefined;
  const secured = connect({
    socket,
    host,
    secureContext: tls.context(),
    rejectUnauthorized: tls.verifies,
    ...(isIP(host) === 0 && { servername: host }),
  });
  await nextEvent(secured, 'secureConnect');
  return secured;
}

/** Unlike `events.once`, this also rejects when the socket closes without an error. */
function nextEvent<Value>(socket: Socket, event: string): Promise<Value> {
  return new Promise((resolve, reject) => {
    socket.once(event, resolve).on('error', reject);
    socket.once('close', () => reject(new Error('the server closed the connection')));
  });
}
