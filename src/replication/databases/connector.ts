import { setTimeout as pause } from 'node:timers/promises';
import type { DueCommit } from '../../commit/core/commit-queue.ts';
import type { Gid, LogIndex } from '../../runtime/ids.ts';
import { Lifecycle } from '../../runtime/lifecycle.ts';
import { chooseLanes } from '../commit/choose-lanes.ts';
import { DatabaseReplica } from '../database-replica.ts';
import type { DatabaseReplicaOptions } from './database-options.ts';
import type { DatabasesInUse } from './databases-in-use.ts';
import type { KnownDatabase } from './known-databases.ts';
import type { LostDatabase } from './lost-databases.ts';
import { ReconnectWindow } from './reconnect-window.ts';
import type { ServerCommitState } from '../commit/open-requests.ts';
import type { LocalReplicaOptions } from '../replica-options.ts';

/** The options for adding a database that was just created, and has never been written to. */
export interface NewDatabaseOptions {
  readonly isUnwanted: () => boolean;
}

/** The state and callbacks that the Connector needs from its owner, the LocalReplica. */
interface ConnectorOwner {
  /** The commits that were requested and have not finished. */
  readonly commits: ReadonlyMap<LogIndex, DueCommit>;
  readonly databaseOptions: (known: KnownDatabase, generation: number) => DatabaseReplicaOptions;
  readonly isBusy: (replica: DatabaseReplica) => boolean;
  readonly isRecovering: () => boolean;
  readonly stopCommits: () => void;
  readonly quiesce: () => Promise<void>;
  /**
   * After a reconnect, determines the outcome of the commits and replays that the lost connections were running.
   * Resolves to undefined if that work cannot be resumed, so that a full recovery is needed.
   */
  readonly resolveInterrupted: (
    opening: ReadonlyMap<string, DatabaseReplica>,
  ) => Promise<ServerCommitState | undefined>;
  readonly connected: (found: ServerCommitState | undefined) => void;
  readonly readinessChanged: () => void;
  readonly down: () => void;
}

const RECONNECT_DELAY = 500;
const QUICK_RECONNECT_DELAY = 50;
/**
 * The maximum milliseconds to wait for work on the old connections to end before reconnecting. The limit is needed
 * because a replay may wait for a client's lock for hours.
 */
const QUIESCE_TIMEOUT = 500;
/** The number of databases that are opened in parallel. */
export const OPENED_AT_ONCE = 4;

/**
 * Connects to the cluster's databases in the local PostgreSQL, and reconnects after a connection is lost. If the
 * affected database was idle, only that database is reopened; otherwise all are. If reconnecting takes less than
 * `reconnectTimeout`, the interrupted commits, replays and rollbacks resume. Otherwise PostgreSQL is reported as down.
 */
export class Connector {
  readonly #options: LocalReplicaOptions;
  readonly #databases: DatabasesInUse;
  readonly #owner: ConnectorOwner;
  /**
   * The keys of the databases that could not be reconnected in the background. The next reconnect to the whole server
   * waits for these databases, even if they are idle.
   */
  readonly #failing = new Set<string>();
  /**
   * The databases that the current connection attempt has opened so far. They replace the contents of `#databases` only
   * when the attempt succeeds.
   */
  #opening = new Map<string, DatabaseReplica>();
  #reconnectWindow: ReconnectWindow | undefined;
  /**
   * The transactions for which `release` was called during a reconnect, each with its database's key. The call is
   * repeated after the reconnect, because the new decoder may have read these transactions again.
   */
  readonly #released = new Map<Gid, string>();
  /** Incremented whenever connecting begins or a connection is lost, so that events of old connections are ignored. */
  #generation = 0;
  #up = false;
  #problem: Error | undefined;
  #lossCause: Error | undefined;
  readonly #lifecycle = new Lifecycle();
  /** The number of parallel committers, which is chosen when connecting to PostgreSQL. */
  #lanes = 1;

  constructor(options: LocalReplicaOptions, databases: DatabasesInUse, owner: ConnectorOwner) {
    this.#options = options;
    this.#databases = databases;
    this.#owner = owner;
  }

  start(): void {
    void this.#connect();
  }

  /** Stops reconnecting. Existing connections stay open. */
  stop(): void {
    this.#lifecycle.stop();
    this.#reconnectWindow?.end();
  }

  get isUp(): boolean {
    return this.#up;
  }

  get isStopped(): boolean {
    return this.#lifecycle.isStopped();
  }

  get generation(): number {
    return this.#generation;
  }

  get problem(): Error | undefined {
    return this.#problem;
  }

  get reconnectWindow(): ReconnectWindow | undefined {
    return this.#reconnectWindow;
  }

