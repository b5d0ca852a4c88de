import { createHash } from 'node:crypto';
import type { Socket } from 'node:net';
import type { ClientAddress } from '../../ports/other-sessions.ts';
import type { PgError } from '../../runtime/errors.ts';
import { beginsProxyHeader, readProxyHeader, type HeaderRefusal } from '../../wire/proxy-header.ts';
import { addressBehind, isBalancer, type Balancers } from '../access/balancers.ts';
import { fatal } from './startup.ts';

export interface Refusal {
  readonly reason: HeaderRefusal;
  readonly error: PgError;
}

const MISSING_HEADER: Refusal = {
  reason: 'missing_header',
  error: fatal('08P01', 'connection from a load balancer has no PROXY protocol header', {
    detail: 'The address of this connection is listed in listen.proxy_protocol_from.',
  }),
};

const NO_ADDRESS: Refusal = {
  reason: 'no_address',
  error: fatal('28000', 'PROXY protocol header has no usable client address', {
    detail: 'Clients must reach the load balancer over TCP, from an address that is not link-local.',
  }),
};

export const UNEXPECTED_HEADER: Refusal = {
  reason: 'unexpected_header',
  error: fatal('08P01', 'unexpected PROXY protocol header', {
    detail:
      'Only the addresses in listen.proxy_protocol_from can send a header, and only at the start of a connection.',
  }),
};

export const malformedHeader = (problem: string): Refusal => ({
  reason: 'malformed_header',
  error: fatal('08P01', `invalid PROXY protocol header: ${problem}`),
});

/** Returns what pg_stat_activity shows for a client. `address` is that of its `ClientSource`. */
export function shownAddress(address: string | undefined, { remoteAddress, remotePort }: Socket): ClientAddress {
  if (address === undefined) return { address: null, port: -1 };
  // A socket that accepts both families reports an IPv4 address as a mapped one. Type inet has no zones.
  const plain = address.replace(/^::ffff:(?=\d+\.)|%.*$/g, '');
  return { address: plain, port: address === remoteAddress ? (remotePort ?? null) : null };
}

/** Returns the value for multimaster.client_address(), which no direct connection can forge. */
export function signedAddress({ address, port }: ClientAddress, key: string): string {
  const text = address === null ? ',' : `${address},${port ?? ''}`;
  return `${text},${createHash('sha256').update(`${key}${text}${key}`).digest('hex')}`;
}

/**
 * Determines the address of a new connection's client: from the PROXY protocol header if the connection comes from a
 * load balancer, and otherwise from the socket.
 *
 * A load balancer's connection without a client address gets no session. It must not fall back to the load balancer's
 * own address, because HAProxy sends LOCAL and UNKNOWN not only for health checks, but also for clients of its
 * Unix-domain sockets.
 */
export class ClientSource {
  /** The load balancer's address, if the connection comes from one. */
  readonly balancer: string | undefined;
  #address: string | undefined;
  #refusal: Refusal | undefined;
  #awaitsHeader: boolean;

  /** `peer` is the socket's remote address, or undefined for a Unix-domain socket. */
  constructor(peer: string | undefined, balancers: Balancers) {
    this.#address = peer;
    this.#awaitsHeader = peer !== undefined && isBalancer(balancers, peer);
    this.balancer = this.#awaitsHeader ? peer : undefined;
    this.#refusal = this.#awaitsHeader ? MISSING_HEADER : undefined;
  }

  /** The client's IP address, or undefined for a Unix-domain socket. With a `refusal`, it is the load balancer's. */
  get address(): string | undefined {
    return this.#address;
  }

  /** The reason why the connection's StartupMessage or CancelRequest must be refused, if any. */
  get refusal(): Refusal | undefined {
    return this.#refusal;
  }

  get awaitsHeader(): boolean {
    return this.#awaitsHeader;
  }

  /**
   * Reads the header if one is due, and returns the remaining bytes. Returns undefined if the header is incomplete, and
   * throws ProtocolViolation if it is invalid.
   */
  takeHeader(received: Buffer): Buffer | undefined {
    if (this.balancer === undefined || !this.#awaitsHeader) return received;
    this.#awaitsHeader = false;
    if (!beginsProxyHeader(received.subarray(0, 1))) return received;
    const header = readProxyHeader(received);
    if (header === undefined) {
      this.#awaitsHeader = true;
      return undefined;
    }
    const address = addressBehind(this.balancer, header.source);
    this.#address = address ?? this.balancer;
    this.#refusal = address === undefined ? NO_ADDRESS : undefined;
    return received.subarray(header.used);
  }
}
