import pTimeout from 'p-timeout';
import { Committer } from '../commit/committer.ts';
import type { LockSchemaChanges, SchemaCursor } from '../sql/scopes/schema.ts';
import type { ErrorReport } from '../commit/core/types.ts';
import { ZERO_LSN, type Gid, type LogIndex, type Lsn, type NodeId } from '../runtime/ids.ts';
import type { PossibleLocks, UnpreparedTransaction } from '../ports/commits.ts';
import { PgError } from '../runtime/errors.ts';
import { unqualified } from '../runtime/sql-text.ts';
import { BlockingBackends } from './apply/locks/blocking-backends.ts';
import { CommitPauses, type PausedRead, type PausePoint } from './commit/commit-pauses.ts';
import { Connector, type NewDatabaseOptions } from './databases/connector.ts';
import type { DatabaseReplica } from './database-replica.ts';
import type { DatabaseReplicaOptions } from './databases/database-options.ts';
import { DatabasesInUse } from './databases/databases-in-use.ts';
import { UnpreparedTransactions } from './commit/unprepared-transactions.ts';
import { HeadStarts } from './head-start/head-starts.ts';
import { Offers } from './head-start/offers.ts';
import { LocalHistory } from './history/local-history.ts';
import { Housekeeping } from './housekeeping.ts';
import type { KnownDatabase } from './databases/known-databases.ts';
import { LargeTransactions, type LargeTransaction } from './large-transactions.ts';
import { Notifications } from './notifications.ts';
import { OpenRequests } from './commit/open-requests.ts';
import { OwnTransactions } from './decode/own-transactions.ts';
import { ProvenCommits } from './commit/proven-commits.ts';
import { Replays } from './apply/replays.ts';
import { Requests } from './requests.ts';
import type { LocalReplicaOptions } from './replica-options.ts';
import type { Migration, RelationLock, TableUser } from '../ports/migrations.ts';
import type { ResolvedLocks } from './apply/locks/table-users.ts';
import { StandIns } from './apply/locks/stand-ins.ts';
import { OpenTransactionLocks } from './row-locks/open-locks.ts';
import { SharedWalIndex } from './row-locks/wal-index.ts';
import { Recovery } from './recovery.ts';
import { SlotReadiness } from './slots/slot-readiness.ts';

/** The maximum milliseconds to wait for commits in progress at shutdown. A hung server may never answer. */
const STOP_LIMIT = 5000;

/**
 * The cluster node's interface to the local PostgreSQL. It covers all of the cluster's databases, and is up or down as
 * a whole. Whenever the Connector has reconnected, the commit state is recovered from PostgreSQL.
 */
