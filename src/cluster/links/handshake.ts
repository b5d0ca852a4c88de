import { createHmac, randomBytes, timingSafeEqual } from 'node:crypto';
import type { Socket } from 'node:net';
import { TLSSocket } from 'node:tls';
import type { LogIndex, NodeId } from '../../runtime/ids.ts';
import type { PresentedLog, LogRegression } from '../identity/peer-logs.ts';
import { acceptWithKey, connectWithKey } from './start-tls.ts';

/**
 * The first message of the handshake that begins each peer connection. The connecting node (the dialler) and the
 * listening node (the acceptor) prove to each other that they know the cluster's secret, without sending it. Each
 * message is a line of JSON:
 *
 * 1. The dialler sends this hello.
 * 2. The acceptor sends a challenge and its own proof. If it has several secrets, it sends a proof for each, and the
 *    dialler chooses one.
 * 3. The dialler sends its proof. Both start TLS, with a key that they derive from the secret and these messages.
 * 4. The dialler sends the name and last index of its decision log.
 * 5. If the acceptor knows that this log has lost entries, it sends an objection and disconnects.
 *
 * A dialler with a certificate offers TLS in its hello. An acceptor that has one too answers with `START_TLS`, and the
 * handshake starts again inside TLS. Its proofs are then valid only in that TLS session, and step 3 starts no other.
 *
 * A proxy before SINCE_0_11 encrypts only with certificates, and sends steps 3 and 4 in one line.
 */
export interface Hello {
  readonly protocol: number;
  readonly cluster: string;
  readonly node: number;
  /** The node that the sender intends to reach, so that a wrong address is detected immediately. */
  readonly to: number;
  /** For `command`, see command-links.ts. */
  readonly kind: LinkKind | 'command';
  readonly nonce: string;
  /** The random ID of the sender's process. A command sends none. */
  readonly run?: string;
  /** Whether the sender offers to switch to TLS with certificates. */
  readonly tls?: boolean;
  /** What the sender has recorded about the acceptor's log. It counts only when step 4 repeats it. */
  readonly recorded?: unknown;
}

/** The line with which the listening node accepts the connecting node's offer of TLS. */
const START_TLS = `${JSON.stringify({ tls: true })}\n`;

/** `control` carries messages in order; `bulk` carries the chunks of large transactions. */
export type LinkKind = 'control' | 'bulk';

/** Why a handshake failed although the peer's address answered. */
export type HandshakeFailure = 'wrong-secret' | 'refused';

/** The listening node's proof does not match the connecting node's secret. */
export class WrongSecret extends Error {}

/** The timeout in milliseconds for the peer handshake, and for the TLS handshake. */
export const HANDSHAKE_TIMEOUT = 2000;
/** The timeout for the handshake of a command, which fails with its connection, whereas a peer connects again. */
export const COMMAND_HANDSHAKE_TIMEOUT = 10_000;

const PROTOCOL = 1;
const MAX_LINE = 4096;
/** The `role` with which the listening node signs its report that the connecting node's log has lost entries. */
const OBJECTOR = 'objector';

/** The limit on the proofs in one line, which must stay below MAX_LINE. */
const MAX_PROOFS = 40;

function proof(secret: string, role: string, hello: Hello, challenge: string): string {
  const text = [role, hello.protocol, hello.cluster, hello.node, hello.to, hello.kind, hello.nonce, challenge].join(
    '\n',
  );
  return createHmac('sha256', secret).update(text).digest('hex');
}

/**
 * Begins the nonce and the challenge of every proxy since SINCE_0_11. Older proxies sign both values without reading
 * them. Nobody on the network can therefore remove the mark to obtain an unencrypted link.
 */
const ENCRYPTS = 'encrypts-';

const randomValue = (): string => ENCRYPTS + randomBytes(16).toString('hex');

/** Whether the proxy that chose this nonce or challenge encrypts without certificates. */
export const encrypts = (value: string): boolean => value.startsWith(ENCRYPTS);

