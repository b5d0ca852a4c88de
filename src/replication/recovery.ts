import type { Committer } from '../commit/committer.ts';
import { CommitProgress, type LanePositions } from '../commit/core/commit-progress.ts';
import { parseGid } from '../commit/gid.ts';
import type { Gid, LogIndex } from '../runtime/ids.ts';
import { highestPositions } from './commit/commit-origins.ts';
import { OPENED_AT_ONCE, type Connector } from './databases/connector.ts';
import type { DatabaseReplica } from './database-replica.ts';
import type { DatabasesInUse } from './databases/databases-in-use.ts';
import type { UnpreparedTransactions } from './commit/unprepared-transactions.ts';
import { remainder, type ServerCommitState, type OpenRequests } from './commit/open-requests.ts';
import type { ProvenCommits } from './commit/proven-commits.ts';
import type { Rollbacks } from './commit/rollbacks.ts';
import type { LocalReplicaOptions } from './replica-options.ts';

/** The commit state of PostgreSQL. All entries up to `committed` are committed; `progress` may list later ones too. */
interface Recovered extends ServerCommitState {
  readonly committed: LogIndex;
}

interface RecoveryParts {
  readonly connector: Connector;
  readonly databases: DatabasesInUse;
  readonly committer: Committer;
  readonly commits: ProvenCommits;
  readonly requests: OpenRequests;
  readonly rollbacks: Rollbacks;
  readonly unprepared: UnpreparedTransactions;
}

/** Finds out what the local PostgreSQL has committed and prepared, after a start or a loss of connections. */
export class Recovery {
  readonly #options: LocalReplicaOptions;
  readonly #parts: RecoveryParts;
  #recovering: Promise<void> | undefined;
  #recoverAgain = false;

  constructor(options: LocalReplicaOptions, parts: RecoveryParts) {
    this.#options = options;
    this.#parts = parts;
  }

  /** The recovery in progress, if any. */
  get current(): Promise<void> | undefined {
    return this.#recovering;
  }

  /** Waits for the work in progress to end, then reads PostgreSQL's commit state and reports it with the `up` event. */
  recover(): void {
    this.#parts.connector.giveUp();
    if (!this.#parts.connector.isUp) return;
    if (this.#recovering !== undefined) {
      this.#recoverAgain = true;
      return;
    }
    this.#recovering = this.#recover(this.#parts.connector.generation).finally(() => {
      this.#recovering = undefined;
      if (this.#recoverAgain) {
        this.#recoverAgain = false;
        this.recover();
      }
    });
  }

  async #recover(generation: number): Promise<void> {
    let found: Recovered;
    try {
      found = await this.#readState(generation);
    } catch (error) {
      this.#parts.connector.onClosed(error as Error, generation);
      return;
    }
    if (generation !== this.#parts.connector.generation) return;
    const { committed, progress, prepared } = found;
    this.#parts.commits.resumeFrom(progress);
    this.#parts.requests.clear();
    this.#parts.committer.reset(this.#parts.connector.lanes);
    this.#options.log.info({ committed, prepared: prepared.size }, 'recovered commit state from PostgreSQL');
    // Keep this call outside the `try`: an error in the handler is no failure of PostgreSQL, and must end the process.
    this.#options.events.up(committed, progress, prepared);
  }

  async #readState(generation: number): Promise<Recovered> {
    await this.quiesce();
    await this.#parts.databases.lost.needAll(OPENED_AT_ONCE);
    this.#parts.connector.mustBeCurrent(generation);
    const databases = [...this.#parts.databases.values()];
    for (const database of databases) await database.readJobs();
    const found = await this.#queryState(databases);
    return { ...found, committed: await this.#parts.commits.reconcile(found.progress) };
  }

  async #queryState(databases: readonly DatabaseReplica[]): Promise<ServerCommitState> {
    const positions: ReadonlyMap<number, LanePositions>[] = [];
    const prepared = new Map<Gid, string>();
    for (const database of databases) {
      positions.push(await database.committers.positions());
      for (const gid of await database.preparedGids()) {
        if (parseGid(gid)?.cluster === this.#options.cluster) prepared.set(gid as Gid, database.key);
      }
    }
    for (const [gid, database] of this.#parts.unprepared.all) prepared.set(gid, database);
    return { progress: new CommitProgress(highestPositions(positions)), prepared };
  }

  /** Stops the committer, and resolves when no commit, replay or rollback is in progress, even on a lost connection. */
  async quiesce(): Promise<void> {
    await this.#parts.committer.stop();
    await Promise.all([...this.#parts.databases.values()].map(({ pool }) => pool.quiesce()));
    await this.#parts.rollbacks.settled();
  }

  /**
   * After a reconnect, reads what PostgreSQL has committed and prepared, and adjusts the interrupted commits and
   * replays so that they can be resumed. Returns undefined if they cannot, in which case `recover` must be called.
   */
  async resolveInterrupted(opening: ReadonlyMap<string, DatabaseReplica>): Promise<ServerCommitState | undefined> {
    const { reconnectWindow } = this.#parts.connector;
    const opened = [...opening.values()];
    if (reconnectWindow === undefined || opened.some(({ unready }) => unready !== undefined)) return undefined;
    // This wait is short: the backends of the old connections were terminated when the new connections were opened.
    await this.quiesce();
    const found = await this.#queryState(opened);
    const { progress, prepared } = found;
    if (this.#parts.commits.isMissingIn(progress)) return undefined;
    for (const [index, entry] of this.#parts.requests.commits) {
      if (!reconnectWindow.isInDoubt(index)) continue;
      const rest = remainder(entry, found);
      if (rest === undefined) return undefined;
      this.#parts.requests.commits.set(index, rest);
    }
    // Roll back each interrupted replay that got as far as PREPARE, so that it runs again. PostgreSQL's replies were
    // lost, so it is unknown whether the replay found every row that it had to change.
    for (const gid of this.#parts.requests.replays.keys()) {
      const database = prepared.get(gid);
      if (database !== undefined) await opening.get(database)?.rollbackPrepared(gid);
    }
    return this.#parts.connector.reconnectWindow === reconnectWindow ? found : undefined;
  }
}
