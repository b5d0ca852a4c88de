import { cancelRequest } from '../../wire/startup-packet.ts';
import { connectToServer } from './connect.ts';
import type { ServerAddress } from './connect.ts';

/**
 * Sends a CancelRequest, and waits until the server closes the connection. By then the backend has been signalled, so
 * the request cannot cancel a statement that is sent later. Never rejects, because cancellation is best effort (see
 * "Canceling Requests in Progress" in PostgreSQL's manual).
 */
export async function cancelOnServer(server: ServerAddress, pid: number, key: Buffer): Promise<void> {
  try {
    const socket = await connectToServer(server);
    await new Promise<void>((resolve) => {
      socket.once('close', () => resolve());
      socket.once('error', () => undefined);
      socket.resume();
      socket.write(cancelRequest(pid, key));
    });
  } catch {
    // The server is down, so there is no statement left to cancel.
  }
}
