import type { Gid, Lsn } from '../../runtime/ids.ts';

/** What the decoders have to know of this node's own transactions, until the core needs them no longer. */
export class OwnTransactions {
  /** Those whose changes were handed over: they need not be decoded again. */
  readonly #decoded = new Set<Gid>();
  /** The keys of their databases. */
  readonly #origin = new Map<Gid, string>();
  /** Those that may have locked rows or tables, and since when. */
  readonly #locksSince = new Map<Gid, Lsn>();

  /** One is about to be prepared that may have locked rows or tables since a position in the WAL. */
  carryLocks(gid: Gid, since: Lsn): void {
    this.#locksSince.set(gid, since);
  }

  locksSince(gid: Gid): Lsn | undefined {
    return this.#locksSince.get(gid);
  }

  isDecoded(gid: Gid): boolean {
    return this.#decoded.has(gid);
  }

  onDecoding(gid: Gid, database: string): void {
    this.#origin.set(gid, database);
  }

  onDecoded(gid: Gid): void {
    this.#decoded.add(gid);
  }

  /** Some of this database are still needed. */
  areIn(database: string): boolean {
    return [...this.#origin.values()].includes(database);
  }

  /** Gives the key of the database that it was decoded in. */
  release(gid: Gid): string | undefined {
    this.#locksSince.delete(gid);
    this.#decoded.delete(gid);
    const database = this.#origin.get(gid);
    this.#origin.delete(gid);
    return database;
  }

  /** The core begins anew, and has to be handed all changes again. */
  forgetDecoded(): void {
    this.#decoded.clear();
  }
}
