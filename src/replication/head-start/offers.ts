import { randomUUID } from 'node:crypto';
import { STREAMING_THRESHOLD } from '../../catalog/unprepared-message.ts';
import type { Gid, LogIndex } from '../../runtime/ids.ts';
import { Lifecycle } from '../../runtime/lifecycle.ts';
import type { Piece, TransactionSpool } from '../decode/spool.ts';
import { stableLength, type Streamed, type StreamStore } from '../decode/streamed-transactions.ts';

/** The first changes of a running transaction, which the other members may replay (docs/internals/head-start.md). */
export interface Offer {
  /** The name by which the changes are fetched. The bytes under one name never change, and no name is used twice. */
  readonly name: Gid;
  readonly database: string;
  readonly length: number;
  /** The log index of the latest commit that these changes can have seen. */
  readonly dependsOn: LogIndex;
  /** Set once the transaction has a gid, whose changes begin with the offered bytes. `length` is then final. */
  readonly gid?: Gid | undefined;
}

export interface OffersOptions {
  readonly spool: TransactionSpool;
  /** The size in bytes from which a transaction is offered. */
  readonly from: number;
  /**
   * Whether a client of this proxy is running the transaction. Never rejects. The stream does not show that: PostgreSQL
   * 15 omits the replication origin of a replay that begins with a logical message.
   */
  readonly isOfClient: (xid: number, database: string) => Promise<boolean>;
  readonly dispatched: () => LogIndex;
  readonly offered: (offer: Offer) => void;
  readonly withdrawn: (name: Gid) => void;
}

interface Tracked {
  isOfClient: boolean;
  /** The number of bytes at the end that are not offered while a rollback to a savepoint can undo them. */
  margin: number;
  offer: Offer | undefined;
}

/** The milliseconds after which an offer is repeated, so that a member can drop one whose withdrawal was lost. */
export const REPEAT_INTERVAL = 1000;

/** Offers the changes of this node's large transactions while they run, and withdraws those that are undone. */
export class Offers {
  /** The spool, for the decoders. Each of their changes to it also updates the offers. */
  readonly store: StreamStore;
  readonly #options: OffersOptions;
  /** By the transaction's name in the spool. */
  readonly #tracked = new Map<Gid, Tracked>();
  readonly #lifecycle = new Lifecycle();
  readonly #repeater = this.#lifecycle.timer(() => this.#repeat(), { ref: false });

  constructor(options: OffersOptions) {
    this.#options = options;
    const { spool } = options;
    this.store = {
      beginUnnamed: () => spool.beginUnnamed(),
      offer: (name, length) => spool.offer(name, length),
      begin: (name) => {
        this.end(name);
        spool.begin(name);
      },
      truncate: (name, length) => {
        this.#onRollback(name, length);
        spool.truncate(name, length);
      },
      rename: (from, to) => {
        spool.rename(from, to);
        if (from !== to) this.#onNamed(from, to);
      },
      release: (name) => {
        this.end(name);
        spool.release(name);
      },
      interrupt: (name) => {
        this.end(name);
        spool.interrupt(name);
      },
    };
  }

  /** Called after each streamed block of a transaction. */
  onBlock(streamed: Streamed, database: string): void {
    const { from, isOfClient } = this.#options;
    const { name, records } = streamed;
    if (streamed.hasGid || streamed.hasOrigin || records.length < from) return;
    const known = this.#tracked.get(name);
    if (known !== undefined) return this.#extend(known, streamed, database);
    const tracked: Tracked = { isOfClient: false, margin: Math.min(from, STREAMING_THRESHOLD), offer: undefined };
    this.#tracked.set(name, tracked);
    void isOfClient(streamed.xid, database).then((isSo) => {
      tracked.isOfClient = isSo;
      if (this.#tracked.get(name) === tracked) this.#extend(tracked, streamed, database);
    });
  }

  #extend(tracked: Tracked, streamed: Streamed, database: string): void {
    const { spool, dispatched, offered } = this.#options;
    const { name, records } = streamed;
    if (!tracked.isOfClient) return;
    if (streamed.hasDdl || streamed.hasNestedDdl) return this.#withdraw(tracked);
    const length = Math.max(stableLength(streamed), records.length - tracked.margin);
    if (length <= (tracked.offer?.length ?? 0)) return;
    records.flush();
    spool.spill(name);
    const offerName = tracked.offer?.name ?? (`open:${randomUUID()}` as Gid);
    tracked.offer = { name: offerName, database, length, dependsOn: dispatched() };
    offered(tracked.offer);
    this.#repeater.start(REPEAT_INTERVAL);
  }

  /** Whether members may have bytes of the transaction that a rollback to a savepoint can still undo. */
  isTentative(streamed: Streamed): boolean {
    return (this.#tracked.get(streamed.name)?.offer?.length ?? 0) > stableLength(streamed);
  }

  /**
   * Withdraws an offer that has lost bytes. The next block makes a new one, which the members replay from the start.
   * The margin at least doubles each time, so that happens only a few times.
   */
  #onRollback(name: Gid, kept: number): void {
    const tracked = this.#tracked.get(name);
    if (tracked === undefined) return;
    tracked.margin = Math.max(tracked.margin, 2 * (this.#options.spool.lengthOf(name) - kept));
    if (kept < (tracked.offer?.length ?? 0)) this.#withdraw(tracked);
  }

  #onNamed(from: Gid, gid: Gid): void {
    this.end(gid);
    const tracked = this.#tracked.get(from);
    this.#tracked.delete(from);
    if (tracked?.offer === undefined) return;
    tracked.offer = { ...tracked.offer, gid };
    this.#tracked.set(gid, tracked);
    this.#options.offered(tracked.offer);
  }

  /** Withdraws the offer, if any, of the transaction that has this name in the spool. */
  end(name: Gid): void {
    const tracked = this.#tracked.get(name);
    if (tracked === undefined) return;
    this.#tracked.delete(name);
    this.#withdraw(tracked);
  }

  #withdraw(tracked: Tracked): void {
    if (tracked.offer !== undefined) this.#options.withdrawn(tracked.offer.name);
    tracked.offer = undefined;
  }

  #repeat(): void {
    for (const [name, { offer }] of this.#tracked) {
      if (this.#options.spool.lengthOf(name) === 0) this.end(name);
      else if (offer !== undefined) this.#options.offered(offer);
    }
    if (this.#tracked.size > 0) this.#repeater.start(REPEAT_INTERVAL);
  }

  /** Reads a piece of the offer with this name. Returns undefined if there is no such offer. */
  read(name: Gid, offset: number, limit: number): Promise<Piece> | undefined {
    for (const [spooled, tracked] of this.#tracked) {
      if (tracked.offer?.name !== name) continue;
      return this.#options.spool.read(spooled, offset, Math.min(limit, tracked.offer.length - offset)).then((piece) => {
        // After a rollback during the read, other changes may have overwritten these.
        if (tracked.offer?.name !== name) throw new Error('they were rolled back');
        return piece;
      });
    }
    return undefined;
  }

  stop(): void {
    this.#lifecycle.stop();
  }
}
