import pTimeout from 'p-timeout';
import type { Gid, NodeId } from '../../runtime/ids.ts';
import { Lifecycle } from '../../runtime/lifecycle.ts';
import type { Logger } from '../../runtime/log.ts';
import type { DatabaseReplica } from '../database-replica.ts';
import type { ReplicaEvents } from '../events.ts';
import { HeadStart, type OfferingNode } from './head-start.ts';
import { REPEAT_INTERVAL, type Offer } from './offers.ts';

export interface HeadStartsOptions {
  /** Returns a database that is connected. */
  readonly database: (key: string) => Pick<DatabaseReplica, 'pool' | 'lockQueries' | 'beforePiece'> | undefined;
  readonly events: Pick<ReplicaEvents, 'headStartReplayed' | 'headStartEnded'>;
  readonly log: Logger;
}

/** All times are in milliseconds. */
const TIMES = {
  /** The interval between two checks whether anything waits for a head start. */
  poll: 20,
  /** An offer that is not repeated for this long counts as withdrawn. */
  silence: 5 * REPEAT_INTERVAL,
  /** How long head starts avoid a table after a statement with NOWAIT or SKIP LOCKED has been let in. */
  reservation: 10_000,
  /** The longest that such a statement waits for a rollback. */
  rollback: 1000,
};

/** The name that stands for all tables of a database. */
const ANY_TABLE = '';

/**
 * The transactions that other nodes offer to this one. Starts their head starts, and abandons each one as soon as it is
 * in the way (docs/internals/head-start.md).
 */
export class HeadStarts {
  readonly #options: HeadStartsOptions;
  /** An entry stays until its offer ends, so that a repeated offer does not restart an abandoned head start. */
  readonly #all = new Map<Gid, { readonly headStart: HeadStart; heardAt: number }>();
  /** The end of each reservation, by database and table. The earliest comes first. */
  readonly #reserved = new Map<string, number>();
  /** The databases whose server has not yet answered the last check. */
  readonly #checking = new Set<string>();
  readonly #lifecycle = new Lifecycle();
  readonly #poller = this.#lifecycle.timer(() => this.#poll(), { ref: false });

  constructor(options: HeadStartsOptions) {
    this.#options = options;
  }

  onOffer(offer: Offer, origin: OfferingNode): void {
    // The replay of a transaction that has its gid may have begun already.
    if (offer.gid !== undefined && !this.#all.has(offer.name)) return;
    const headStart = this.#all.get(offer.name)?.headStart ?? this.#create(offer, origin);
    this.#all.set(offer.name, { headStart, heardAt: performance.now() });
    this.#advance(headStart, offer);
    this.#poller.start(TIMES.poll);
  }

  #create(offer: Offer, origin: OfferingNode): HeadStart {
    const { events, log } = this.#options;
    const { database } = offer;
    return new HeadStart(offer, origin, {
      beforePiece: () => this.#options.database(database)?.beforePiece(),
      isReserved: (table) =>
        [table, ANY_TABLE].some((name) => (this.#reserved.get(`${database} ${name}`) ?? 0) > performance.now()),
      replayed: (rows) => events.headStartReplayed(rows),
      ended: (outcome, reason) => {
        events.headStartEnded(outcome);
        if (reason === undefined) return;
        log[outcome === 'failed' ? 'info' : 'debug']({ database, origin: origin.id, reason }, 'a head start has ended');
      },
    });
  }

  #advance(headStart: HeadStart, offer?: Offer): void {
    if (!headStart.origin.isMember()) return headStart.abandon('withdrawn', 'a node is not a member');
    headStart.update(offer);
    if (headStart.is('offered') && headStart.ready > 0)
      this.#options.database(headStart.offer.database)?.pool.beginHeadStart(headStart);
  }

  onWithdrawn(name: Gid, reason = 'the origin has withdrawn it'): void {
    this.#all.get(name)?.headStart.abandon('withdrawn', reason);
    this.#all.delete(name);
  }

  onLinkDown(peer: NodeId): void {
    for (const [name, { headStart }] of this.#all)
      if (headStart.origin.id === peer) this.onWithdrawn(name, 'the link to the origin is down');
  }

  /** Returns the head start of a transaction whose replay is about to begin. */
  find(gid: Gid): HeadStart | undefined {
    for (const { headStart } of this.#all.values()) if (headStart.offer.gid === gid) return headStart;
    return undefined;
  }

  /**
   * Frees tables for a statement with NOWAIT or SKIP LOCKED. Such a statement never shows as a waiter, and would fail
   * on the locks of a transaction whose rollback this node has not heard of yet. Returns a promise, which never
   * rejects, if the statement must wait.
   */
  reserve(database: string, tables: readonly string[]): Promise<unknown> | undefined {
    const now = performance.now();
    for (const [key, until] of this.#reserved) {
      if (until > now) break;
      this.#reserved.delete(key);
    }
    for (const key of tables.map((table) => `${database} ${table}`)) {
      this.#reserved.delete(key);
      this.#reserved.set(key, now + TIMES.reservation);
    }
    return this.free(database, tables);
  }

  /** Abandons the head starts that use these tables. If there are any, returns a promise for their rollback. */
  free(database: string, tables: readonly string[]): Promise<unknown> | undefined {
    const runs = this.#options.database(database)?.pool.headStarts ?? [];
    const holders = runs.filter(({ headStart }) => tables.some((t) => t === ANY_TABLE || headStart.tables.has(t)));
    if (holders.length === 0) return undefined;
    for (const { headStart } of holders) headStart.abandon('yielded', 'a statement needs its tables');
    const rolledBack = Promise.all(holders.map(({ finished }) => finished));
    return pTimeout(rolledBack, { milliseconds: TIMES.rollback, message: false });
  }

  #poll(): void {
    const running = new Set<string>();
    for (const [name, { headStart, heardAt }] of this.#all) {
      if (performance.now() - heardAt > TIMES.silence) this.onWithdrawn(name, 'the origin is silent');
      else this.#advance(headStart);
      if (headStart.is('running')) running.add(headStart.offer.database);
    }
    for (const database of running.difference(this.#checking)) void this.#yieldToWaiters(database);
    if (this.#all.size > 0) this.#poller.start(TIMES.poll);
  }

  async #yieldToWaiters(key: string): Promise<void> {
    const database = this.#options.database(key);
    if (database === undefined) return;
    const { pool, lockQueries } = database;
    const runs = pool.headStarts;
    if (pool.lacksSessions) runs.at(-1)?.headStart.abandon('yielded', 'a replay waits for a session');
    this.#checking.add(key);
    try {
      const blockers = await lockQueries.blockersAmong(runs.map(({ pid }) => pid));
      for (const { pid, headStart } of runs)
        if (blockers.includes(pid)) headStart.abandon('yielded', 'a session waits for its locks');
    } catch (error) {
      for (const { headStart } of runs) headStart.abandon('failed', (error as Error).message);
    } finally {
      this.#checking.delete(key);
    }
  }

  stop(): void {
    this.#lifecycle.stop();
  }
}
