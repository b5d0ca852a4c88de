import { createHmac, randomBytes, timingSafeEqual } from 'node:crypto';
import type { Socket } from 'node:net';
import type { TLSSocket } from 'node:tls';
import type { LogIndex } from '../../runtime/ids.ts';
import type { ShownLog, WentBack } from '../identity/peer-logs.ts';

/**
 * Mutual proof of the cluster's secret at the start of a peer connection, by challenge and response; the secret itself
 * does not travel. Three lines of JSON: the dialler's hello, the acceptor's challenge with its own proof, the dialler's
 * proof with what it shows of its decision log. An acceptor that remembers more of that log says so in a fourth line
 * and hangs up; else it says nothing more.
 *
 * A dialler that has TLS says so in its hello. An acceptor that has it as well answers with `START_TLS`, and all begins
 * anew within TLS; any other goes on in clear, as earlier versions do.
 */
export interface Hello {
  readonly protocol: number;
  readonly cluster: string;
  readonly node: number;
  /** The node that the dialler means to reach: a wrong address is noticed at once. */
  readonly to: number;
  readonly kind: LinkKind;
  readonly nonce: string;
  /** Random, made by the process that dials. Earlier versions have none. */
  readonly run?: string;
  /** The dialler can go on in TLS. */
  readonly tls?: boolean;
}

/** The acceptor's answer to a hello with `tls` that it agrees to. */
const START_TLS = `${JSON.stringify({ tls: true })}\n`;

/** `control` carries messages in order; `bulk` carries the chunks of large transactions. */
export type LinkKind = 'control' | 'bulk';

/** Milliseconds that this handshake, or that of TLS, may take. */
export const HANDSHAKE_TIMEOUT = 2000;

const PROTOCOL = 1;
const MAX_LINE = 4096;
/** The role in the proof of an acceptor's fourth line. */
const OBJECTOR = 'objector';

function proof(secret: string, role: string, hello: Hello, challenge: string): string {
  const text = [role, hello.protocol, hello.cluster, hello.node, hello.to, hello.kind, hello.nonce, challenge].join(
    '\n',
  );
  return createHmac('sha256', secret).update(text).digest('hex');
}

function sameProof(a: unknown, b: string): boolean {
  const [given, right] = [Buffer.from(typeof a === 'string' ? a : ''), Buffer.from(b)];
  return given.length === right.length && timingSafeEqual(given, right);
}

/** What a line of the handshake says; whoever speaks another protocol says something else. */
function readRecord(line: string): Readonly<Partial<Record<string, unknown>>> {
  let said: unknown;
  try {
    said = JSON.parse(line);
  } catch {
    said = undefined;
  }
  if (typeof said === 'object' && said !== null && !Array.isArray(said)) return said as Record<string, unknown>;
  throw new Error(`invalid handshake, expected a JSON record: ${JSON.stringify(line.slice(0, 40))}`);
}

const asText = (value: unknown): string => (typeof value === 'string' ? value : JSON.stringify(value));

const isCount = (value: unknown): boolean => Number.isSafeInteger(value) && (value as number) >= 0;

/** Of the protocol that this version speaks: the field that is missing or not what it must be. */
function wrongIn({ cluster, node, to, kind, nonce, run }: Partial<Record<keyof Hello, unknown>>): string | undefined {
  if (typeof cluster !== 'string') return 'cluster';
  if (!isCount(node)) return 'node';
  if (!isCount(to)) return 'to';
  if (kind !== 'control' && kind !== 'bulk') return 'kind';
  if (typeof nonce !== 'string') return 'nonce';
  return run === undefined || typeof run === 'string' ? undefined : 'run';
}

function isShownLog(log: unknown): log is ShownLog {
  const { name, last } = (log ?? {}) as Partial<Record<keyof ShownLog, unknown>>;
  return typeof name === 'string' && isCount(last);
}

