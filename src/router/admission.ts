// The login of a client. The router asks for the password only if the node does, and the node checks it.
import type { Socket } from 'node:net';
import { TLSSocket } from 'node:tls';
import { PgError } from '../runtime/errors.ts';
import { fatal } from '../session/frontend/startup.ts';
import { readBoolean } from '../sql/transactions.ts';
import { message } from '../wire/backend-messages.ts';
import { Backend, Frontend, lengthAt } from '../wire/codes.ts';
import type { Description } from '../wire/router-messages.ts';
import type { StartupPacket } from '../wire/startup-packet.ts';
import { findNode, type NoNode } from './attempts.ts';
import type { Endpoint, Members } from './core/members.ts';
import { Authentication, describe, isLocalAddress, isTransient, whyUnfit } from './login.ts';
import type { Credentials, Upstream } from './login.ts';
import { PROTOCOL_3_0, type NodeTls } from './node-connection.ts';

/** PostgreSQL's limit for a password message. */
const MAX_PASSWORD = 65_535;

export interface Admitted {
  readonly credentials: Credentials;
  /** Undefined if the node has asked for none. */
  readonly password: Buffer | undefined;
  readonly upstream: Upstream;
  readonly description: Description;
}

export function int32(value: number): Buffer {
  const bytes = Buffer.alloc(4);
  bytes.writeInt32BE(value);
  return bytes;
}

/** Logs a client in on a node. Throws the PgError with which it must be refused. The socket stays paused. */
export async function admit(
  router: {
    readonly members: Members;
    readonly tls: NodeTls | undefined;
    readonly timeout: number;
    readonly isReadOnly: boolean;
  },
  client: { readonly socket: Socket; readonly address: string | undefined; readonly signal: AbortSignal },
  packet: Extract<StartupPacket, { type: 'startup' }>,
): Promise<Admitted> {
  const { socket, address, signal } = client;
  const isLocal = isLocalAddress(address);
  if (!isLocal && !(socket instanceof TLSSocket))
    throw fatal('28000', 'the router requires TLS from a client on another machine', { hint: 'Set sslmode=require.' });
  const parameters = negotiate(socket, packet);
  // On a member too, so that a write fails in the same way wherever the session is.
  if (router.isReadOnly) parameters.set('default_transaction_read_only', 'on');
  let password: Promise<Buffer> | undefined;
  const credentials = { parameters, isLocal, password: () => (password ??= askPassword(socket, router.timeout)) };
  const passedOver = new Set<Endpoint>();
  const prepare = async (upstream: Upstream): Promise<Admitted> => {
    const reason = whyUnfit(upstream);
    if (reason !== undefined && !passedOver.has(upstream.endpoint)) {
      passedOver.add(upstream.endpoint);
      throw new Error(reason);
    }
    const description = await describe(upstream.connection);
    const kept = (): Promise<Buffer> => password ?? Promise.reject(fatal('28P01', 'it now requires a password'));
    return { credentials: { ...credentials, password: kept }, password: await password, upstream, description };
  };
  const { members } = router;
  // A node that is not ready may still serve the session, at least its reads.
  const answering = (): Endpoint[] => [...members.endpoints.values()].filter(({ isUsable }) => isUsable);
  const isRefusal = (error: unknown): error is PgError =>
    error instanceof PgError && (!isTransient(error) || error.sqlstate === '53300' || error.sqlstate === '08P01');
  try {
    return await findNode(router, {
      credentials,
      signal,
      prepare,
      candidates: () => [...new Set([...members.choose(), ...answering()])],
      deadline: performance.now() + router.timeout,
      persists: (error) => !isRefusal(error),
      isFinal: (error) => !isTransient(error),
    });
  } catch (error) {
    const { cause, message: detail } = error as NoNode;
    throw isRefusal(cause) ? cause : fatal('57P03', 'the router could not connect to any node', { detail });
  }
}

/** Returns the parameters for the nodes. The router offers only protocol 3.0, which every node has. */
function negotiate(socket: Socket, packet: Extract<StartupPacket, { type: 'startup' }>): Map<string, string> {
  const { version, parameters } = packet;
  if (version >>> 16 !== 3) throw fatal('0A000', `unsupported frontend protocol ${version >>> 16}.${version & 0xffff}`);
  if (readBoolean(parameters.get('replication') ?? 'off') !== false)
    throw fatal('0A000', 'the router does not support replication connections', { hint: 'Connect to one node.' });
  const options = [...parameters.keys()].filter((name) => name.startsWith('_pq_.'));
  if (version !== PROTOCOL_3_0 || options.length > 0) {
    const names = options.map((name) => Buffer.from(`${name}\0`, 'latin1'));
    const body = Buffer.concat([int32(PROTOCOL_3_0), int32(options.length), ...names]);
    socket.write(message(Backend.negotiateProtocolVersion, body));
  }
  return new Map([...parameters].filter(([name]) => !options.includes(name)));
}

/** Asks for a cleartext password, because the router must be able to log in again without the client. */
function askPassword(socket: Socket, timeout: number): Promise<Buffer> {
  return new Promise((resolve, reject) => {
    let received = Buffer.alloc(0);
    const finish = (result: Buffer | PgError): void => {
      clearTimeout(timer);
      socket.off('data', onData).off('close', giveUp).pause();
      if (result instanceof PgError) reject(result);
      else resolve(result);
    };
    const giveUp = (): void => finish(fatal('28000', 'the client has sent no password'));
    const onData = (chunk: Buffer): void => {
      received = Buffer.concat([received, chunk]);
      if (received.length < 5) return;
      const length = lengthAt(received, 1);
      if (received[0] !== Frontend.password || length > MAX_PASSWORD || length < 5)
        return finish(fatal('08P01', 'expected password response'));
      if (received.length <= length) return;
      finish(length > 5 ? received.subarray(5, length) : fatal('28P01', 'empty password returned by client'));
      socket.unshift(received.subarray(length + 1));
    };
    const timer = setTimeout(giveUp, timeout);
    socket.on('data', onData).once('close', giveUp).resume();
    socket.write(message(Backend.authentication, int32(Authentication.cleartext)));
  });
}
