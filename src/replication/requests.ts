import type { Committer } from '../commit/committer.ts';
import type { DueCommit } from '../commit/core/commit-queue.ts';
import type { Gid, LogIndex } from '../runtime/ids.ts';
import type { RecordSource } from './apply/pieces.ts';
import type { Replays } from './apply/replays.ts';
import type { CommitPauses } from './commit/commit-pauses.ts';
import type { OpenRequests, ServerCommitState } from './commit/open-requests.ts';
import type { ProvenCommits } from './commit/proven-commits.ts';
import { Rollbacks } from './commit/rollbacks.ts';
import type { UnpreparedTransactions } from './commit/unprepared-transactions.ts';
import type { Connector } from './databases/connector.ts';
import type { DatabasesInUse } from './databases/databases-in-use.ts';
import type { LargeTransactions } from './large-transactions.ts';
import type { Notifications } from './notifications.ts';
import type { Recovery } from './recovery.ts';
import type { LocalReplicaOptions } from './replica-options.ts';

type Options = Pick<LocalReplicaOptions, 'events' | 'log'>;

interface Parts {
  readonly open: OpenRequests;
  readonly connector: Connector;
  readonly databases: DatabasesInUse;
  readonly committer: Committer;
  readonly commits: ProvenCommits;
  readonly pauses: CommitPauses;
  readonly replays: Replays;
  readonly large: LargeTransactions;
  readonly unprepared: UnpreparedTransactions;
  readonly notifications: ReadonlyMap<string, Notifications>;
  /** Returns the recovery in progress, if any. */
  readonly recovery: () => Recovery['current'];
}

/**
 * Runs the commits, replays and rollbacks that the core requests. While lost connections are being opened again, a
 * request is only recorded, and `resume` starts it.
 */
export class Requests {
  readonly rollbacks: Rollbacks;
  readonly #options: Options;
  readonly #parts: Parts;

  constructor(options: Options, parts: Parts) {
    this.#options = options;
    this.#parts = parts;
    this.rollbacks = new Rollbacks({
      rollBack: (gid, database) => this.#rollBack(gid, database),
      watchReset: () => {
        const { generation } = parts.connector;
        // A requested rollback becomes obsolete after a reconnect, or when a new recovery begins. A recovery that is
        // already running does not make it obsolete, because rollbacks are requested during a recovery's last step.
        const recovery = parts.recovery();
        return () => generation !== parts.connector.generation || ![undefined, recovery].includes(parts.recovery());
      },
      done: (gid) => {
        parts.open.rollbacks.delete(gid);
        options.events.rolledBack(gid);
      },
      log: options.log,
    });
  }

  commit(entry: DueCommit): void {
    this.#parts.open.commits.set(entry.index, entry);
    if (this.#parts.connector.reconnectWindow === undefined) this.#commit(entry);
  }

  #commit(entry: DueCommit): void {
    this.#parts.databases.get(entry.database)?.onCommitting(entry.gid);
    this.#parts.pauses.beforeCommit(entry.index);
    this.#parts.committer.commit(entry);
  }

  apply(gid: Gid, database: string, changes: RecordSource): void {
    const source = this.#parts.large.followReplay(database, changes);
    this.#parts.open.replays.set(gid, { database, source, since: performance.now(), isCancelled: false });
    if (this.#parts.connector.reconnectWindow === undefined) this.#parts.replays.begin(gid);
  }

  cancelApply(gid: Gid): void {
    const replay = this.#parts.open.replays.get(gid);
    if (replay !== undefined) replay.isCancelled = true;
    this.#parts.replays.release(gid);
    if (this.#parts.connector.reconnectWindow === undefined)
      for (const { pool } of this.#parts.databases.values()) pool.cancel(gid);
  }

  rollbackPrepared(gid: Gid, database: string): void {
    this.#parts.open.rollbacks.set(gid, database);
    if (this.#parts.connector.reconnectWindow === undefined) this.rollbacks.begin(gid, database);
  }

  async #rollBack(gid: Gid, database: string): Promise<void> {
    if (await this.#parts.unprepared.rollBack(gid)) return this.#parts.databases.get(database)?.forget(gid);
    await this.#parts.databases.lost.need(database);
    const replica = this.#parts.databases.getOrFirst(database);
    if (replica === undefined) throw new Error('the local PostgreSQL is not connected');
    await replica.rollbackPrepared(gid);
  }

  /** Repeats the open requests after lost connections have been opened again. */
  resume({ progress }: ServerCommitState): void {
    this.#parts.commits.resumeFrom(progress);
    const { commits, replays, rollbacks } = this.#parts.open;
    this.#options.log.info(
      { commits: commits.size, replays: replays.size, rollbacks: rollbacks.size },
      'resuming the requests that were in progress when connections were lost',
    );
    this.#parts.committer.reset(this.#parts.connector.lanes);
    for (const index of [...commits.keys()].sort((a, b) => a - b)) this.#commit(commits.get(index)!);
    for (const [gid, database] of [...rollbacks]) this.rollbacks.begin(gid, database);
    for (const gid of [...replays.keys()]) this.#parts.replays.begin(gid);
    // An update of a job queue may have committed without being reported while the connections were lost.
    for (const database of this.#parts.databases.all.keys()) this.#options.events.jobsChanged(database);
  }

  onCommitted(index: LogIndex): void {
    this.#parts.commits.onCommitted(index);
    const entry = this.#parts.open.commits.get(index);
    this.#parts.open.commits.delete(index);
    if (entry !== undefined) {
      const { gid } = entry;
      const database = this.#parts.databases.get(entry.database);
      this.#queueNotifications(entry);
      database?.onCommitted(gid).catch((error: unknown) => {
        this.#options.log.error({ err: error, gid }, 'could not read the changed schema');
      });
    }
    this.#options.events.committed(index, entry?.gid);
  }

  /** A listener may read a transaction's rows on any node, so its notifications wait for as long as its client does. */
  #queueNotifications({ gid, members, index, database, notify: waitsForAll }: DueCommit): void {
    const whenVisible = (release: () => void): void =>
      void this.#options.events.awaitAllMembers(index).then(() => {
        release();
        this.#parts.databases.get(database)?.notify();
      });
    this.#parts.notifications.get(database)?.committed(gid, members, waitsForAll ? whenVisible : undefined);
  }
}
