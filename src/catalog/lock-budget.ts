import type { ClientBase } from 'pg';

/** The number of objects that one statement processes. */
const BATCH = 50;

/** Returns a row if the session uses more than a quarter of the server's lock table. */
const IS_EXCEEDED = `
SELECT FROM pg_locks WHERE pid = pg_backend_pid()
HAVING 4 * count(*) > current_setting('max_locks_per_transaction')::int8
  * (current_setting('max_connections')::int + current_setting('max_prepared_transactions')::int)`;

/**
 * Processes any number of objects without overflowing the server's lock table. The work stays in the caller's
 * transaction as long as the locks fit, and otherwise continues in a new transaction. It must therefore be idempotent.
 */
export class LockBudget {
  readonly #client: ClientBase;
  readonly #chain: () => Promise<unknown>;

  /** `chain` commits the current transaction and begins the next. */
  constructor(client: ClientBase, chain: () => Promise<unknown>) {
    this.#client = client;
    this.#chain = chain;
  }

  /** Evaluates the select list `calls` for each value that `query` returns. `calls` gets the value as text `item`. */
  async forEach(query: string, calls: string): Promise<void> {
    const client = this.#client;
    const { rows } = await client.query<{ item: string }>(`SELECT q.item::text FROM (${query}) q (item)`);
    for (let at = 0; at < rows.length; at += BATCH) {
      if (at > 0 && (await client.query(IS_EXCEEDED)).rowCount === 1) await this.#chain();
      const items = rows.slice(at, at + BATCH).map(({ item }) => item);
      await client.query(`SELECT ${calls} FROM unnest($1::text[]) item`, [items]);
    }
  }
}
