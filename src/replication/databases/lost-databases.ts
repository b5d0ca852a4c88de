import type { DatabaseReplica } from '../database-replica.ts';
import type { KnownDatabase } from './known-databases.ts';

/** A database that was idle when its connections were lost. */
export interface LostDatabase {
  readonly known: KnownDatabase;
  /**
   * The database's `DatabaseReplica`, whose connections are closed. Its cached state stays valid, because nothing
   * commits in the database until it is reconnected.
   */
  readonly replica: DatabaseReplica;
}

export interface LostDatabasesOptions {
  /** Whether the proxy is connected to the server. Reconnecting individual databases stops while this is false. */
  readonly isUp: () => boolean;
  /** Reconnects a database. Never rejects: a failure is handled by reconnecting to the whole server. */
  readonly connect: (database: KnownDatabase) => Promise<void>;
}

/**
 * Reconnects, in the background, the databases that were idle when their connections were lost. The node keeps working
 * meanwhile. Each reconnection takes a fraction of a second, so if the node waited for dozens of them, the other nodes
 * would time out waiting for its votes.
 *
 * A database that is needed is reconnected immediately. The rest follow one at a time, the most recently used first.
 */
export class LostDatabases {
  readonly #options: LostDatabasesOptions;
  readonly #lost = new Map<string, LostDatabase>();
  readonly #attempts = new Map<string, Promise<void>>();
  /** When each database, connected or not, was last needed, in monotonic milliseconds. */
  readonly #neededAt = new Map<string, number>();
  #isWorking = false;

  constructor(options: LostDatabasesOptions) {
    this.#options = options;
  }

  get all(): ReadonlyMap<string, LostDatabase> {
    return this.#lost;
  }

  /** Begins to reconnect these databases. Must be called while `isUp` is true. */
  add(databases: readonly LostDatabase[]): void {
    for (const database of databases) this.#lost.set(database.known.key, database);
    if (!this.#isWorking) void this.#work();
  }

  delete(key: string): void {
    this.#lost.delete(key);
  }

  clear(): void {
    this.#lost.clear();
  }

  /**
   * Reconnects a database immediately. Resolves when it is connected, or when the whole server is down. Returns
   * undefined if the database is not waiting to be reconnected.
   */
  need(key: string): Promise<void> | undefined {
    this.#neededAt.set(key, performance.now());
    return this.#lost.has(key) ? this.#reconnect(key) : undefined;
  }

  /** Reconnects all lost databases, `atOnce` at a time. Stops early if the whole server goes down. */
  async needAll(atOnce: number): Promise<void> {
    while (this.#lost.size > 0 && this.#options.isUp())
      await Promise.all([...this.#lost.keys()].slice(0, atOnce).map((key) => this.#reconnect(key)));
  }

  /**
   * Waits until any current attempt to reconnect this database has ended. Await this before opening the database
   * elsewhere, because opening it terminates the proxy's other connections to it.
   */
  async settled(key: string): Promise<void> {
    await this.#attempts.get(key);
  }

  /** Stops reconnecting a database that is no longer needed. An attempt in progress may still succeed. */
  async forget(key: string): Promise<void> {
    this.#lost.delete(key);
    this.#neededAt.delete(key);
    await this.settled(key);
  }

  async #work(): Promise<void> {
    this.#isWorking = true;
    const neededAt = (key: string): number => this.#neededAt.get(key) ?? 0;
    while (this.#lost.size > 0 && this.#options.isUp())
      await this.#reconnect([...this.#lost.keys()].reduce((one, key) => (neededAt(key) > neededAt(one) ? key : one)));
    this.#isWorking = false;
  }

  /**
   * Reconnects a database, or joins the attempt in progress. The loop is needed because an attempt fails if the whole
   * server is reconnected in the meantime.
   */
  async #reconnect(key: string): Promise<void> {
    const { isUp, connect } = this.#options;
    for (let lost = this.#lost.get(key); lost !== undefined && isUp(); lost = this.#lost.get(key)) {
      const attempt = this.#attempts.get(key) ?? connect(lost.known).finally(() => this.#attempts.delete(key));
      this.#attempts.set(key, attempt);
      await attempt;
    }
  }
}