/**
 * Returns the roles with which the two ends sign. Inside TLS they name the session, so that a proof cannot be passed on
 * by someone in between, whose certificate `peer_tls.mode: prefer` would accept.
 */
function rolesOn(socket: Socket, peerEncrypts: boolean): Record<'acceptor' | 'dialler', string> {
  const session =
    peerEncrypts && socket instanceof TLSSocket
      ? ` ${socket.exportKeyingMaterial(32, 'EXPORTER-Channel-Binding', Buffer.alloc(0)).toString('hex')}`
      : '';
  return { acceptor: `acceptor${session}`, dialler: `dialler${session}` };
}

const tlsKey = (secret: string, hello: Hello, challenge: string): Buffer =>
  Buffer.from(proof(secret, 'tls key', hello, challenge), 'hex');

/** The reason to refuse an unencrypted link once the cluster has reached SINCE_0_11. */
export const cannotEncrypt = (node: number): string =>
  `node ${node} runs a release before 0.11, whose links are not encrypted: upgrade it`;

function sameProof(a: unknown, b: string): boolean {
  const [given, right] = [Buffer.from(typeof a === 'string' ? a : ''), Buffer.from(b)];
  return given.length === right.length && timingSafeEqual(given, right);
}

/** Parses a line of the handshake. Throws if it is not a JSON object, as when the sender uses another protocol. */
function readRecord(line: string): Readonly<Partial<Record<string, unknown>>> {
  let parsed: unknown;
  try {
    parsed = JSON.parse(line);
  } catch {
    parsed = undefined;
  }
  if (typeof parsed === 'object' && parsed !== null && !Array.isArray(parsed)) return parsed as Record<string, unknown>;
  throw new Error(`invalid handshake, expected a JSON record: ${JSON.stringify(line.slice(0, 40))}`);
}

const asText = (value: unknown): string => (typeof value === 'string' ? value : JSON.stringify(value));

const isCount = (value: unknown): boolean => Number.isSafeInteger(value) && (value as number) >= 0;

/** Returns the name of the first missing or invalid field in a hello of the current protocol version. */
function invalidField({
  cluster,
  node,
  to,
  kind,
  nonce,
  run,
}: Partial<Record<keyof Hello, unknown>>): string | undefined {
  if (typeof cluster !== 'string') return 'cluster';
  if (!isCount(node)) return 'node';
  if (!isCount(to)) return 'to';
  if (kind !== 'control' && kind !== 'bulk' && kind !== 'command') return 'kind';
  // A line break would move the boundary between the nonce and the challenge in the signed text.
  if (typeof nonce !== 'string' || nonce.includes('\n')) return 'nonce';
  return run === undefined || typeof run === 'string' ? undefined : 'run';
}

function isShownLog(log: unknown): log is PresentedLog {
  const { name, last, position } = (log ?? {}) as Partial<PresentedLog>;
  const counts = position ? [last, position.term, position.lastTerm, position.lastIndex] : [last];
  return typeof name === 'string' && counts.every(isCount);
}

/**
 * Reads one line and leaves the rest of the stream unread. Rejects if the line is too long, or if the socket closes or
 * fails.
 */
function readLine(socket: Socket): Promise<string> {
  return new Promise((resolve, reject) => {
    let buffered = Buffer.alloc(0);
    const finish = (act: () => void) => {
      socket.off('readable', onReadable).off('close', onClose).off('error', reject);
      act();
    };
    const onClose = () => finish(() => reject(new Error('connection closed during the handshake')));
    const onReadable = () => {
      let chunk: Buffer | null;
      while ((chunk = socket.read() as Buffer | null) !== null) {
        buffered = Buffer.concat([buffered, chunk]);
        const end = buffered.indexOf(10);
        if (end >= 0) {
          if (end + 1 < buffered.length) socket.unshift(buffered.subarray(end + 1));
          finish(() => resolve(buffered.toString('utf8', 0, end)));
          return;
        }
        if (buffered.length > MAX_LINE) {
          finish(() => reject(new Error('handshake line too long')));
          return;
        }
      }
    };
    socket.on('readable', onReadable).once('close', onClose).once('error', reject);
    onReadable();
  });
}

