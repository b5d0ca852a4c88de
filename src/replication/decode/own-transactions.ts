import type { PossibleLocks } from '../../ports/commits.ts';
import type { Gid } from '../../runtime/ids.ts';
import type { ReplicaEvents } from '../events.ts';
import { isUngroupable } from './ungroupable.ts';

export interface OwnTransactionsOptions {
  /** Whether this proxy began the transaction since it last started. */
  readonly isOwn: (gid: Gid) => boolean;
  /** Whether a transaction that this proxy began is neither aborted nor locally committed. */
  readonly mayCommit: (gid: Gid) => boolean;
  /** Checks a local transaction for conflicts with the replays in progress. */
  readonly replays: { ownDecoded(gid: Gid, database: string, data: Uint8Array): void };
  readonly events: Pick<ReplicaEvents, 'decoded'>;
}

/** The decoders' state for each transaction that originates on this node, kept until `release` is called for it. */
export class OwnTransactions {
  readonly #options: OwnTransactionsOptions;
  /** The transactions that are fully decoded. A restarted decoder skips them. */
  readonly #decoded = new Set<Gid>();
  /** For each transaction, the key that identifies its database in the decision log. */
  readonly #databaseOf = new Map<Gid, string>();
  /** The transactions that may have locked rows or tables. */
  readonly #possibleLocks = new Map<Gid, PossibleLocks>();

  constructor(options: OwnTransactionsOptions) {
    this.#options = options;
  }

  /** Records that a transaction about to be prepared may have locked rows or tables. */
  carryLocks(gid: Gid, locks: PossibleLocks): void {
    this.#possibleLocks.set(gid, locks);
  }

  possibleLocks(gid: Gid): PossibleLocks | undefined {
    return this.#possibleLocks.get(gid);
  }

  /** Whether this proxy began the transaction, and no decoder has found it since its last `release`. */
  isAwaited(gid: Gid): boolean {
    return this.#options.isOwn(gid) && !this.#databaseOf.has(gid);
  }

  /**
   * False for a transaction that has ended. A decoder still reports such a transaction if it was aborted early, or if a
   * reconnect has made the decoder start again at the slot's confirmed position.
   */
  mayCommit(gid: Gid): boolean {
    return this.#options.mayCommit(gid);
  }

  isUndecoded(gid: Gid): boolean {
    return this.#options.isOwn(gid) && !this.#decoded.has(gid);
  }

  /** Called by a decoder that has found a transaction. True if its changes are needed. */
  wants(gid: Gid, database: string): boolean {
    if (!this.isUndecoded(gid)) return false;
    this.#databaseOf.set(gid, database);
    return true;
  }

  /** Reports that a transaction is fully decoded. `data` has its changes, unless they must be read from the spool. */
  onDecoded(gid: Gid, database: string, data: Buffer | undefined): void {
    const { replays, events } = this.#options;
    this.#decoded.add(gid);
    if (data !== undefined) replays.ownDecoded(gid, database, data);
    events.decoded(gid, database, data, data === undefined || isUngroupable(data));
  }

  /** The fully decoded transactions, each with the key of its database. */
  get decoded(): [Gid, string][] {
    return [...this.#databaseOf].filter(([gid]) => this.#decoded.has(gid));
  }

  /** Whether the changes of any transaction in this database are still needed. */
  hasAnyIn(database: string): boolean {
    return [...this.#databaseOf.values()].includes(database);
  }

  /** Forgets a transaction. Returns the key of its database, or undefined if no decoder has seen it. */
  release(gid: Gid): string | undefined {
    this.#possibleLocks.delete(gid);
    this.#decoded.delete(gid);
    const database = this.#databaseOf.get(gid);
    this.#databaseOf.delete(gid);
    return database;
  }

  /**
   * Lets all transactions be decoded again. Called when PostgreSQL is reported as down, after which the node needs
   * their changes again.
   */
  forgetDecoded(): void {
    this.#decoded.clear();
  }
}
