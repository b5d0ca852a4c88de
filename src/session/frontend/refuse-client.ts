import type { Socket } from 'node:net';

/** Milliseconds that a refused client has to read the error and disconnect. */
const LINGER = 2000;

/**
 * Sends a last message to a client that has no session, and closes the connection. The socket is resumed, because a
 * paused socket with unread input would never close.
 */
export function refuseClient(socket: Socket, message: Buffer): void {
  const timer = setTimeout(() => socket.destroy(), LINGER).unref();
  socket.once('close', () => clearTimeout(timer));
  socket.resume().end(message);
}
