import { PUBLICATION } from '../../catalog/install.ts';
import { CommitProgress } from '../../commit/core/commit-progress.ts';
import type { ConnectionOptions } from '../../postgres/connection.ts';
import type { ControlClient } from '../../postgres/control-client.ts';
import type { LogIndex, Lsn } from '../../runtime/ids.ts';
import type { Logger } from '../../runtime/log.ts';
import { readCommitPositions } from '../commit/commit-origins.ts';
import type { HistorySource } from './history-server.ts';
import type { HistorySlot, Retention } from './history-slot.ts';

export interface DatabaseHistoryOptions {
  /** The connection options for the walsenders that read the history. */
  readonly connection: ConnectionOptions;
  readonly control: ControlClient;
  /** The connection for slow queries. */
  readonly keeper: ControlClient;
  /** Returns the history slot, or undefined until it exists. */
  readonly slot: () => HistorySlot | undefined;
  /** The transactions that were prepared when the proxy connected. */
  readonly preparedAtStart: readonly string[];
  readonly preparedNow: () => Promise<readonly string[]>;
  readonly flushedNow: () => Promise<Lsn>;
  /** Returns the highest log index whose COMMIT PREPARED may have been sent. */
  readonly dispatched: () => LogIndex;
  /** Returns the log index up to which all entries are committed locally. */
  readonly committed: () => LogIndex;
  readonly retention: Retention;
  readonly log: Logger;
}

const RETAINED_WAL = `
SELECT slot_name AS slot, (pg_catalog.pg_current_wal_lsn() - restart_lsn)::pg_catalog.int8 AS bytes
FROM pg_catalog.pg_replication_slots
WHERE database = pg_catalog.current_database() AND slot_name LIKE 'pgmm%' AND restart_lsn IS NOT NULL`;

/** The WAL that one database retains, so that other nodes can catch up from it. */
export class DatabaseHistory {
  readonly #options: DatabaseHistoryOptions;
  /** The transactions of `preparedAtStart` that may still be prepared. */
  #stillPrepared: ReadonlySet<string>;

  constructor(options: DatabaseHistoryOptions) {
    this.#options = options;
    this.#stillPrepared = new Set(options.preparedAtStart);
  }

  /** The interface through which HistoryServer reads this history. Undefined until the slot exists. */
  get source(): HistorySource | undefined {
    const { connection, committed, flushedNow } = this.#options;
    const slot = this.#options.slot();
    if (slot === undefined) return undefined;
    return {
      from: slot.from,
      committed: async () => {
        const index = committed();
        return { index, position: await flushedNow() };
      },
      readerOptions: () => ({ connection, slot: slot.name, publication: PUBLICATION }),
    };
  }

  /** The end of the flushed WAL at the last check of the slot; undefined before the first check. */
  get flushed(): Lsn | undefined {
    return this.#options.slot()?.flushed;
  }

  /** Releases the WAL that no node needs: all nodes have committed up to `needed`. */
  async advance(needed: LogIndex): Promise<void> {
    const { connection, dispatched, retention, log } = this.#options;
    const slot = this.#options.slot();
    if (slot === undefined || (await this.#mayBeWithinGroup())) return;
    const loss = await slot.advance(dispatched, () => this.committedOrSent(), needed, retention);
    if (loss === undefined) return;
    const { from, reason } = loss;
    const what =
      reason === 'retention'
        ? 'retention is exceeded'
        : `re-creating slot ${slot.name}, which was dropped or has lost its WAL (see max_slot_wal_keep_size)`;
    log.warn(
      { database: connection.database, needed, from },
      `${what}: an absent node can no longer catch up from this node, and needs a copy of the data`,
    );
  }

  /**
   * Whether a group may be partly committed: some of its transactions committed before the proxy connected, and the
   * rest are still prepared. The group's log index is unknown here, so advancing the history slot could discard the
   * committed part while a node still needs the group.
   */
  async #mayBeWithinGroup(): Promise<boolean> {
    const before = this.#stillPrepared;
    if (before.size === 0) return false;
    this.#stillPrepared = new Set((await this.#options.preparedNow()).filter((gid) => before.has(gid)));
    return this.#stillPrepared.size > 0;
  }

  /**
   * Returns the highest log index that is committed, or whose COMMIT PREPARED may have been sent. PostgreSQL is queried
   * too, because `dispatched` is still 0 just after the proxy has started.
   */
  async committedOrSent(): Promise<LogIndex> {
    const { highest } = new CommitProgress([...(await readCommitPositions(this.#options.control)).values()]);
    return Math.max(highest, this.#options.dispatched()) as LogIndex;
  }

  /** Returns the approximate number of bytes of WAL since a log entry was committed. */
  walSince(index: LogIndex): number {
    return this.#options.slot()?.walSince(index) ?? 0;
  }

  /** Returns the bytes of WAL that each of this database's slots retains. */
  async retainedWal(): Promise<[slot: string, bytes: number][]> {
    const { rows } = await this.#options.keeper.ask<{ slot: string; bytes: string }>(RETAINED_WAL);
    return rows.map(({ slot, bytes }) => [slot, Number(bytes)]);
  }
}