export interface Greeting {
  /** The socket to use after the handshake. If TLS was started, this is the TLS socket, not the original one. */
  readonly socket: Socket;
  /**
   * The peer may later report that this node's log has lost entries. `hello` and `challenge` are needed to authenticate
   * that report.
   */
  readonly hello: Hello;
  readonly challenge: string;
  /** The secret that both nodes have proved to know. */
  readonly secret: string;
}

/** What the connecting node offers and demands. */
export interface DiallerSecurity {
  /** Present if it has a certificate. `begin` is called if the peer accepts its offer of TLS. */
  readonly tls?: { readonly isRequired: boolean; begin(socket: Socket, node: NodeId): Promise<TLSSocket> } | undefined;
  /** Whether the cluster has reached SINCE_0_11, so that no link may be unencrypted. */
  readonly mustEncrypt?: (() => boolean) | undefined;
}

/**
 * Runs the connecting node's side of the handshake. Calls `ownLog` only after the peer's challenge has arrived. If the
 * peer refuses the connection, rejects with the peer's reason.
 */
export async function greet(
  socket: Socket,
  secrets: string | readonly string[],
  identity: Omit<Hello, 'nonce' | 'protocol'>,
  ownLog: () => PresentedLog | undefined,
  { tls, mustEncrypt }: DiallerSecurity = {},
): Promise<Greeting> {
  const hello: Hello = { ...identity, protocol: PROTOCOL, nonce: randomValue(), ...(tls && { tls: true }) };
  socket.write(`${JSON.stringify(hello)}\n`);
  const answer = readRecord(await readLine(socket));
  const { refused } = answer;
  if (refused !== undefined) throw new Error(`refused by node ${identity.to}: ${asText(refused)}`);
  if (tls !== undefined && answer['tls'] === true)
    return greet(await tls.begin(socket, identity.to as NodeId), secrets, identity, ownLog);
  if (tls?.isRequired === true)
    throw new Error(`node ${identity.to} does not use TLS for its peers, which peer_tls.mode requires here`);
  const challenge = asText(answer['challenge'] ?? '');
  const roles = rolesOn(socket, encrypts(challenge));
  const proofs: unknown[] = [answer['proof'], answer['proofs']].flat();
  const secret = [secrets].flat().find((one) => {
    const expected = proof(one, roles.acceptor, hello, challenge);
    return proofs.some((given) => sameProof(given, expected));
  });
  if (secret === undefined) {
    throw new WrongSecret(`node ${identity.to} does not know this cluster's secret`);
  }
  const own = proof(secret, roles.dialler, hello, challenge);
  if (socket instanceof TLSSocket || !encrypts(challenge)) {
    if (!(socket instanceof TLSSocket) && mustEncrypt?.() === true) throw new Error(cannotEncrypt(identity.to));
    socket.write(`${JSON.stringify({ proof: own, log: ownLog(), recorded: hello.recorded })}\n`);
    return { socket, hello, challenge, secret };
  }
  socket.write(`${JSON.stringify({ proof: own })}\n`);
  const secured = await connectWithKey(socket, tlsKey(secret, hello, challenge));
  secured.write(`${JSON.stringify({ log: ownLog(), recorded: hello.recorded })}\n`);
  return { socket: secured, hello, challenge, secret };
}

/**
 * Waits, after `greet`, for an objection: the peer's report that this node's decision log has lost entries. Rejects if
 * the connection closes without an objection, or if any other message arrives.
 */
export async function readObjection(
  socket: Socket,
  secret: string,
  { hello, challenge }: Greeting,
): Promise<LogRegression> {
  const line = await readLine(socket);
  const { refused, had, proof: given } = readRecord(line);
  if (!isCount(had) || !sameProof(given, proof(secret, OBJECTOR, hello, `${challenge} ${String(had)}`)))
    throw new Error(`unexpected handshake message from node ${hello.to}`);
  return { reason: `refused by node ${hello.to}: ${asText(refused)}`, had: had as LogIndex };
}

