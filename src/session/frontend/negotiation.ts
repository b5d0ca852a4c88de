import type { Socket } from 'node:net';
import { errorResponse } from '../../wire/backend-messages.ts';
import { beginsProxyHeader } from '../../wire/proxy-header.ts';
import { readStartupPacket } from '../../wire/startup-packet.ts';
import type { StartupPacket } from '../../wire/startup-packet.ts';
import type { Balancers } from '../access/balancers.ts';
import { ClientSource, malformedHeader, UNEXPECTED_HEADER, type Refusal } from './client-source.ts';
import { ALPN, type ClientTls } from './client-tls.ts';
import { fatal } from './startup.ts';
import { refuseClient } from './refuse-client.ts';

/** A client that has sent its StartupMessage or CancelRequest. The socket is paused, and uses TLS if negotiated. */
export interface Startup {
  readonly socket: Socket;
  /** The client's IP address, or undefined for a Unix-domain socket. The socket may have a load balancer's. */
  readonly address: string | undefined;
  readonly packet: Extract<StartupPacket, { type: 'startup' | 'cancel' }>;
  /** The bytes that the client has sent after the packet. */
  readonly rest: Buffer;
}

interface Settings {
  readonly secure: ClientTls | undefined;
  readonly timeout: number;
  readonly balancers: Balancers;
  /** Called when a connection is refused because of its PROXY protocol header. */
  readonly onRefusal: (refusal: Refusal, source: ClientSource) => void;
}

/** The first byte of a TLS ClientHello, which opens a connection with PostgreSQL 17's sslnegotiation=direct. */
const TLS_HANDSHAKE = 0x16;

/**
 * Reads a new connection up to its StartupMessage or CancelRequest ("Start-up" and "SSL Session Encryption" in
 * PostgreSQL's manual). Reads a load balancer's PROXY protocol header, negotiates TLS, and declines GSSAPI encryption.
 * A client that exceeds the timeout is disconnected.
 */
export function receiveStartup(socket: Socket, settings: Settings, done: (startup: Startup) => void): void {
  // A TCP socket that has already been reset has no remote address, and must not count as a Unix-domain socket.
  if (socket.remoteAddress === undefined && socket.localAddress !== undefined) {
    socket.destroy();
    return;
  }
  const source = new ClientSource(socket.remoteAddress, settings.balancers);
  const timer = setTimeout(() => socket.destroy(), settings.timeout);
  socket.once('close', () => {
    clearTimeout(timer);
    // Do not report connections that sent nothing, such as those of port monitors.
    if (source.awaitsHeader && socket.bytesRead > 0)
      settings.onRefusal(malformedHeader('header is incomplete'), source);
  });
  new Negotiation(settings, source, (startup) => {
    clearTimeout(timer);
    done(startup);
  }).read(socket);
}

class Negotiation {
  readonly #settings: Settings;
  readonly #source: ClientSource;
  readonly #done: (startup: Startup) => void;
  #encrypted = false;

  constructor(settings: Settings, source: ClientSource, done: (startup: Startup) => void) {
    this.#settings = settings;
    this.#source = source;
    this.#done = done;
  }

  read(socket: Socket): void {
    let received: Buffer = Buffer.alloc(0);
    const onData = (chunk: Buffer): void => {
      received = received.length === 0 ? chunk : Buffer.concat([received, chunk]);
      const rest = this.#handleInput(socket, received, stop);
      if (rest !== undefined) received = rest;
    };
    const stop = (): void => {
      socket.off('data', onData);
      socket.pause();
    };
    socket.on('data', onData);
    socket.resume();
  }

  /** Like `#handlePacket`, but first reads the PROXY protocol header if one is due. */
  #handleInput(socket: Socket, received: Buffer, stop: () => void): Buffer | undefined {
    let rest: Buffer | undefined;
    try {
      rest = this.#source.takeHeader(received);
    } catch (error) {
      stop();
      this.#refuse(socket, malformedHeader((error as Error).message));
      return undefined;
    }
    return rest === undefined ? received : this.#handlePacket(socket, rest, stop);
  }

  #refuse(socket: Socket, refusal: Refusal): void {
    this.#settings.onRefusal(refusal, this.#source);
    refuseClient(socket, errorResponse(refusal.error));
  }

  /** Handles the next packet. Returns the unconsumed bytes, or undefined if reading from this socket has stopped. */
  #handlePacket(socket: Socket, received: Buffer, stop: () => void): Buffer | undefined {
    if (!this.#encrypted && received[0] === TLS_HANDSHAKE) {
      stop();
      this.#directTls(socket, received);
      return undefined;
    }
    let parsed: ReturnType<typeof readStartupPacket>;
    try {
      parsed = readStartupPacket(received);
    } catch {
      stop();
      if (beginsProxyHeader(received)) this.#refuse(socket, UNEXPECTED_HEADER);
      else socket.destroy();
      return undefined;
    }
    if (parsed === undefined) return received;
    const { packet, used } = parsed;
    const rest = received.subarray(used);
    switch (packet.type) {
      case 'gssenc':
        socket.write('N');
        return rest;
      case 'ssl':
        return this.#sslRequest(socket, rest, stop);
      case 'startup':
      case 'cancel':
        stop();
        // A missing address is refused only here. Health checks close the connection before this point, and libpq does
        // not show an error that arrives before the TLS handshake.
        if (this.#source.refusal !== undefined) this.#refuse(socket, this.#source.refusal);
        else this.#done({ socket, address: this.#source.address, packet, rest });
        return undefined;
    }
  }

  #sslRequest(socket: Socket, rest: Buffer, stop: () => void): Buffer | undefined {
    const { secure } = this.#settings;
    if (secure === undefined || this.#encrypted) {
      socket.write('N');
      return rest;
    }
    stop();
    // Bytes sent before the handshake may have been injected by a man in the middle (CVE-2021-23214).
    if (rest.length > 0) {
      refuseClient(socket, errorResponse(fatal('08P01', 'received unencrypted data after SSL request')));
      return undefined;
    }
    socket.write('S');
    this.#upgrade(socket, secure, false);
    return undefined;
  }

  #directTls(socket: Socket, received: Buffer): void {
    const { secure } = this.#settings;
    if (secure === undefined) {
      socket.destroy();
      return;
    }
    socket.unshift(received);
    this.#upgrade(socket, secure, true);
  }

  #upgrade(socket: Socket, secure: ClientTls, direct: boolean): void {
    this.#encrypted = true;
    secure.accept(socket, (secured) => {
      // Without ALPN, a direct TLS connection may be a redirected client of another protocol (the ALPACA attack).
      if (direct && secured.alpnProtocol !== ALPN) secured.destroy();
      else this.read(secured);
    });
  }
}
