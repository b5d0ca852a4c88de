import type { EventEmitter } from 'node:events';
import type { Socket } from 'node:net';
import { createRequire } from 'node:module';

/** TCP keepalive settings. `count` is a number of probes, and the other values are milliseconds. */
export interface KeepaliveSettings {
  readonly idle: number;
  readonly interval: number;
  readonly count: number;
  /** How long sent data may stay unacknowledged (TCP_USER_TIMEOUT). Zero keeps the system's default. */
  readonly userTimeout: number;
}

interface NetKeepalive {
  setUserTimeout(socket: Socket, milliseconds: number): boolean;
}

let library: { readonly options?: NetKeepalive; readonly failure?: string } | undefined;

/**
 * Loads net-keepalive, which sets TCP_USER_TIMEOUT through a native addon. Returns undefined if the addon cannot be
 * loaded, and `missingOptions` then reports the reason.
 */
function load(): NetKeepalive | undefined {
  library ??= loadLibrary();
  return library.options;
}

function loadLibrary(): NonNullable<typeof library> {
  try {
    return { options: createRequire(import.meta.url)('net-keepalive') as NetKeepalive };
  } catch (error) {
    return { failure: (error as Error).message.split('\n')[0] };
  }
}

/** Returns the reason why TCP_USER_TIMEOUT cannot be set, or undefined if it can. */
export function missingOptions(): string | undefined {
  load();
  return library?.failure;
}

/**
 * Resolves when a full stream has drained, closed or failed. Errors are left to the stream's other listeners. A
 * `Promise.race` of `events.once` calls would reject on an error, and leak the listeners of the events that did not
 * occur.
 */
export function drained(stream: EventEmitter): Promise<void> {
  return new Promise((resolve) => {
    const finish = () => {
      stream.off('drain', finish).off('close', finish).off('error', finish);
      resolve();
    };
    stream.on('drain', finish).on('close', finish).on('error', finish);
  });
}

/** Sets keepalive and TCP_USER_TIMEOUT on a connected TCP socket. Does nothing on a Unix-domain socket. */
export function tuneSocket(socket: Socket, settings: KeepaliveSettings): void {
  if (socket.remoteFamily === undefined) return;
  const { idle, interval, count, userTimeout } = settings;
  socket.setKeepAlive({ enable: true, initialDelay: idle, interval, count });
  if (userTimeout > 0) load()?.setUserTimeout(socket, userTimeout);
}

/**
 * The milliseconds between checks for unsent data. If two consecutive checks find some, the other end is reading
 * slowly. TCP_USER_TIMEOUT is then disabled, so that it does not close the connection. Both checks must therefore run
 * well before that timeout expires.
 */
const CHECK_INTERVAL = 1000;
/** The minimum number of checks for unsent data within TCP_USER_TIMEOUT, however short that timeout is. */
const CHECKS_PER_TIMEOUT = 8;

interface Watched {
  readonly userTimeout: number;
  hadBacklog: boolean;
  isTimeoutDisabled: boolean;
}

const watched = new Map<Socket, Watched>();
let checkTimer: NodeJS.Timeout | undefined;

/**
 * Keeps TCP_USER_TIMEOUT from closing a connection whose other end merely reads slowly. Examples are a client that
 * fetches a large result gradually, and a server that waits for a lock during COPY. `socket` must have been passed to
 * `tuneSocket`, or be a TLS socket on top of such a socket.
 *
 * A slow reader acknowledges all data but advertises a zero window, and Linux applies the timeout in that state too
 * (tcp_probe_timer in tcp_timer.c). The timeout is therefore disabled while the socket has a backlog of unsent data. If
 * the other machine fails during that time, TCP's own limit detects it (tcp_retries2, about 15 minutes).
 */
export function tolerateSlowReader(socket: Socket, { userTimeout }: KeepaliveSettings): void {
  if (socket.remoteFamily === undefined || userTimeout === 0 || load() === undefined) return;
  watched.set(socket, { userTimeout, hadBacklog: false, isTimeoutDisabled: false });
  socket.once('close', () => watched.delete(socket));
  checkTimer ??= setInterval(checkBacklogs, Math.min(CHECK_INTERVAL, userTimeout / CHECKS_PER_TIMEOUT)).unref();
}

function checkBacklogs(): void {
  for (const [socket, one] of watched) {
    const hasBacklog = socket.writableLength > 0;
    const isSlow = hasBacklog && one.hadBacklog;
    one.hadBacklog = hasBacklog;
    if (isSlow === one.isTimeoutDisabled || socket.destroyed) continue;
    one.isTimeoutDisabled = isSlow;
    try {
      load()?.setUserTimeout(socket, isSlow ? 0 : one.userTimeout);
    } catch {
      watched.delete(socket); // The socket is closing, and has no file descriptor any more.
    }
  }
}