export class LocalReplica {
  readonly standIns: StandIns;
  readonly offers: Offers;
  readonly headStarts: HeadStarts;
  readonly history: LocalHistory;
  readonly requests: Requests;
  readonly #options: LocalReplicaOptions;
  readonly #committer: Committer;
  readonly #connector: Connector;
  readonly #databases: DatabasesInUse = new DatabasesInUse({
    isUp: () => this.#connector.isUp && !this.#connector.isStopped,
    connect: (database) => this.#connector.reconnect(database),
  });
  readonly #open = new OpenRequests();
  readonly #own: OwnTransactions;
  readonly #large: LargeTransactions;
  readonly #unprepared = new UnpreparedTransactions();
  readonly #walIndex = new SharedWalIndex();
  readonly #readiness = new SlotReadiness();
  readonly #recovery: Recovery;
  readonly #pauses: CommitPauses;
  readonly #replays: Replays;
  /** The pending notifications, by database key. */
  readonly #notifications = new Map<string, Notifications>();
  readonly #commits: ProvenCommits;
  readonly #housekeeping: Housekeeping;
  readonly #blockingBackends: BlockingBackends;

  constructor(options: LocalReplicaOptions) {
    this.#options = options;
    this.standIns = new StandIns(async (key) => (await this.#connected(key)).pool.standInSessions, options.log);
    const victim: LocalReplicaOptions['victim'] = (pid) => options.victim(pid) ?? this.standIns.victim(pid);
    this.#connector = new Connector(options, this.#databases, {
      commits: this.#open.commits,
      databaseOptions: (known, generation) => this.#databaseOptions(known, generation),
      isBusy: (replica) => this.#isBusy(replica),
      isRecovering: () => this.#recovery.current !== undefined,
      stopCommits: () => void this.#committer.stop(),
      quiesce: () => this.#recovery.quiesce(),
      resolveInterrupted: (opening) => this.#recovery.resolveInterrupted(opening),
      connected: (found) => {
        if (found === undefined) this.recover();
        else this.requests.resume(found);
        void this.#housekeeping.fixGuards();
      },
      readinessChanged: () => this.#onReadiness(),
      down: () => this.#reportDown(),
    });
    this.#committer = new Committer({
      connection: (database, lane) => this.#databases.committer(database, lane),
      committed: (index) => this.requests.onCommitted(index),
      memberCommitted: (gid) => options.events.memberCommitted(gid),
      failed: (error) => this.#onCommitFailed(error),
    });
    this.#commits = new ProvenCommits({
      lanes: () => this.#connector.lanes,
      persist: async (index) => {
        const [database] = this.#databases.values();
        await database.committers.persistCommitted(index);
      },
    });
    this.history = new LocalHistory({
      databases: this.#databases,
      isDropped: (database) => this.#connector.isUp && options.isDropped(database),
      committed: () => this.#commits.last,
    });
    this.#pauses = new CommitPauses({
      committer: this.#committer,
      generation: () =>
        this.#connector.isUp && this.#recovery.current === undefined ? this.#connector.generation : undefined,
      committed: () => this.#commits.last,
      positions: () => Promise.all([...this.#databases.values()].map((database) => database.committers.positions())),
    });
    this.offers = new Offers({
      spool: options.spool,
      from: options.headStartFrom,
      queries: (database) => this.#inUse(database).lockQueries,
      session: options.victim,
      dispatched: options.database.dispatched,
      events: options.events,
      log: options.log,
    });
    this.headStarts = new HeadStarts({
      database: (key) => (this.#connector.isUp ? this.#databases.get(key) : undefined),
      impatientTables: options.impatientTables,
      events: options.events,
      log: options.log,
    });
    this.#replays = new Replays({
      headStartOf: (gid) => this.headStarts.find(gid),
      node: options.database.node,
      conflictCheckAfter: options.conflictCheckAfter,
      victim,
      mayBeAwaited: (pid) => options.victim(pid)?.isClient === true && !options.waitsForAdvisoryLock(pid),
      events: options.events,
      log: options.log,
      open: this.#open.replays,
      databases: this.#databases,
      isUp: () => this.#connector.isUp,
      generation: () => this.#connector.generation,
    });
    this.#own = new OwnTransactions({
      isOwn: options.isOwn,
      mayCommit: options.mayCommit,
      replays: this.#replays,
      events: options.events,
    });
    this.#large = new LargeTransactions({
      databases: this.#databases,
      spool: options.spool,
      own: this.#own,
      replays: this.#open.replays,
    });
    this.requests = new Requests(options, {
      open: this.#open,
      connector: this.#connector,
      databases: this.#databases,
      committer: this.#committer,
      commits: this.#commits,
      pauses: this.#pauses,
      replays: this.#replays,
      large: this.#large,
      unprepared: this.#unprepared,
      notifications: this.#notifications,
      recovery: () => this.#recovery.current,
    });
    this.#recovery = new Recovery(options, {
      connector: this.#connector,
      databases: this.#databases,
      committer: this.#committer,
      commits: this.#commits,
      requests: this.#open,
      rollbacks: this.requests.rollbacks,
      unprepared: this.#unprepared,
    });
    this.#housekeeping = new Housekeeping({
      databases: () => (this.#connector.isUp ? this.#databases.all : undefined),
      isKnown: () => this.#recovery.current === undefined,
      isAbandoned: options.isAbandoned,
      neededHistory: options.neededHistory,
      persistCommitted: () => this.#commits.persistLast(),
      abortBackend: (pid, error) => this.abortBackend(pid, error),
      abortUndecoded: (gid, { sqlstate, message, detail, hint }) => {
        if (this.#own.isUndecoded(gid))
          options.events.undecodable(gid, new PgError(sqlstate, message, { detail, hint }));
      },
      unusable: () => {
        const { generation } = this.#connector;
        return (error) => this.#connector.onClosed(error, generation, false);
      },
      log: options.log,
    });
    this.#blockingBackends = new BlockingBackends({
      databases: () => this.#databases.values(),
      victim,
      log: options.log,
    });
  }

  /** Begins to connect to PostgreSQL, and retries until that succeeds. */
  start(): void {
    this.#connector.start();
    this.#housekeeping.start();
  }

  /** The reason why PostgreSQL is unavailable; undefined if it is available, or before the first attempt has ended. */
  get problem(): string | undefined {
    return this.failure?.message;
  }

  /** The databases that refuse writes because their slots are not ready: the reason, by database key. */
  get unready(): ReadonlyMap<string, string> {
    return this.#readiness.databases;
  }

  /** The error behind `problem`. */
  get failure(): Error | undefined {
    return this.#connector.problem;
  }

  /** An LSN up to which the WAL is known to be flushed. */
  get flushed(): Lsn | undefined {
    return this.#databases.firstDatabase?.history.flushed;
  }

  get isUp(): boolean {
    return this.#connector.isUp;
  }

  /**
   * Whether the decoders have read all WAL that existed when the proxy connected, and so have found any bypass in it.
   */
  get hasReadWal(): boolean {
    const { all, lost } = this.#databases;
    return this.#connector.isUp && lost.all.size === 0 && [...all.values()].every((database) => database.hasReadWal);
  }

  database(key: string): DatabaseReplica | undefined {
    return this.#databases.get(key);
  }

  /** Returns a database's cached state, which is available even while the database is being reconnected. */
  lastKnown(key: string): Pick<DatabaseReplica, 'walPosition' | 'safety'> | undefined {
    return this.#databases.lastKnown(key);
  }

  get databases(): readonly string[] {
    return this.#databases.allKnown.map(({ key }) => key);
  }

  /**
   * Whether this database or the first database has unfinished jobs. The first database counts because its jobs create
   * and drop the others.
   */
  hasJobs(key: string): boolean {
    return this.#databases.lastKnown(key)?.hasJobs === true || this.#databases.firstDatabase?.hasJobs === true;
  }

  /** The number of transactions that wait for an apply session, and the number of busy apply sessions. */
  get applyLoad(): { queued: number; busy: number } {
    const pools = [...this.#databases.values()].map(({ pool }) => pool);
    return { queued: sum(pools.map(({ queued }) => queued)), busy: sum(pools.map(({ busy }) => busy)) };
  }

  notificationsOf(key: string): Notifications {
    const known = this.#notifications.get(key);
    if (known !== undefined) return known;
    const created = new Notifications(this.#options.log);
    this.#notifications.set(key, created);
    return created;
  }

  #databaseOptions(known: KnownDatabase, generation: number): DatabaseReplicaOptions {
    const { key, name } = known;
    const { database, spool, log, events } = this.#options;
    return {
      ...database,
      key,
      database: name,
      spool,
      offers: this.offers,
      notifications: this.notificationsOf(key),
      unprepared: this.#unprepared,
      walIndex: this.#walIndex,
      standIns: this.standIns,
      log,
      committed: () => this.#commits.last,
      rolesChanged: () => {
        for (const replica of this.#databases.allKnown) replica.forgetRoles();
      },
      own: this.#own,
      events,
      receivedBefore: this.#databases.lastKnown(key)?.received,
      applied: (gid, result) => {
        if (generation === this.#connector.generation) this.#replays.onApplied(gid, result);
      },
      slots: {
        abortBlocker: (pid) => this.#blockingBackends.abortForSlot(pid),
        readiness: () => {
          if (generation === this.#connector.generation && this.#connector.isUp) this.#onReadiness();
        },
      },
      closed: (error) => this.#connector.onDatabaseClosed(known, error, generation),
    };
  }

  #onReadiness(): void {
    this.#options.events.readiness(this.#readiness.update(this.#databases.allKnown));
  }

  /** Waits for the work in progress to end, then reads PostgreSQL's commit state and reports it with the `up` event. */
  recover(): void {
    this.#recovery.recover();
  }

  // ---- Handling lost connections

  #reportDown(): void {
    this.#databases.replace(new Map());
    this.#open.clear();
    this.#readiness.reset();
    this.#own.forgetDecoded();
    this.#options.events.down();
  }

  #isBusy({ key, pool, unready }: DatabaseReplica): boolean {
    return pool.busy + pool.queued > 0 || unready !== undefined || this.#own.hasAnyIn(key) || this.#open.hasAnyIn(key);
  }

  // ---- Adding and removing databases

  /**
   * Adds a database that no session writes to yet. `created` is given if the database is new, and has never been
   * written to. Leaves no connection open if it rejects.
   */
  async add(database: KnownDatabase, created?: NewDatabaseOptions): Promise<void> {
    if (!this.#connector.isUp) throw new Error('the local PostgreSQL is not connected');
    if (this.#databases.lastKnown(database.key) === undefined) await this.#connector.add(database, created);
  }

  /** Disconnects from a database and forgets it. The database must have no work in progress. */
  async leave(key: string): Promise<void> {
    await this.#databases.lost.forget(key);
    const replica = this.#databases.get(key);
    this.#databases.delete(key);
    this.#notifications.delete(key);
    this.history.leave(key);
    if (replica === undefined) return;
    await replica.pool.quiesce();
    replica.close();
    this.#onReadiness();
  }

  // ---- Requests from the cluster node

  async lockWaits(): Promise<ReadonlyMap<number, readonly number[]>> {
    const [database] = this.#databases.values();
    try {
      return (await (database as DatabaseReplica | undefined)?.lockQueries.allWaits()) ?? new Map<number, never>();
    } catch (error) {
      // An empty result is harmless, because the callers poll again while they wait.
      this.#options.log.warn({ err: error }, 'could not query the waits for locks');
      return new Map();
    }
  }

  async lockSchema(database: string, after: SchemaCursor | undefined): Promise<LockSchemaChanges> {
    return await (await this.#connected(database)).lockSchema(after);
  }

  async resolveLocks(migration: Migration): Promise<ResolvedLocks> {
    const locks = await (await this.#connected(migration.database)).lockQueries.resolveLocks(migration);
    // The statement may have NOWAIT or a short lock_timeout.
    const tables = locks.all.map(([relation]) => unqualified(relation));
    await this.headStarts.free(migration.database, tables);
    return locks;
  }

  async tableUsers(database: string, locks: readonly RelationLock[]): Promise<TableUser[]> {
    const { lockQueries } = await this.#connected(database);
    return await lockQueries.tableUsers(locks, (pid) => this.#options.victim(pid));
  }

  async #connected(database: string): Promise<DatabaseReplica> {
    await this.#databases.lost.need(database);
    return this.#inUse(database);
  }

  #inUse(database: string): DatabaseReplica {
    const replica = this.#databases.get(database);
    if (replica === undefined) throw new Error(`database "${database}" is not connected`);
    return replica;
  }

  openLocks(database: string, backend: number): OpenTransactionLocks {
    const from = this.lastKnown(database)?.walPosition ?? ZERO_LSN;
    return new OpenTransactionLocks(() => this.#databases.get(database)?.surveys, backend, from);
  }

  abortBackend(pid: number, error: ErrorReport): Promise<boolean> {
    return this.#blockingBackends.abort(pid, error);
  }

  abortClientsBefore(waiter: number, error: ErrorReport): Promise<void> {
    return this.#blockingBackends.abortClientsBefore(waiter, error);
  }

  /** Makes sure that the database is being decoded, because a local transaction is about to be prepared in it. */
  expectWrite(database: string): void {
    // There is no need to await a reconnect: a newly opened database starts with its decoder running.
    void this.#databases.lost.need(database);
    this.#databases.get(database)?.expectWrite();
  }

  async beforePrepare(database: string, pid: number): Promise<void> {
    await this.#databases.get(database)?.beforePrepare(pid);
  }

  get largeTransactions(): LargeTransaction[] {
    return this.#large.list();
  }

  registerUnprepared(gid: Gid, database: string, transaction: UnpreparedTransaction): void {
    this.#unprepared.register(gid, database, transaction);
  }

  confirmUnprepared(gid: Gid, isOpen: () => void): void {
    this.#unprepared.get(gid)?.confirm(isOpen);
  }

  unregisterUnprepared(gid: Gid): void {
    this.#unprepared.unregister(gid);
  }

  /**
   * Flushes the WAL so that the decoder sees an unprepared transaction. A walsender reads only flushed WAL, and such a
   * transaction has no PREPARE TRANSACTION that would flush it.
   */
  flushUnprepared(gid: Gid): void {
    this.#databases
      .getOrFirst(this.#unprepared.databaseOf(gid) ?? '')
      ?.flushWal()
      .catch((error: unknown) => {
        this.#options.log.warn({ err: error, gid }, 'could not flush the WAL, so the transaction is decoded later');
      });
  }

  /** Records that a transaction about to be prepared may have locked rows or tables. */
  carryLocks(gid: Gid, locks: PossibleLocks): void {
    this.#own.carryLocks(gid, locks);
  }

  release(gid: Gid): void {
    this.offers.store.release(gid);
    this.#large.release(gid);
    this.#replays.release(gid);
    const database = this.#own.release(gid);
    if (database !== undefined) this.#connector.release(gid, database);
  }

  readChanges(gid: Gid, offset: number, limit: number, reader: NodeId): Promise<{ bytes: Buffer; last: boolean }> {
    return this.offers.read(gid, offset, limit) ?? this.#large.read(gid, offset, limit, reader);
  }

  /** The bytes of WAL that each of the proxy's slots retains, by slot name. */
  get retainedWal(): ReadonlyMap<string, number> {
    return this.#housekeeping.retainedWal;
  }

  /**
   * The log index up to which commits are recorded in PostgreSQL's replication origins, so that a restarted proxy would
   * know of all of them. Infinity if every commit is recorded.
   */
  get provenCommitted(): LogIndex {
    return this.#commits.proven;
  }

  /** Runs `read` while commits are paused; see CommitPauses. */
  pauseCommits<T>(limit: number, read: () => Promise<T>): Promise<PausedRead<T>> {
    return this.#pauses.run(limit, read);
  }

  pauseCommitsAt<T>(point: PausePoint, limit: number, read: (index: LogIndex) => Promise<T>): Promise<T> {
    return this.#pauses.runAt(point, limit, read);
  }

  #onCommitFailed(error: Error): void {
    this.#options.log.error({ err: error }, 'COMMIT PREPARED failed');
    this.#connector.onClosed(error, this.#connector.generation, false);
  }

  async stop(): Promise<void> {
    this.#connector.stop();
    this.#housekeeping.stop();
    this.#replays.stop();
    this.offers.stop();
    this.headStarts.stop();
    this.standIns.dropAll();
    this.history.stop();
    try {
      await pTimeout(this.#committer.stop(), { milliseconds: STOP_LIMIT, message: 'PostgreSQL does not answer' });
    } catch (error) {
      // The next start recovers the outcome of these commits.
      this.#options.log.warn(`stopping while commits are in progress: ${(error as Error).message}`);
    }
    for (const database of this.#databases.values()) database.close();
  }
}

const sum = (numbers: readonly number[]): number => numbers.reduce((total, n) => total + n, 0);
