import type { Gid, NodeId } from '../../runtime/ids.ts';
import { cancelledResult } from './apply-pool.ts';
import type { ApplyResult } from './apply-session.ts';
import type { DatabasesInUse } from '../databases/databases-in-use.ts';
import type { HeadStart } from '../head-start/head-start.ts';
import { HotRows, type RowConflict } from './locks/hot-rows.ts';
import type { Replay } from '../commit/open-requests.ts';
import type { LocalReplicaOptions } from '../replica-options.ts';
import { isPlaceholder } from './pieces.ts';
import { ReplayWatch, type ReplayWatchOptions } from './locks/replay-watch.ts';

export interface ReplaysOptions extends Pick<LocalReplicaOptions, 'conflictCheckAfter' | 'victim' | 'events' | 'log'> {
  readonly node: NodeId;
  readonly mayBeAwaited: ReplayWatchOptions['mayBeAwaited'];
  /** The replays that the core has requested and whose results it has not yet received. */
  readonly open: Map<Gid, Replay>;
  readonly databases: DatabasesInUse;
  readonly headStartOf: (gid: Gid) => HeadStart | undefined;
  readonly isUp: () => boolean;
  /** A counter that changes whenever the proxy reconnects to PostgreSQL. */
  readonly generation: () => number;
}

/** Dispatches other nodes' transactions to the apply pools of their databases, and reports the results to the core. */
export class Replays {
  readonly #options: ReplaysOptions;
  readonly #watch: ReplayWatch;
  readonly #hot = new HotRows();

  constructor(options: ReplaysOptions) {
    this.#options = options;
    const { conflictCheckAfter, databases, isUp, victim, mayBeAwaited, events, log } = options;
    this.#watch = new ReplayWatch({
      conflictCheckAfter,
      databases: () => (isUp() ? databases.values() : []),
      victim,
      mayBeAwaited,
      events,
      onContention: (database, table) => this.#hot.markHot(database, table, performance.now()),
      log,
    });
  }

  /**
   * Starts a requested replay. If another undecided transaction is known to change one of the same rows, reports that
   * conflict first, so that the core can cancel the replay.
   */
  begin(gid: Gid): void {
    const { open, events, generation } = this.#options;
    const replay = open.get(gid);
    if (replay === undefined) return;
    const { database, source, isCancelled } = replay;
    const mayLose = source.type === 'inline' && source.isDecided !== true && !isCancelled;
    const conflicts = mayLose ? this.#findConflicts(gid, database, source.data) : [];
    if (conflicts.length === 0) return this.#start(gid);
    const before = generation();
    for (const { gid: other, table } of conflicts)
      events.blocked(gid, { type: 'transaction', gid: other, between: [] }, table);
    queueMicrotask(() => {
      if (before === generation()) this.#start(gid);
    });
  }

  /**
   * Records the rows that one of this node's own transactions has changed. Each replay that changes the same rows is
   * reported as blocked by that transaction.
   */
  ownDecoded(gid: Gid, database: string, data: Uint8Array): void {
    for (const { gid: replayed, table } of this.#findConflicts(gid, database, data))
      this.#options.events.blocked(replayed, { type: 'transaction', gid, between: [] }, table);
  }

  /**
   * Finds conflicts by comparing the keys of changed rows. An error is only logged, which is safe: a missed conflict
   * appears later as a lock wait, and damaged changes make their replay fail.
   */
  #findConflicts(gid: Gid, database: string, data: Uint8Array): readonly RowConflict[] {
    try {
      return this.#hot.add(gid, database, data, performance.now());
    } catch (error) {
      this.#options.log.warn({ err: error, gid, database }, 'could not read the keys that a transaction changes');
      return [];
    }
  }

  /**
   * Forgets which rows a transaction changes, so that `begin` no longer reports conflicts with it. Called once the
   * transaction is decided or aborted. PostgreSQL may not have released its locks yet.
   */
  release(gid: Gid): void {
    this.#hot.remove(gid);
  }

  #start(gid: Gid): void {
    const { open, databases, isUp, generation } = this.#options;
    const replay = open.get(gid);
    if (replay === undefined) return;
    const { database, source, isCancelled } = replay;
    if (isCancelled) return this.onApplied(gid, cancelledResult());
    const returning = databases.lost.need(database);
    if (returning !== undefined) {
      const before = generation();
      void returning.then(() => {
        if (before === generation()) this.#start(gid);
      });
      return;
    }
    const replica = isPlaceholder(source) ? databases.getOrFirst(database) : databases.get(database);
    if (replica === undefined) {
      if (isUp()) this.#fail(gid, `database "${database}" is not replicated on this node`);
      return;
    }
    replica.pool.apply(gid, source, this.#options.headStartOf(gid));
    this.#watch.begin();
  }

  #fail(gid: Gid, message: string): void {
    this.#options.open.delete(gid);
    this.release(gid);
    queueMicrotask(() => this.#options.events.applied(gid, { sqlstate: '3D000', message }));
  }

  onApplied(gid: Gid, result: ApplyResult): void {
    this.#watch.forget(gid);
    if (result.type !== 'prepared') this.release(gid);
    // The connection was lost. After reconnecting, the proxy checks whether the transaction was prepared.
    if (result.type === 'lost') return;
    const { open, events } = this.#options;
    const begun = open.get(gid)?.since;
    open.delete(gid);
    switch (result.type) {
      case 'prepared':
        if (begun !== undefined) events.replayed(result.rows, (performance.now() - begun) / 1000);
        return events.applied(gid, undefined);
      case 'failed': {
        const { sqlstate, message, hint, fields } = result.error;
        // Name the node in PostgreSQL's "insufficient resources" errors, or the client would suspect its own node.
        const isResourceError = sqlstate.startsWith('53') && 'R' in fields;
        const detail =
          result.error.detail ?? (isResourceError ? `It happened on node ${this.#options.node}.` : undefined);
        return events.applied(gid, { sqlstate, message, detail, hint, fields: { ...fields } });
      }
    }
  }

  stop(): void {
    this.#watch.stop();
  }
}
