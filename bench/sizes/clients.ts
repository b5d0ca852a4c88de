import { setTimeout as sleep } from 'node:timers/promises';
import pg from 'pg';
import type { Interrupts } from '../interrupts.ts';
import type { Target } from '../targets.ts';

/** The connections of one workload. A failed statement ends the benchmark, because no two clients share a row. */
export class Clients {
  readonly #target: Target;
  readonly #interrupts: Interrupts;
  readonly #open: pg.Client[] = [];

  constructor(target: Target, interrupts: Interrupts) {
    this.#target = target;
    this.#interrupts = interrupts;
  }

  /** Consecutive values of `turn` choose the nodes round-robin. */
  async connect(turn: number, database = 'postgres'): Promise<pg.Client> {
    const { ports } = this.#target;
    const client = new pg.Client({ host: '127.0.0.1', port: ports[turn % ports.length], user: 'postgres', database });
    await client.on('error', ({ message }) => console.error(message)).connect();
    this.#open.push(client);
    return client;
  }

  connectMany(count: number): Promise<pg.Client[]> {
    return Promise.all(Array.from({ length: count }, (_, turn) => this.connect(turn)));
  }

  /** Runs a transaction block, and returns its milliseconds. `key` is the value of `$1`. */
  async block(client: pg.Client, statements: readonly string[], key?: number): Promise<number> {
    this.#interrupts.check();
    return await timed(async () => {
      for (const sql of ['BEGIN', ...statements, 'COMMIT']) await client.query(sql, sql.includes('$1') ? [key] : []);
    });
  }

  async end(): Promise<void> {
    await Promise.all(this.#open.map((client) => client.end()));
  }
}

/** Returns the milliseconds that `work` takes. */
export async function timed(work: () => Promise<unknown>): Promise<number> {
  const began = performance.now();
  await work();
  return performance.now() - began;
}

/** Runs `work` so many times in turn, and returns its results. */
export async function repeated<T>(count: number, work: (turn: number) => Promise<T>): Promise<T[]> {
  const results: T[] = [];
  while (results.length < count) results.push(await work(results.length));
  return results;
}

/** Repeats each of `others` until `work` has ended. Returns the result of `work`, and the results of each other. */
export async function beside<T, Other>(
  work: () => Promise<T>,
  others: readonly (() => Promise<Other>)[],
  pauseMs = 0,
): Promise<[T, Other[][]]> {
  let hasEnded = false;
  const repeat = async (other: () => Promise<Other>): Promise<Other[]> => {
    const results: Other[] = [];
    while (!hasEnded) {
      results.push(await other());
      if (pauseMs > 0) await sleep(pauseMs);
    }
    return results;
  };
  return await Promise.all([work().finally(() => (hasEnded = true)), Promise.all(others.map(repeat))]);
}

/** Repeats all `transactions` concurrently, and returns their total rate per second. */
export async function rate(seconds: number, transactions: readonly (() => Promise<unknown>)[]): Promise<number> {
  const began = performance.now();
  const [, results] = await beside(() => sleep(1000 * seconds), transactions);
  return (1000 * results.flat().length) / (performance.now() - began);
}
