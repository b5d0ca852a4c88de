import { randomUUID } from 'node:crypto';
import { STREAMING_THRESHOLD } from '../../catalog/unprepared-message.ts';
import type { ConflictVictim } from '../../ports/conflicts.ts';
import { faultPoint } from '../../runtime/fault-points.ts';
import type { Gid, LogIndex, Lsn, NodeId } from '../../runtime/ids.ts';
import { Lifecycle } from '../../runtime/lifecycle.ts';
import type { Logger } from '../../runtime/log.ts';
import type { LockQueries } from '../apply/locks/lock-queries.ts';
import type { Offer } from '../core/offer.ts';
import { SentOffers, type OriginEffect, type OriginEvent } from '../core/sent-offers.ts';
import type { Piece, TransactionSpool } from '../decode/spool.ts';
import { stableLength, type Streamed, type StreamStore } from '../decode/streamed-transactions.ts';
import type { ReplicaEvents } from '../events.ts';

export interface OffersOptions {
  readonly spool: TransactionSpool;
  /** The size in bytes from which a transaction is offered. */
  readonly from: number;
  /** Returns the queries of a database, or throws if it is not connected. */
  readonly queries: (database: string) => Pick<LockQueries, 'backendOf' | 'abortedAmong'>;
  readonly session: (backend: number) => Pick<ConflictVictim, 'watchRollbacks'> | undefined;
  readonly dispatched: () => LogIndex;
  readonly events: Pick<ReplicaEvents, 'headStartPeers' | 'sendToPeer'>;
  readonly log: Logger;
}

/** The milliseconds between two ticks of the core. */
const TICK = 100;

interface HeldReply {
  readonly database: string;
  readonly hasEnded: boolean;
  readonly release: (isOffered: boolean) => void;
}

/** Connects `SentOffers` to the decoders, the spool, the sessions and PostgreSQL. */
export class Offers {
  /** The spool, for the decoders. Each of their changes to it also updates the offers. */
  readonly store: StreamStore;
  readonly #options: OffersOptions;
  readonly #core: SentOffers;
  readonly #held = new Map<number, HeldReply>();
  /** By the transaction's name in the spool. */
  readonly #searchFrom = new Map<Gid, Lsn>();
  #requests = 0;
  readonly #lifecycle = new Lifecycle();
  readonly #ticker = this.#lifecycle.timer(() => this.#tick(), { ref: false });

