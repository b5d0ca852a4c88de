import pg from 'pg';
import { Rng } from '../../sim/rng.ts';
import { waitFor } from '../../support/wait-for.ts';
import { openClient } from '../../support/clients.ts';

/**
 * Returns the statements of one transaction. Several statements run in a block. `unique` is different in every call.
 */
export type WriterTransaction = (rng: Rng, unique: number) => readonly (string | pg.QueryConfig)[];

export interface WriterOptions {
  readonly uri: string;
  readonly node: number;
  /** The random seed. Each writer needs a different one, because its `unique` numbers derive from it. */
  readonly seed: number;
  readonly transactions: readonly WriterTransaction[];
}

/** A client that writes continuously until it is stopped. It does not retry failed transactions. */
export class LoadWriter {
  readonly node: number;
  readonly #transactions: readonly WriterTransaction[];
  readonly #client: pg.Client;
  readonly #rng: Rng;
  #unique: number;
  #stopped = false;
  #done: Promise<void> = Promise.resolve();
  /** The error that ended the writer, if it did not come from PostgreSQL. */
  #broken: unknown;
  committed = 0;
  /** The distinct errors since the last takeFailures(), each as "SQLSTATE message". */
  #failures = new Set<string>();

  private constructor(client: pg.Client, { node, seed, transactions }: WriterOptions) {
    this.#client = client;
    this.node = node;
    this.#transactions = transactions;
    this.#rng = new Rng(seed);
    this.#unique = seed * 1_000_000;
  }

  static async start(options: WriterOptions): Promise<LoadWriter> {
    const client = await openClient(options.uri);
    const writer = new LoadWriter(client, options);
    writer.#done = writer.#run();
    return writer;
  }

  async #run(): Promise<void> {
    try {
      while (!this.#stopped) await this.#transact(this.#rng.pick(this.#transactions)(this.#rng, ++this.#unique));
    } catch (error) {
      this.#broken = error;
    }
  }

  async #transact(statements: readonly (string | pg.QueryConfig)[]): Promise<void> {
    const block = statements.length > 1;
    try {
      for (const statement of block ? ['BEGIN', ...statements, 'COMMIT'] : statements)
        await this.#client.query(statement);
      this.committed += 1;
    } catch (error) {
      if (!(error instanceof pg.DatabaseError)) throw error;
      this.#failures.add(`${error.code} ${error.message}`);
      if (block) await this.#client.query('ROLLBACK');
    }
  }

  takeFailures(): string[] {
    const failures = [...this.#failures];
    this.#failures.clear();
    return failures;
  }

  /** Waits until the writer has committed a transaction that began after this call. */
  async goesOn(): Promise<void> {
    // Wait for two commits, because the transaction in progress may have begun before this call.
    const enough = this.committed + 2;
    await waitFor(
      `a writer of node ${this.node} goes on`,
      () => this.#broken !== undefined || this.committed >= enough,
      {
        timeoutMs: 60_000,
        describe: () => [...this.#failures],
      },
    );
    this.#throwBroken();
  }

  /** Stops the writer after its current transaction. */
  async stop(): Promise<void> {
    this.#stopped = true;
    await this.#done;
    await this.#client.end();
    this.#throwBroken();
  }

  #throwBroken(): void {
    if (this.#broken !== undefined) throw this.#broken as Error;
  }
}
