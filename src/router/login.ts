import { createHash } from 'node:crypto';
import { TLSSocket } from 'node:tls';
import { serialize } from 'pg-protocol';
import { PgError } from '../runtime/errors.ts';
import { tooOld } from '../runtime/oldest-release.ts';
import { plainAddress } from '../session/access/addresses.ts';
import { isLoopback } from '../session/access/balancers.ts';
import { fatal } from '../session/frontend/startup.ts';
import { message, readBackendKey } from '../wire/backend-messages.ts';
import { Backend, Frontend, ProtocolViolation } from '../wire/codes.ts';
import {
  isOutdated,
  ROUTED_SESSION,
  ROUTER_PARAMETER,
  ROUTER_VERSION,
  routerMessage,
} from '../wire/router-messages.ts';
import type { Description, FromRouter } from '../wire/router-messages.ts';
import { startupMessage } from '../wire/startup-packet.ts';
import type { Endpoint } from './core/members.ts';
import { NodeConnection, PROTOCOL_3_0, type NodeTls } from './node-connection.ts';
import { SCRAM, ScramLogin } from './scram.ts';

/** The codes of Authentication messages. */
export const Authentication = { ok: 0, cleartext: 3, md5: 5, sasl: 10, saslContinue: 11, saslFinal: 12 } as const;

/** What a client has presented. The router has no credentials of its own. */
export interface Credentials {
  readonly parameters: ReadonlyMap<string, string>;
  /** Whether the client is on the router's machine, whose address the nodes check. */
  readonly isLocal: boolean;
  password(): Promise<Buffer>;
}

/** A session on a node. */
export interface Upstream {
  readonly endpoint: Endpoint;
  readonly connection: NodeConnection;
  readonly key: { readonly pid: number; readonly key: Buffer };
  /** The parameters and notices that the node has sent at login. */
  readonly greeting: readonly Buffer[];
}

export const isLocalAddress = (address: string | undefined): boolean =>
  address === undefined || isLoopback(plainAddress(address));

/** Whether an error concerns one node at this moment, so that another attempt may succeed. */
export const isTransient = (error: unknown): boolean =>
  !(error instanceof PgError) || /^(?:08|53|57P0[123]|40001)/.test(error.sqlstate);

/** Returns why a node that has accepted a login should not have the session. A follower always looks like a standby. */
export function whyUnfit({ endpoint, connection }: Upstream): string | undefined {
  if (endpoint.isFollower) return endpoint.isReady ? undefined : 'it is a follower that is not ready';
  return connection.parameters.get('in_hot_standby') === 'on' ? 'it does not accept writes' : undefined;
}

/** Logs in as the client. `signal` closes the connection whenever it is aborted. */
export async function logIn(
  endpoint: Endpoint,
  credentials: Credentials,
  tls: NodeTls | undefined,
  signal: AbortSignal,
): Promise<Upstream> {
  endpoint.sessions++;
  const connection = await NodeConnection.open(endpoint.address, tls, signal).catch((error: unknown) => {
    endpoint.sessions--;
    throw error;
  });
  connection.socket.once('close', () => endpoint.sessions--);
  const parameters = new Map(credentials.parameters).set(ROUTER_PARAMETER, ROUTED_SESSION);
  connection.write(startupMessage(PROTOCOL_3_0, parameters));
  await authenticate(connection, credentials);
  const reply = await connection.readReply();
  const key = reply.find(([type]) => type === Backend.backendKeyData);
  if (key === undefined) throw new ProtocolViolation('the node has sent no cancel key');
  return { endpoint, connection, key: readBackendKey(key), greeting: reply.filter((one) => one !== key) };
}

export const OUTDATED_PROXY = tooOld('its proxy');

/** Asks a proxy for the state of the session. Throws if its release is too old. */
export async function describe(
  connection: NodeConnection,
  request: FromRouter = { t: 'describe', version: ROUTER_VERSION },
): Promise<Description> {
  if (!connection.cooperates) throw new Error(OUTDATED_PROXY);
  connection.write(routerMessage(request));
  for (;;) {
    const next = await connection.read();
    if (Buffer.isBuffer(next) || next.t !== 'described') continue;
    if (request.t === 'describe' && isOutdated(next)) throw new Error(OUTDATED_PROXY);
    return next;
  }
}

async function authenticate(connection: NodeConnection, credentials: Credentials): Promise<void> {
  const { code, data } = await readRequest(connection);
  if (code === Authentication.ok) {
    if (credentials.isLocal) return;
    throw fatal('28000', 'the router requires a password from a client on another machine', {
      detail: "The node trusts the router's address, and so has not asked for one.",
    });
  }
  const { socket } = connection;
  const send = (password: Buffer): boolean =>
    connection.write(message(Frontend.password, Buffer.concat([password, Buffer.alloc(1)])));
  if (code === Authentication.sasl) {
    const password = await credentials.password();
    const scram = new ScramLogin();
    connection.write(serialize.sendSASLInitialResponseMessage(SCRAM, scram.firstMessage));
    const challenge = (await readRequest(connection, Authentication.saslContinue)).data.toString();
    connection.write(serialize.sendSCRAMClientFinalMessage(await scram.finalMessage(password, challenge)));
    scram.verify((await readRequest(connection, Authentication.saslFinal)).data.toString());
  } else if (code === Authentication.md5) {
    const user = Buffer.from(credentials.parameters.get('user') ?? '', 'latin1');
    send(Buffer.from(`md5${md5(md5(await credentials.password(), user), data)}`));
  } else if (code !== Authentication.cleartext)
    throw fatal('28000', 'the router supports only authentication by password');
  else if (socket instanceof TLSSocket || isLocalAddress(socket.remoteAddress)) send(await credentials.password());
  else throw fatal('28000', 'the router does not send a cleartext password to a node without TLS');
  await readRequest(connection, Authentication.ok);
}

const md5 = (text: Buffer | string, salt: Buffer): string => createHash('md5').update(text).update(salt).digest('hex');

async function readRequest(connection: NodeConnection, expected?: number): Promise<{ code: number; data: Buffer }> {
  const next = await connection.read();
  const code = Buffer.isBuffer(next) && next[0] === Backend.authentication ? next.readInt32BE(5) : undefined;
  if (code === undefined || code !== (expected ?? code))
    throw new ProtocolViolation('unexpected message from the node during authentication');
  return { code, data: (next as Buffer).subarray(9) };
}