/** Reads one line and leaves the rest of the stream unread. Rejects on a long line, the end, or an error. */
function readLine(socket: Socket): Promise<string> {
  return new Promise((resolve, reject) => {
    let held = Buffer.alloc(0);
    const finish = (act: () => void) => {
      socket.off('readable', onReadable).off('close', onClose).off('error', reject);
      act();
    };
    const onClose = () => finish(() => reject(new Error('connection closed during the handshake')));
    const onReadable = () => {
      let chunk: Buffer | null;
      while ((chunk = socket.read() as Buffer | null) !== null) {
        held = Buffer.concat([held, chunk]);
        const end = held.indexOf(10);
        if (end >= 0) {
          if (end + 1 < held.length) socket.unshift(held.subarray(end + 1));
          finish(() => resolve(held.toString('utf8', 0, end)));
          return;
        }
        if (held.length > MAX_LINE) {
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
  /** Where to go on: another one than before once TLS has begun. */
  readonly socket: Socket;
  /** What the dialler needs to know the acceptor's fourth line by. */
  readonly hello: Hello;
  readonly challenge: string;
}

/** The dialler's TLS: it is offered, and begun when the acceptor agrees. */
export interface DiallerTls {
  readonly isRequired: boolean;
  begin(socket: Socket): Promise<TLSSocket>;
}

/**
 * The dialler's side. `ownLog` is asked when the acceptor's challenge is there. Rejects with the acceptor's reason if
 * it refuses.
 */
export async function greet(
  socket: Socket,
  secret: string,
  identity: Omit<Hello, 'nonce' | 'protocol'>,
  ownLog: () => ShownLog,
  tls?: DiallerTls,
): Promise<Greeting> {
  const nonce = randomBytes(16).toString('hex');
  const hello: Hello = { ...identity, protocol: PROTOCOL, nonce, ...(tls && { tls: true }) };
  socket.write(`${JSON.stringify(hello)}\n`);
  const answer = readRecord(await readLine(socket));
  const { refused } = answer;
  if (refused !== undefined) throw new Error(`refused by node ${identity.to}: ${asText(refused)}`);
  if (tls !== undefined && answer['tls'] === true) return greet(await tls.begin(socket), secret, identity, ownLog);
  if (tls?.isRequired === true)
    throw new Error(`node ${identity.to} does not use TLS for its peers, which peer_tls.mode requires here`);
  const challenge = asText(answer['challenge'] ?? '');
  if (!sameProof(answer['proof'], proof(secret, 'acceptor', hello, challenge))) {
    throw new Error(`node ${identity.to} does not know this cluster's secret`);
  }
  socket.write(`${JSON.stringify({ proof: proof(secret, 'dialler', hello, challenge), log: ownLog() })}\n`);
  return { socket, hello, challenge };
}

/**
 * Reads on after `greet`: the acceptor's word that the log went back. Rejects when the connection ends without one, or
 * anything else comes.
 */
export async function objection(socket: Socket, secret: string, { hello, challenge }: Greeting): Promise<WentBack> {
  const line = await readLine(socket);
  const { refused, had, proof: given } = readRecord(line);
  if (!isCount(had) || !sameProof(given, proof(secret, OBJECTOR, hello, `${challenge} ${String(had)}`)))
    throw new Error(`unexpected handshake message from node ${hello.to}`);
  return { reason: `refused by node ${hello.to}: ${asText(refused)}`, had: had as LogIndex };
}

/**
 * The acceptor's side. `check` gives the reason to refuse a caller, if there is one; `remember`, asked before the
 * challenge goes out, what the log that is shown after it must have. Earlier versions show none. `hasTls`: a caller
 * that can go on in TLS is told to, and the result is undefined.
 */
export async function receive(
  socket: Socket,
  secret: string,
  check: (hello: Hello) => string | undefined,
  remember: (hello: Hello) => (shown: ShownLog | undefined) => WentBack | undefined,
  hasTls = false,
): Promise<{ readonly hello: Hello; readonly log: ShownLog | undefined } | undefined> {
  const said = readRecord(await readLine(socket));
  const hello = said as unknown as Hello;
  if (hasTls && hello.tls === true) {
    socket.write(START_TLS);
    return undefined;
  }
  const reason = said['protocol'] === PROTOCOL ? refusal(hello, check) : otherProtocol(said['protocol']);
  if (reason !== undefined) {
    socket.end(`${JSON.stringify({ refused: reason })}\n`);
    throw new Error(reason);
  }
  // What is heard of the log while this connection is being made may be more than it had when it was shown.
  const judge = remember(hello);
  const challenge = randomBytes(16).toString('hex');
  socket.write(`${JSON.stringify({ challenge, proof: proof(secret, 'acceptor', hello, challenge) })}\n`);
  const { proof: given, log } = readRecord(await readLine(socket));
  if (!sameProof(given, proof(secret, 'dialler', hello, challenge))) {
    socket.end();
    throw new Error(`node ${hello.node} at ${socket.remoteAddress} does not know this cluster's secret`);
  }
  if (log !== undefined && !isShownLog(log)) throw new Error(`node ${hello.node} did not identify its decision log`);
  const wentBack = judge(log);
  if (wentBack !== undefined) {
    const { reason: refused, had } = wentBack;
    // The dialler acts upon it, so it must know whose word it is.
    const own = proof(secret, OBJECTOR, hello, `${challenge} ${had}`);
    socket.end(`${JSON.stringify({ refused, had, proof: own })}\n`);
    throw new Error(refused);
  }
  return { hello, log };
}

const otherProtocol = (protocol: unknown): string =>
  `peer protocol ${protocol === undefined ? 'not given' : JSON.stringify(protocol)}, expected ${PROTOCOL}`;

function refusal(hello: Hello, check: (hello: Hello) => string | undefined): string | undefined {
  const wrong = wrongIn(hello);
  return wrong === undefined ? check(hello) : `invalid "${wrong}" in its handshake`;
}
