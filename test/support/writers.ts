import type pg from 'pg';
import { errorCode } from '../../src/postgres/errors.ts';
import { cleanUpLater, timedOut } from './cleanup.ts';
import { pace } from './pace.ts';
import { waitFor } from './wait-for.ts';

/** One transaction. `count` is the number of transactions that were begun before it, by all clients. */
export type Write = (client: pg.Client, count: number) => Promise<unknown>;

export interface WriterOptions {
  /** The SQLSTATEs after which a client continues. Any other error fails the test. */
  readonly allowed?: readonly string[];
  /** Waits between two transactions of a client. The default is `pace`. */
  readonly pause?: () => Promise<void>;
}

export const NO_PAUSE: WriterOptions = { pause: () => Promise.resolve() };

/** Clients that repeat a transaction in the background. Each is closed when it stops. */
export class Writers {
  /** The number of acknowledged transactions of each client. */
  readonly counts: number[];
  readonly #failures: unknown[] = [];
  readonly #running: readonly Promise<unknown>[];
  #begun = 0;
  #isOver = false;

  constructor(clients: readonly (pg.Client | Promise<pg.Client>)[], write: Write, options: WriterOptions = {}) {
    const fail = (error: unknown): number => this.#failures.push(error);
    this.counts = clients.map(() => 0);
    this.#running = clients.map((connecting, at) =>
      Promise.resolve(connecting)
        .then((client) => this.#repeat(client.on('error', fail), at, write, options).finally(() => client.end()))
        .catch(fail),
    );
  }

  async #repeat(client: pg.Client, at: number, write: Write, { allowed = [], pause = pace }: WriterOptions) {
    while (!this.#isOver && !timedOut.signal.aborted) {
      try {
        await write(client, this.#begun++);
        this.counts[at]++;
      } catch (error) {
        if (!allowed.includes(errorCode(error))) throw error;
      }
      await pause();
    }
  }

  get acknowledged(): number {
    return this.counts.reduce((sum, count) => sum + count, 0);
  }

  /** Waits until that many more transactions are acknowledged. Rejects as soon as a client has failed. */
  async advance(transactions = 30): Promise<void> {
    const goal = this.acknowledged + transactions;
    await waitFor('writes go on', () => this.acknowledged >= goal || this.#failures.length > 0);
    if (this.#failures.length > 0) await this.stop();
  }

  /** Rejects with the first error that a client has seen. */
  async stop(): Promise<void> {
    this.#isOver = true;
    await Promise.all(this.#running);
    if (this.#failures.length > 0) throw this.#failures[0];
  }
}

/** Starts writers that stop with the current test at the latest. Their errors fail it, even if it does not ask. */
export function startWriters(clients: readonly pg.Client[], write: Write, options?: WriterOptions): Writers {
  const writers = new Writers(clients, write, options);
  cleanUpLater(() => writers.stop());
  return writers;
}
