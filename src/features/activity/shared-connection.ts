import pLimit from 'p-limit';
import type { ControlClient } from '../../postgres/control-client.ts';
import { PgError } from '../../runtime/errors.ts';

/** Milliseconds for which an unused connection stays open. DROP DATABASE waits longer than that. */
const IDLE_TIME = 1000;
const MAX_QUEUED = 1000;

/** Runs short tasks in turn, so that any number of clients use at most one connection to the server. */
export class SharedConnection {
  readonly #connect: (database: string) => Promise<ControlClient>;
  #open: { readonly database: string; readonly client: ControlClient } | undefined;
  readonly #queue = pLimit(1);
  #idle: NodeJS.Timeout | undefined;

  constructor(connect: (database: string) => Promise<ControlClient>) {
    this.#connect = connect;
  }

  /** A task that fails may leave a transaction open, because its connection is then closed. */
  async run<Result>(database: string, task: (client: ControlClient) => Promise<Result>): Promise<Result> {
    if (this.#queue.activeCount + this.#queue.pendingCount >= MAX_QUEUED)
      throw new PgError('53000', 'too many requests about sessions are waiting');
    clearTimeout(this.#idle);
    return await this.#queue(async () => {
      try {
        return await task(await this.#clientFor(database));
      } catch (error) {
        this.#close();
        throw error;
      } finally {
        if (this.#queue.pendingCount === 0) this.#idle = setTimeout(() => this.#close(), IDLE_TIME).unref();
      }
    });
  }

  async #clientFor(database: string): Promise<ControlClient> {
    if (this.#open?.database === database) return this.#open.client;
    this.#close();
    const client = await this.#connect(database);
    client.once('end', () => {
      if (this.#open?.client === client) this.#open = undefined;
    });
    this.#open = { database, client };
    return client;
  }

  #close(): void {
    void this.#open?.client.end();
    this.#open = undefined;
  }
}
