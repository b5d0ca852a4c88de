import { once } from 'node:events';
import { lstatSync, rmSync } from 'node:fs';
import { connect, createServer } from 'node:net';
import type { ListenOptions, Server, Socket } from 'node:net';
import { setImmediate } from 'node:timers/promises';
import { socketPath } from '../backend/connect.ts';

export interface ClientAddress {
  readonly host: string;
  readonly port: number;
  /** The directory for an additional Unix-domain socket. */
  readonly socketDirectory?: string | undefined;
}

/**
 * The longest socket path, in bytes: the smallest `sun_path` of any system, minus the terminating zero. Node.js would
 * silently truncate a longer path.
 */
const LONGEST_PATH = 103;

/**
 * Before the port closes, it accepts all queued connections. The queue counts as empty once an event-loop iteration
 * accepts none and takes less than this many milliseconds. During a longer iteration, a client may have connected.
 */
const SHORT_ITERATION = 0.2;
/** Milliseconds after which the port closes even though clients keep connecting. */
const CLOSE_LIMIT = 500;

/** The sockets on which the proxy listens for clients. `accept` receives each new connection as a paused socket. */
export class ClientPort {
  readonly #accept: (socket: Socket) => void;
  readonly #servers: Server[] = [];
  #accepted = 0;

  constructor(accept: (socket: Socket) => void) {
    this.#accept = accept;
  }

  /** Starts to listen, and resolves to the TCP port number. */
  async open({ host, port, socketDirectory }: ClientAddress): Promise<number> {
    const address = (await this.#listen({ host, port })).address();
    const opened = typeof address === 'object' && address !== null ? address.port : 0;
    if (socketDirectory !== undefined) await this.#openSocket(socketPath(socketDirectory, opened));
    return opened;
  }

  /**
   * Opens the Unix-domain socket. Like PostgreSQL's, it is accessible to all users: the directory's permissions and
   * pg_hba.conf decide who may connect.
   */
  async #openSocket(path: string): Promise<void> {
    try {
      if (Buffer.byteLength(path) > LONGEST_PATH) throw new Error(`it is longer than ${LONGEST_PATH} bytes`);
      if (await isStaleSocket(path)) rmSync(path);
      await this.#listen({ path, readableAll: true, writableAll: true });
    } catch (error) {
      await this.close();
      throw new Error(`listen.socket_directory: cannot listen at ${path}: ${(error as Error).message}`, {
        cause: error,
      });
    }
  }

  async #listen(options: ListenOptions): Promise<Server> {
    const server = createServer({ noDelay: true, pauseOnConnect: true }, (socket) => {
      this.#accepted++;
      this.#accept(socket);
    });
    this.#servers.push(server);
    await once(server.listen(options), 'listening');
    return server;
  }

  /**
   * Stops listening. Accepted connections stay open, but the kernel resets those still in the accept queue, and libpq
   * does not try its next host after a reset. So the port closes just after the event loop has found that queue empty.
   */
  async close(): Promise<void> {
    const limit = performance.now() + CLOSE_LIMIT;
    await setImmediate();
    for (let isEmpty = false; !isEmpty && performance.now() < limit;) {
      const [accepted, began] = [this.#accepted, performance.now()];
      await setImmediate();
      isEmpty = this.#accepted === accepted && performance.now() - began < SHORT_ITERATION;
    }
    for (const server of this.#servers.splice(0)) server.close();
  }
}

/** Whether the path is a socket on which no process listens, such as a killed process leaves behind. */
async function isStaleSocket(path: string): Promise<boolean> {
  if (lstatSync(path, { throwIfNoEntry: false })?.isSocket() !== true) return false;
  const socket = connect(path);
  try {
    await once(socket, 'connect');
    return false;
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === 'ECONNREFUSED';
  } finally {
    socket.destroy();
  }
}