/**
 * Runs the listening node's side of the handshake.
 *
 * - `secretsFor` is the secret, or returns the secrets of which the peer must know one.
 * - `check` returns the reason to refuse the peer, if there is one.
 * - `logCheckFor` returns a function that validates the peer's decision log. A command describes no log.
 * - If `hasTls` is set and the peer offers TLS, the result is undefined. The caller must start TLS and call again.
 */
export async function receive(
  socket: Socket,
  secretsFor: string | ((hello: Hello) => readonly string[]),
  check: (hello: Hello) => string | undefined,
  logCheckFor: (hello: Hello) => (shown: PresentedLog | undefined) => LogRegression | undefined,
  hasTls = false,
): Promise<(Greeting & { readonly log: PresentedLog | undefined }) | undefined> {
  const parsed = readRecord(await readLine(socket));
  const hello = parsed as unknown as Hello;
  if (hasTls && hello.tls === true) {
    socket.write(START_TLS);
    return undefined;
  }
  const reason = parsed['protocol'] === PROTOCOL ? refusal(hello, check) : otherProtocol(parsed['protocol']);
  if (reason !== undefined) {
    socket.end(`${JSON.stringify({ refused: reason })}\n`);
    throw new Error(reason);
  }
  // The peer is about to report its log position, which is compared with the position known here. Capture the known
  // position now. Otherwise a heartbeat during the handshake could advance it beyond the reported position, and the
  // peer would appear to have lost entries.
  const checkLog = logCheckFor(hello);
  const challenge = randomValue();
  const roles = rolesOn(socket, encrypts(hello.nonce));
  const secrets = typeof secretsFor === 'string' ? [secretsFor] : secretsFor(hello).slice(0, MAX_PROOFS);
  const [first, ...proofs] = secrets.map((one) => proof(one, roles.acceptor, hello, challenge));
  socket.write(`${JSON.stringify({ challenge, proof: first, ...(proofs.length > 0 && { proofs }) })}\n`);
  const answer = readRecord(await readLine(socket));
  const secret = secrets.find((one) => sameProof(answer['proof'], proof(one, roles.dialler, hello, challenge)));
  if (secret === undefined) {
    socket.end();
    throw new Error(`node ${hello.node} at ${socket.remoteAddress} does not know this cluster's secret`);
  }
  const startsTls = !(socket instanceof TLSSocket) && encrypts(hello.nonce);
  const link = startsTls ? await acceptWithKey(socket, tlsKey(secret, hello, challenge)) : socket;
  const { log, recorded } = startsTls ? readRecord(await readLine(link)) : answer;
  if (log !== undefined && !isShownLog(log)) throw new Error(`node ${hello.node} did not identify its decision log`);
  const wentBack = checkLog(log);
  if (wentBack !== undefined) {
    const { reason: refused, had } = wentBack;
    // Sign this refusal, because it makes the peer stop using its decision log.
    const own = proof(secret, OBJECTOR, hello, `${challenge} ${had}`);
    // Wait until TLS has passed the line on, because the caller closes the underlying socket.
    await new Promise<void>((resolve) => link.end(`${JSON.stringify({ refused, had, proof: own })}\n`, resolve));
    throw new Error(refused);
  }
  return { socket: link, hello: { ...hello, recorded }, challenge, secret, log };
}

const otherProtocol = (protocol: unknown): string =>
  `peer protocol ${protocol === undefined ? 'not given' : JSON.stringify(protocol)}, expected ${PROTOCOL}`;

function refusal(hello: Hello, check: (hello: Hello) => string | undefined): string | undefined {
  const wrong = invalidField(hello);
  return wrong === undefined ? check(hello) : `invalid "${wrong}" in its handshake`;
}
