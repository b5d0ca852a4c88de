import { createServer } from 'node:net';
import type { ListenOptions, Server, Socket } from 'node:net';

/** Where clients connect. Nothing is read of a socket before whoever accepts it asks for that. */
export class ClientPort {
  readonly #server: Server;

  constructor(accept: (socket: Socket) => void) {
    this.#server = createServer({ noDelay: true, pauseOnConnect: true }, accept);
  }

  /** Resolves to the port. */
  async open(listen: ListenOptions): Promise<number> {
    await new Promise<void>((resolve, reject) => {
      this.#server.once('error', reject);
      this.#server.listen(listen, () => {
        this.#server.off('error', reject);
        resolve();
      });
    });
    const address = this.#server.address();
    return typeof address === 'object' && address !== null ? address.port : 0;
  }

  /** Connections that were accepted go on. */
  close(): void {
    this.#server.close();
  }
}
