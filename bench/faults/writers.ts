import { setTimeout as sleep } from 'node:timers/promises';
import pg from 'pg';

const CLIENTS = 4;
const PAUSE_MS = 200;

/** The end of a write in seconds since the fault began, and its duration in milliseconds. */
export type Write = readonly [second: number, milliseconds: number];

/** Clients that each update their own row of `counters`, and move to the next port after an error. */
export class Writers {
  readonly commits: { readonly at: number; readonly duration: number }[] = [];
  /** The messages with which clients lost a connection on which they had written. */
  readonly errors: string[] = [];
  readonly #ports: readonly number[];
  readonly #running: Promise<unknown>;
  #isOver = false;

  static readonly SCHEMA = `CREATE TABLE counters (id int PRIMARY KEY, n int);
    INSERT INTO counters SELECT generate_series(0, ${2 * CLIENTS}), 0`;

  /** The second `set` of clients has other rows. */
  constructor(ports: readonly number[], set: 0 | 1 = 0) {
    this.#ports = ports;
    this.#running = Promise.all(Array.from({ length: CLIENTS }, (_, id) => this.#run(set * CLIENTS + id)));
  }

  async stop(): Promise<void> {
    this.#isOver = true;
    await this.#running;
  }

  async #run(id: number): Promise<void> {
    await sleep((id * PAUSE_MS) / CLIENTS);
    for (let turn = id; !this.#isOver; turn++) {
      await this.#writeTo(this.#ports[turn % this.#ports.length], id);
      await sleep(PAUSE_MS);
    }
  }

  async #writeTo(port: number, id: number): Promise<void> {
    const timeouts = { connectionTimeoutMillis: 1000, query_timeout: 12_000 };
    const client = new pg.Client({ host: '127.0.0.1', port, user: 'postgres', ...timeouts });
    // The next query reports the error of an idle connection.
    client.on('error', () => undefined);
    let hasWritten = false;
    try {
      await client.connect();
      while (!this.#isOver) {
        const begun = performance.now();
        await client.query(`UPDATE counters SET n = n + 1 WHERE id = ${id}`);
        this.commits.push({ at: performance.now(), duration: performance.now() - begun });
        hasWritten = true;
        await sleep(PAUSE_MS * (0.5 + Math.random()));
      }
    } catch (error) {
      // A failure before the first write is part of the search for the primary.
      if (hasWritten) this.errors.push((error as Error).message);
    } finally {
      client.connection.stream.destroy();
    }
  }
}
