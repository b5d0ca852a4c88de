import type { DatabaseReplica } from '../database-replica.ts';
import type { KnownDatabase } from './known-databases.ts';

/** One that nothing was under way in when its connections were lost. */
export interface LostDatabase {
  readonly known: KnownDatabase;
  /** Closed. What it knew stays true, as nothing is committed there meanwhile. */
  readonly replica: DatabaseReplica;
}

export interface LostDatabasesOptions {
  /** Nothing is tried while the server as a whole is not in use. */
  readonly isUp: () => boolean;
  /** Never rejects: it has taken the database off this list, or the server is not in use any more. */
  readonly connect: (database: KnownDatabase) => Promise<void>;
}

/**
 * Databases that are connected to anew while the node goes on. That takes a part of a second for each, so with dozens
 * of them longer than the other nodes wait for a vote. One that is needed is connected to at once, the others one after
 * the other, beginning with those that were needed last.
 */
export class LostDatabases {
  readonly #options: LostDatabasesOptions;
  readonly #lost = new Map<string, LostDatabase>();
  readonly #attempts = new Map<string, Promise<void>>();
  /** In monotonic milliseconds, also of those that are not lost. */
  readonly #neededAt = new Map<string, number>();
  #isWorking = false;

  constructor(options: LostDatabasesOptions) {
    this.#options = options;
  }

  get all(): ReadonlyMap<string, LostDatabase> {
    return this.#lost;
  }

  /** To be called while the server is in use. */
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

  /** Resolves when it is connected to, or the server is not in use any more. Undefined if it is not lost. */
  need(key: string): Promise<void> | undefined {
    this.#neededAt.set(key, performance.now());
    return this.#lost.has(key) ? this.#bringBack(key) : undefined;
  }

  /** The same of all, `atOnce` at a time. */
  async needAll(atOnce: number): Promise<void> {
    while (this.#lost.size > 0 && this.#options.isUp())
      await Promise.all([...this.#lost.keys()].slice(0, atOnce).map((key) => this.#bringBack(key)));
  }

  /** To be awaited before anybody else connects to it: each ends the connections that it finds there. */
  async settled(key: string): Promise<void> {
    await this.#attempts.get(key);
  }

  /** Nobody wants it any more. An attempt that is under way may still succeed. */
  async forget(key: string): Promise<void> {
    this.#lost.delete(key);
    this.#neededAt.delete(key);
    await this.settled(key);
  }

  async #work(): Promise<void> {
    this.#isWorking = true;
    const neededAt = (key: string): number => this.#neededAt.get(key) ?? 0;
    while (this.#lost.size > 0 && this.#options.isUp())
      await this.#bringBack([...this.#lost.keys()].reduce((one, key) => (neededAt(key) > neededAt(one) ? key : one)));
    this.#isWorking = false;
  }

  /** An attempt from before the server was connected to anew comes to nothing, and is followed by another. */
  async #bringBack(key: string): Promise<void> {
    const { isUp, connect } = this.#options;
    for (let lost = this.#lost.get(key); lost !== undefined && isUp(); lost = this.#lost.get(key)) {
      const attempt = this.#attempts.get(key) ?? connect(lost.known).finally(() => this.#attempts.delete(key));
      this.#attempts.set(key, attempt);
      await attempt;
    }
  }
}
