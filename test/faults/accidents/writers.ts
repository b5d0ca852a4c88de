import { setTimeout as sleep } from 'node:timers/promises';
import pg from 'pg';
import type { Machine } from '../../support/machine.ts';
import { waitFor } from '../../support/wait-for.ts';

/** Milliseconds between two inserts of a client. */
const INTERVAL = 200;

/** Inserts into `t` through every machine, and continues after errors. */
export class Writers {
  /** The keys of the acknowledged rows, for each machine. */
  readonly acknowledged: number[][];
  readonly #running: readonly Promise<void>[];
  #lastError: unknown;
  #key = 0;
  #isOver = false;

  constructor(machines: readonly Machine[]) {
    this.acknowledged = machines.map(() => []);
    this.#running = machines.map(({ port }, at) => this.#insert(port, this.acknowledged[at]));
  }

  async #insert(port: number, keys: number[]): Promise<void> {
    const timeouts = { query_timeout: 10_000, connectionTimeoutMillis: 10_000 };
    const pool = new pg.Pool({ host: '127.0.0.1', port, user: 'postgres', max: 1, ...timeouts });
    const record = (error: unknown): unknown => (this.#lastError = error);
    pool.on('error', record);
    while (!this.#isOver) {
      const key = ++this.#key;
      await pool.query(`INSERT INTO t VALUES (${key})`).then(() => keys.push(key), record);
      await sleep(INTERVAL);
    }
    await pool.end();
  }

  /** Waits until every machine has acknowledged two more inserts. */
  async advance(): Promise<void> {
    const goals = this.acknowledged.map(({ length }) => length + 2);
    const areReached = (): boolean => this.acknowledged.every(({ length }, at) => length >= goals[at]);
    await waitFor('every node accepts writes', areReached, { describe: () => this.#lastError });
  }

  async stop(): Promise<void> {
    this.#isOver = true;
    await Promise.all(this.#running);
  }
}
