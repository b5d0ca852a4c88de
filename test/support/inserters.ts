import type { Machine } from './machine.ts';
import { pace } from './pace.ts';
import { waitFor } from './wait-for.ts';

/** Runs one client on each machine, which inserts into `t (id serial)`. Only 40001 is retried. */
export class Inserters {
  /** The ids whose commit was acknowledged. */
  readonly ids: number[] = [];
  readonly #failures: unknown[] = [];
  readonly #running: readonly Promise<unknown>[];
  readonly #pause: () => Promise<void>;
  #isOver = false;

  constructor(machines: readonly Machine[], pause: () => Promise<void> = pace) {
    this.#pause = pause;
    this.#running = machines.map((one) => this.#insert(one).catch((error: unknown) => this.#failures.push(error)));
  }

  async #insert(machine: Machine): Promise<void> {
    const client = await machine.connect();
    client.on('error', (error) => this.#failures.push(error));
    while (!this.#isOver) {
      try {
        this.ids.push((await client.query<{ id: number }>('INSERT INTO t DEFAULT VALUES RETURNING id')).rows[0].id);
      } catch (error) {
        if ((error as { code?: string }).code !== '40001') throw error;
      }
      await this.#pause();
    }
    await client.end();
  }

  /** Waits until `rows` more inserts are acknowledged. */
  async advance(rows = 30): Promise<void> {
    const goal = this.ids.length + rows;
    await waitFor('writes go on', () => this.ids.length >= goal || this.#failures.length > 0);
    if (this.#failures.length > 0) await this.stop();
  }

  /** Rejects with the first error that a client has seen. */
  async stop(): Promise<void> {
    this.#isOver = true;
    await Promise.all(this.#running);
    if (this.#failures.length > 0) throw this.#failures[0];
  }
}
