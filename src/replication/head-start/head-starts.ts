import pTimeout from 'p-timeout';
import type { HeadStartLocks } from '../../ports/lease.ts';
import type { Gid, NodeId } from '../../runtime/ids.ts';
import { Lifecycle } from '../../runtime/lifecycle.ts';
import type { Logger } from '../../runtime/log.ts';
import type { Offer } from '../core/offer.ts';
import { ReceivedOffers, type MemberEffect, type MemberEvent, type Progress } from '../core/received-offers.ts';
import type { DatabaseReplica } from '../database-replica.ts';
import type { ReplicaEvents } from '../events.ts';
import { HeadStart } from './head-start.ts';

export interface HeadStartsOptions {
  /** Returns a database that is connected. */
  readonly database: (key: string) => Pick<DatabaseReplica, 'pool' | 'lockQueries' | 'beforePiece'> | undefined;
  readonly events: Pick<
    ReplicaEvents,
    | 'headStartsChanged'
    | 'headStartReplayed'
    | 'headStartEnded'
    | 'headStartPeers'
    | 'committedIndex'
    | 'sendToPeer'
    | 'offeredChanges'
  >;
  /** See `Listener.impatientTables`. */
  readonly impatientTables: (database: string) => Promise<readonly string[]>;
  readonly log: Logger;
}

/** All times are in milliseconds. */
const TIMES = {
  /** The interval between two checks whether anything waits for a head start. */
  poll: 20,
  /** The longest that a statement waits for a rollback. */
  rollback: 1000,
};

/** The name that stands for all tables of a database. */
const ANY_TABLE = '';

/**
 * Connects `ReceivedOffers` to the apply pools, and abandons each head start as soon as it is in the way
 * (docs/internals/head-start.md).
 */
export class HeadStarts implements HeadStartLocks {
  readonly #options: HeadStartsOptions;
  readonly #core: ReceivedOffers;
  readonly #all = new WeakMap<Progress, HeadStart>();
  /** The databases whose server has not yet answered the last check. */
  readonly #checking = new Set<string>();
  #edition = 1;
  readonly #lifecycle = new Lifecycle();
  readonly #poller = this.#lifecycle.timer(() => this.#poll(), { ref: false });

  constructor(options: HeadStartsOptions) {
    this.#options = options;
    const { events } = options;
    this.#core = new ReceivedOffers({
      isPeer: (node) => events.headStartPeers().includes(node),
      committed: () => events.committedIndex(),
    });
  }

  get edition(): number {
    return this.#core.needsTicks ? this.#edition : 0;
  }

  onOffer(from: NodeId, offer: Offer): void {
    this.#step({ type: 'offer', from, offer });
    this.#options.events.headStartsChanged();
  }

  onWithdrawn(from: NodeId, name: Gid): void {
    this.#step({ type: 'withdrawal', from, name });
  }

  onLinkDown(peer: NodeId): void {
    this.#step({ type: 'link-down', peer });
  }

  /** Returns the head start of a transaction whose replay is about to begin. */
  find(gid: Gid): HeadStart | undefined {
    const progress = this.#core.find(gid);
    return progress && this.#headStartOf(progress);
  }

  #step(event: MemberEvent): void {
    for (const effect of this.#core.step(event, performance.now())) this.#perform(effect);
    if (this.#core.needsTicks) this.#poller.start(TIMES.poll);
  }

  #perform(effect: MemberEffect): void {
    if (effect.type === 'send') return this.#options.events.sendToPeer(effect.to, effect.message);
    const headStart = this.#headStartOf(effect.progress);
    switch (effect.type) {
      case 'begin':
        return this.#options.database(effect.progress.offer.database)?.pool.beginHeadStart(headStart);
      case 'changed':
        return headStart.changed();
      case 'roll-back':
        headStart.hooks.ended(effect.outcome, effect.reason);
        return headStart.changed();
    }
  }

  #headStartOf(progress: Progress): HeadStart {
    return this.#all.getOrInsertComputed(progress, () => this.#create(progress));
  }

  #create(progress: Progress): HeadStart {
    const { events, log } = this.#options;
    const { origin, offer } = progress;
    const { database } = offer;
    return new HeadStart(progress, {
      changes: events.offeredChanges(offer.name, origin),
      step: (event) => this.#step(event),
      beforePiece: () => this.#options.database(database)?.beforePiece(),
      meetsImpatient: async (tables) =>
        (await this.#options.impatientTables(database)).some((table) => table === ANY_TABLE || tables.includes(table)),
      usesTable: () => {
        this.#edition += 1;
        events.headStartsChanged();
      },
      replayed: (rows) => events.headStartReplayed(rows),
      ended: (outcome, reason) => {
        events.headStartEnded(outcome);
        if (reason === undefined) return;
        log[outcome === 'failed' ? 'info' : 'debug']({ database, origin, reason }, 'a head start has ended');
      },
    });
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
    this.#step({ type: 'tick' });
    const running = new Set(this.#core.running.map(({ offer }) => offer.database));
    for (const database of running.difference(this.#checking)) void this.#yieldToWaiters(database);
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