  get lanes(): number {
    return this.#lanes;
  }

  /** Lets the live slot advance past a local transaction whose changes are no longer needed. */
  release(gid: Gid, database: string): void {
    this.#databases.get(database)?.release(gid);
    if (!this.#up) this.#released.set(gid, database);
  }

  async #connect(): Promise<void> {
    let reported = '';
    while (!this.#lifecycle.isStopped()) {
      const generation = ++this.#generation;
      try {
        if (this.#reconnectWindow !== undefined) await Promise.race([this.#owner.quiesce(), pause(QUIESCE_TIMEOUT)]);
        const later = await this.#openNeeded(generation);
        const found = await this.#owner.resolveInterrupted(this.#opening);
        this.mustBeCurrent(generation);
        if (found === undefined) {
          this.giveUp();
          await this.#openRest(later.splice(0), generation);
        }
        // Skip databases that were removed from the cluster in the meantime.
        const lost = later.filter(({ known }) => this.#databases.lastKnown(known.key) !== undefined);
        this.#databases.replace(this.#opening);
        this.#opening = new Map();
        for (const [gid, database] of this.#released) this.#databases.get(database)?.release(gid);
        this.#released.clear();
        this.#up = true;
        this.#problem = undefined;
        this.#failing.clear();
        this.#databases.lost.add(lost);
        this.#options.log.info('connected to the local PostgreSQL');
        this.#owner.readinessChanged();
        if (found !== undefined) this.#endReconnectWindow();
        this.#owner.connected(found);
        return;
      } catch (error) {
        // Report the original cause. Losing one connection closes the others, which then fail with secondary errors.
        const cause = (generation === this.#generation ? undefined : this.#lossCause) ?? (error as Error);
        const { message } = cause;
        const level = error instanceof AwaitsCopy || error instanceof AwaitsPeers ? 'info' : 'warn';
        if (message !== reported) this.#options.log[level](`could not connect to the local PostgreSQL yet: ${message}`);
        reported = message;
        this.#problem = cause;
        for (const database of this.#opening.values()) database.close();
        this.#opening = new Map();
        if (ReconnectWindow.isServerDown(error)) this.giveUp();
        const delay = this.#reconnectWindow === undefined ? RECONNECT_DELAY : QUICK_RECONNECT_DELAY;
        await this.#lifecycle.sleep(delay);
      }
    }
  }

  /**
   * Opens the databases that the node needs before it can continue. Returns the others, which were idle and can be
   * reconnected in the background.
   */
  async #openNeeded(generation: number): Promise<LostDatabase[]> {
    const [firstDatabase, ...others] = await this.#options.databases();
    const { admission, order, log, database } = this.#options;
    // Open the first database before the others, because it is used to check that the server belongs to this node.
    const first = await DatabaseReplica.open({ ...this.#owner.databaseOptions(firstDatabase, generation), admission });
    this.#opening.set(firstDatabase.key, first);
    const needed: KnownDatabase[] = [];
    const later: LostDatabase[] = [];
    for (const known of others) {
      const replica = this.#databases.lastKnown(known.key);
      if (replica === undefined || this.#failing.has(known.key) || this.#owner.isBusy(replica)) needed.push(known);
      else later.push({ known, replica });
    }
    const opened = [first, ...(await this.#open(needed, generation))];
    // All databases must use the same number of parallel committers, so choose it only when all of them are open.
    if (later.length === 0) this.#lanes = await chooseLanes(opened, { order, committers: database.committers, log });
    for (const one of opened) await one.openCommitters(this.#lanes);
    this.mustBeCurrent(generation);
    return later;
  }

  async #openRest(later: readonly LostDatabase[], generation: number): Promise<void> {
    const rest = later.map(({ known }) => known);
    for (const one of await this.#open(rest, generation)) await one.openCommitters(this.#lanes);
    this.mustBeCurrent(generation);
  }

  async #open(databases: readonly KnownDatabase[], generation: number): Promise<DatabaseReplica[]> {
    const left = [...databases];
    const opened: DatabaseReplica[] = [];
    const open = async (): Promise<void> => {
      for (let next = left.shift(); next !== undefined; next = left.shift()) {
        await this.#databases.lost.settled(next.key);
        const replica = await DatabaseReplica.open(this.#owner.databaseOptions(next, generation));
        this.#opening.set(next.key, replica);
        opened.push(replica);
      }
    };
    const ends = await Promise.allSettled(Array.from({ length: OPENED_AT_ONCE }, open));
    const failed = ends.find((one) => one.status === 'rejected');
    if (failed !== undefined) throw failed.reason;
    return opened;
  }

  mustBeCurrent(generation: number): void {
    if (generation !== this.#generation || this.#lifecycle.isStopped())
      throw new Error('connection lost while connecting');
  }

  /**
   * Closes all connections and begins to reconnect. Pass false as `isLost` if the problem is more than a lost
   * connection. PostgreSQL is then reported as down immediately, without waiting for the reconnect.
   */
  onClosed(error: Error, generation: number, isLost = true): void {
    if (generation !== this.#generation || this.#lifecycle.isStopped()) return;
    this.#generation += 1;
    this.#lossCause = error;
    this.#problem = error;
    const what = isLost ? 'lost a connection to the local PostgreSQL' : 'the local PostgreSQL can no longer be used';
    this.#options.log.error(`${what}: ${error.message}`);
    const wasUp = this.#up;
    this.#up = false;
    for (const database of [...this.#databases.values(), ...this.#opening.values()]) database.close();
    if (!wasUp) return; // #connect is running, and will retry
    // Commits in flight may have been lost with the connection. Stop the committer, so that no later commit overtakes
    // them.
    this.#owner.stopCommits();
    if (isLost && !this.#owner.isRecovering())
      this.#reconnectWindow = new ReconnectWindow(this.#owner.commits.keys(), this.#options.reconnectTimeout, () =>
        this.giveUp(),
      );
    else this.#owner.down();
    this.#lifecycle.after(this.#reconnectWindow === undefined ? RECONNECT_DELAY : 0, () => void this.#connect());
  }

  /**
   * Reports PostgreSQL as down, if that report was being delayed for a reconnect. Called when reconnecting takes too
   * long, or when the interrupted work cannot be resumed.
   */
  giveUp(): void {
    if (this.#reconnectWindow === undefined) return;
    this.#endReconnectWindow();
    this.#owner.down();
  }

  #endReconnectWindow(): void {
    this.#reconnectWindow?.end();
    this.#reconnectWindow = undefined;
  }

  /**
   * Handles a lost connection to one database. If that database was idle and is not the first database, the other
   * databases stay connected. This case is common: before a script drops a database, it terminates all sessions there,
   * including the proxy's.
   */
  onDatabaseClosed(database: KnownDatabase, error: Error, generation: number): void {
    const { key } = database;
    const replica = this.#databases.get(key);
    const isOnlyThis =
      this.#up && generation === this.#generation && replica !== undefined && replica !== this.#databases.firstDatabase;
    if (!isOnlyThis || this.#owner.isBusy(replica)) return this.onClosed(error, generation);
    this.#options.log.warn({ database: database.name }, `reconnecting to a database: ${error.message}`);
    this.#databases.delete(key);
    this.#databases.lost.add([{ known: database, replica }]);
  }

  async reconnect(database: KnownDatabase): Promise<void> {
    const { key } = database;
    const generation = this.#generation;
    try {
      await this.add(database);
    } catch (error) {
      // Ignore the failure if the whole server is being reconnected, or if the database is about to be dropped.
      if (generation !== this.#generation || !this.#databases.lost.all.has(key)) return;
      this.#failing.add(key);
      this.onClosed(error as Error, generation);
      return;
    }
    this.#options.database.safetyChanged?.();
    this.#options.events.jobsChanged(key);
  }

  async add(database: KnownDatabase, created?: NewDatabaseOptions): Promise<void> {
    const generation = this.#generation;
    const isInUse = () => this.#up && generation === this.#generation;
    let isAdded = false;
    const options = this.#owner.databaseOptions(database, generation);
    const replica = await DatabaseReplica.open({
      ...options,
      isNew: created !== undefined,
      isUnwanted: created?.isUnwanted,
      closed: (error) => {
        if (isAdded) options.closed(error);
      },
    });
    try {
      await replica.committers.lanesAreReady();
      await replica.openCommitters(this.#lanes);
      if (!isInUse()) throw new Error('the connection to the local PostgreSQL was lost');
    } catch (error) {
      replica.close();
      throw error;
    }
    isAdded = true;
    for (const entry of this.#owner.commits.values())
      if (entry.database === database.key) replica.onCommitting(entry.gid);
    this.#databases.set(database.key, replica);
    this.#owner.readinessChanged();
  }
}

/** The server is waiting for a copy of another node's data. This is normal for a joining node. */
export class AwaitsCopy extends Error {
  override readonly name = 'AwaitsCopy';

  constructor() {
    super("this PostgreSQL has never been part of the cluster, and will receive a copy of another node's data");
  }
}

/** The server is not used until other nodes have confirmed its data. This is normal at a cluster's first start. */
export class AwaitsPeers extends Error {
  override readonly name = 'AwaitsPeers';
}
