import type { Gid, Lsn } from '../../runtime/ids.ts';
import type { ReplicaEvents } from '../events.ts';
import { goesAlone } from './alone.ts';

export interface OwnTransactionsOptions {
  /** True if this run of the proxy began the transaction. */
  readonly isOwn: (gid: Gid) => boolean;
  /** Checks an own transaction for conflicts with the replays in progress. */
  readonly replays: { ownDecoded(gid: Gid, database: string, data: Uint8Array): void };
  readonly events: Pick<ReplicaEvents, 'decoded'>;
}

/** What the decoders have to know of this node's own transactions, until the core needs them no longer. */
export class OwnTransactions {
  readonly #options: OwnTransactionsOptions;
  /** Those whose changes were handed over: they need not be decoded again. */
  readonly #decoded = new Set<Gid>();
  /** The keys of their databases. */
  readonly #origin = new Map<Gid, string>();
  /** Those that may have locked rows or tables, and since when. */
  readonly #locksSince = new Map<Gid, Lsn>();

  constructor(options: OwnTransactionsOptions) {
    this.#options = options;
  }

  /** One is about to be prepared that may have locked rows or tables since a position in the WAL. */
  carryLocks(gid: Gid, since: Lsn): void {
    this.#locksSince.set(gid, since);
  }

  locksSince(gid: Gid): Lsn | undefined {
    return this.#locksSince.get(gid);
  }

  /** Called by a decoder that has found a transaction. True if its changes are needed. */
  wants(gid: Gid, database: string): boolean {
    if (!this.#options.isOwn(gid) || this.#decoded.has(gid)) return false;
    this.#origin.set(gid, database);
    return true;
  }

  /** The changes are complete. `data` is undefined if they have to be read from the spool. */
  onDecoded(gid: Gid, database: string, data: Buffer | undefined): void {
    const { replays, events } = this.#options;
    this.#decoded.add(gid);
    if (data !== undefined) replays.ownDecoded(gid, database, data);
    events.decoded(gid, database, data, data === undefined || goesAlone(data));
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

  /** The core restarts, and needs all changes again. */
  forgetDecoded(): void {
    this.#decoded.clear();
  }
}
