import type { Socket } from 'node:net';

/** Milliseconds that a refused client has to read the error and disconnect. */
const LINGER = 2000;

/** Sends a client without a session its last message. A paused socket with unread input would never close. */
export function refuseClient(socket: Socket, message: Buffer): void {
  const timer = setTimeout(() => socket.destroy(), LINGER).unref();
  socket.once('close', () => clearTimeout(timer));
  socket.resume().end(message);
}