  constructor(options: OffersOptions) {
    this.#options = options;
    const { spool, from, events } = options;
    this.#core = new SentOffers({
      namePrefix: `open:${randomUUID()}:`,
      firstMargin: Math.min(from, STREAMING_THRESHOLD),
      peers: () => events.headStartPeers(),
    });
    this.store = {
      beginUnnamed: () => spool.beginUnnamed(),
      offer: (key, length) => spool.offer(key, length),
      begin: (key) => {
        this.#stepIfActive({ type: 'ended', key });
        spool.begin(key);
      },
      truncate: (key, kept) => {
        this.#stepIfActive({ type: 'truncated', key, kept, undone: spool.lengthOf(key) - kept });
        spool.truncate(key, kept);
      },
      rename: (key, gid) => {
        spool.rename(key, gid);
        if (key !== gid) this.#stepIfActive({ type: 'named', key, gid });
      },
      release: (key) => {
        this.#stepIfActive({ type: 'ended', key });
        spool.release(key);
      },
      interrupt: (key) => {
        this.#stepIfActive({ type: 'ended', key });
        spool.interrupt(key);
      },
    };
  }

  /** Called after each streamed block of a transaction. */
  onBlock(streamed: Streamed, database: string): void {
    const { name: key, xid, records, spans } = streamed;
    if (streamed.hasGid || streamed.hasOrigin || records.length < this.#options.from) return;
    if (streamed.hasDdl || streamed.hasNestedDdl) return this.#stepIfActive({ type: 'ended', key });
    records.flush();
    const stable = stableLength(streamed);
    this.#step({
      type: 'block',
      key,
      xid,
      database,
      length: records.length,
      stable,
      dependsOn: this.#options.dispatched(),
      lastWriterWithin: (length) => (length > stable ? spans.lastWriterWithin(length) : undefined) ?? xid,
    });
  }

  /** Whether members may have bytes of the transaction that a rollback to a savepoint can still undo. */
  isTentative(streamed: Streamed): boolean {
    return (this.#core.offerOf(streamed.name)?.length ?? 0) > stableLength(streamed);
  }

  /** Returns where an offered transaction's WAL begins, if its commit will have to search or audit that. */
  searchFrom(key: Gid): Lsn | undefined {
    return this.#searchFrom.get(key);
  }

  /** Implements `Commits.endHeadStarts`. */
  endHeadStarts(database: string, backend: number, hasEnded: boolean): Promise<boolean> {
    const request = ++this.#requests;
    return new Promise((release) => {
      this.#held.set(request, { database, hasEnded, release });
      this.#step({ type: 'reply-held', request, backend });
    });
  }

  onConfirmed(from: NodeId, name: Gid): void {
    this.#step({ type: 'confirmed', from, name });
  }

  offerOf(key: Gid): Offer | undefined {
    return this.#core.offerOf(key);
  }

  /** Whether the offer with this name has not been withdrawn. */
  stands(name: Gid): boolean {
    return this.#core.keyOf(name) !== undefined;
  }

  /** Reads a piece of the offer with this name. Returns undefined if there is no such offer. */
  read(name: Gid, offset: number, limit: number): Promise<Piece> | undefined {
    const key = this.#core.keyOf(name);
    const offer = key && this.#core.offerOf(key);
    if (key === undefined || offer === undefined) return undefined;
    return this.#options.spool.read(key, offset, Math.min(limit, offer.length - offset)).then(
      (piece) => {
        // After a rollback during the read, other changes may have overwritten these.
        if (!this.stands(name)) throw new Error('they were rolled back');
        return piece;
      },
      (error: unknown) => {
        // The transaction's key changes to its gid, which can happen while the read waits for the disk.
        const again = this.#core.keyOf(name) === key ? undefined : this.read(name, offset, limit);
        if (again === undefined) throw error;
        return again;
      },
    );
  }

  /** Saves the step for the many small transactions that pass through the spool while nothing is offered. */
  #stepIfActive(event: OriginEvent): void {
    if (this.#core.needsTicks) this.#step(event);
  }

  #step(event: OriginEvent): void {
    for (const effect of this.#core.step(event, performance.now())) this.#perform(effect);
    if (this.#core.needsTicks || this.#searchFrom.size > 0) this.#ticker.start(TICK);
  }

  #tick(): void {
    const { keys } = this.#core;
    for (const key of this.#searchFrom.keys()) if (!keys.includes(key)) this.#searchFrom.delete(key);
    for (const key of keys) if (this.#options.spool.lengthOf(key) === 0) this.#step({ type: 'ended', key });
    this.#step({ type: 'tick' });
  }

  #perform(effect: OriginEffect): void {
    switch (effect.type) {
      case 'send':
        return this.#options.events.sendToPeer(effect.to, effect.message);
      case 'offered':
        this.#options.spool.spill(effect.key);
        setImmediate(faultPoint, `coordinator.head-start.${effect.offer.gid === undefined ? 'offered' : 'named'}`);
        return;
      case 'find':
        return void this.#find(effect).then((backend) => this.#step({ type: 'found', key: effect.key, backend }));
      case 'verify':
        return void this.#verify(effect).then((verified) => this.#step(verified));
      case 'check':
        return void this.#check(effect).then((aborted) => this.#step({ ...effect, type: 'checked', aborted }));
      case 'release-reply':
        this.#held.get(effect.request)?.release(effect.isOffered);
        return void this.#held.delete(effect.request);
    }
  }

  /**
   * Returns the backend of the client that runs a transaction. The stream does not show whether there is one:
   * PostgreSQL 15 omits the replication origin of a replay that begins with a logical message.
   */
  async #find({ xid, database }: Extract<OriginEffect, { type: 'find' }>): Promise<number | undefined> {
    const { queries, session, log } = this.#options;
    try {
      const backend = await queries(database).backendOf(xid);
      return backend !== undefined && session(backend)?.watchRollbacks !== undefined ? backend : undefined;
    } catch (error) {
      log.warn({ err: error, xid }, 'could not find the session of a large transaction');
      return undefined;
    }
  }

  async #verify({ key, database, backend, prefix }: Extract<OriginEffect, { type: 'verify' }>): Promise<OriginEvent> {
    const watched = await this.#options.session(backend)?.watchRollbacks?.();
    if (watched?.searchFrom !== undefined) this.#searchFrom.set(key, watched.searchFrom);
    const isAlive = watched !== undefined && (await this.#abortedAmong(database, [prefix.lastWriter])).size === 0;
    return { type: 'verified', key, prefix, isAlive, maySkipChecks: watched?.maySkipChecks === true };
  }

  async #check({ request, xids }: Extract<OriginEffect, { type: 'check' }>): Promise<ReadonlySet<number>> {
    const held = this.#held.get(request);
    // The backend of a session that has ended may not have noticed that yet.
    return held?.hasEnded === false ? await this.#abortedAmong(held.database, xids) : new Set(xids);
  }

  /** Returns all of them after a failure, because it is always safe to withdraw an offer. */
  async #abortedAmong(database: string, xids: readonly number[]): Promise<ReadonlySet<number>> {
    try {
      return await this.#options.queries(database).abortedAmong(xids);
    } catch (error) {
      this.#options.log.warn({ err: error, xids }, 'could not check whether a large transaction is still running');
      return new Set(xids);
    }
  }

  stop(): void {
    this.#lifecycle.stop();
    for (const { release } of this.#held.values()) release(false);
    this.#held.clear();
  }
}
