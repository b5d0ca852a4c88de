import { GuardKeeper, switchGuard, type UnguardedWrites } from '../catalog/guard.ts';
import { clearTemplateRecords, installCatalog, PUBLICATION } from '../catalog/install.ts';
import { lockedRelations } from '../catalog/model/locked-relations.ts';
import { SchemaModel } from '../catalog/model/schema-model.ts';
import type { ControlClient } from '../postgres/control-client.ts';
import { FLUSH_WAL } from '../postgres/flush-wal.ts';
import type { SafetyNames } from '../sql/names.ts';
import { loadParser } from '../sql/text/parser.ts';
import { PgError } from '../runtime/errors.ts';
import { parseLsn, ZERO_LSN, type Gid, type LogIndex, type Lsn } from '../runtime/ids.ts';
import { literal } from '../runtime/sql-text.ts';
import { Lifecycle } from '../runtime/lifecycle.ts';
import type { ServerConnection, ConnectionOptions } from '../postgres/connection.ts';
import { ApplyPool } from './apply/apply-pool.ts';
import { LockQueries } from './apply/locks/lock-queries.ts';
import { SignedStatements } from './apply/schema/signed-statements.ts';
import { roomForStandIns } from './apply/locks/stand-in-sessions.ts';
import { countChangedRows, hasWriters } from './databases/database-activity.ts';
import { DatabaseHistory } from './history/database-history.ts';
import { DatabaseSlots } from './slots/database-slots.ts';
import type { Unready } from './slots/slot-readiness.ts';
import { APPLICATION_NAME, applyOrigins, terminateWriters, holdOrigin } from './commit/origins.ts';
import type { LockSchemaChanges, SchemaCursor } from '../sql/scopes/schema.ts';
import { KnownSchema } from './databases/known-schema.ts';
import { settleLentOrigins } from './commit/lent-origins.ts';
import type { Streamed } from './decode/streamed-transactions.ts';
import { LastSchemaChange } from './decode/stale-snapshots.ts';
import { subtransactionsOf } from './decode/subtransactions.ts';
import { Backlog } from './decode/backlog.ts';
import { backlogQueries } from './decode/backlog-queries.ts';
import { ExpressReader } from './decode/express-reader.ts';
import { LiveReader } from './decode/live-reader.ts';
import { OpenJobs } from './databases/open-jobs.ts';
import { LockCompletion } from './row-locks/lock-completion.ts';
import { SurveyPool } from './row-locks/survey-pool.ts';
import { spoolingDecoder } from './decode/spooling-decoder.ts';
import { refuseOwnStandby } from './slots/standby-names.ts';
import { DatabaseCommitters } from './commit/database-committers.ts';
import { DatabaseConnections } from './databases/database-connections.ts';
import type { DatabaseReplicaOptions } from './databases/database-options.ts';

const OWN_OID = 'SELECT oid FROM pg_catalog.pg_database WHERE datname = pg_catalog.current_database()';
const FLUSHED = 'SELECT pg_catalog.pg_current_wal_flush_lsn()::pg_catalog.text AS flushed';
const UNDEFINED_OBJECT = '42704';

const GUARD_WAITS = 'installing the guard waits for tables that are in use';

/** Owns the proxy's connections, slots, decoder and apply sessions for one database of the local PostgreSQL. */
export class DatabaseReplica {
  readonly surveys: SurveyPool;
  readonly #options: DatabaseReplicaOptions;
  readonly #connections: DatabaseConnections;
  readonly #schema: KnownSchema;
  readonly #lastSchemaChange: LastSchemaChange;
  readonly #guard = new GuardKeeper((sql, values) => this.#connections.keeper.ask(sql, values));
  readonly #jobs: OpenJobs;
  readonly #locks: LockCompletion;
  /** The replayed transactions that change the allocation of sequence blocks, with the names of the sequences. */
  readonly #sequenceAllocations = new Map<Gid, readonly string[]>();
  /** The replayed transactions that leave tables to analyze. */
  readonly #analyses = new Set<Gid>();
  /** The connection that delivers notifications. It is opened when first needed. */
  #notifier: Promise<ServerConnection> | undefined;
  #committers!: DatabaseCommitters;
  #oid = '';
  #rolesChangedAt: LogIndex | undefined;
  #pool!: ApplyPool;
  readonly #reader: LiveReader;
  readonly #backlog: Backlog;
  #slots!: DatabaseSlots;
  #lockQueries!: LockQueries;
  #history!: DatabaseHistory;
  readonly #lifecycle = new Lifecycle();

  private constructor(options: DatabaseReplicaOptions) {
    this.#options = options;
    const { key, spool, own, events, log } = options;
    this.#connections = new DatabaseConnections(options, (error) => this.#onClosed(error));
    this.#jobs = new OpenJobs(this.#connections.control);
    const isClosed = (): boolean => this.#lifecycle.isStopped();
    this.#reader = this.#createReader();
    this.#backlog = this.#createBacklog();
    this.#lastSchemaChange = new LastSchemaChange(this.#connections.control, log);
    this.#schema = new KnownSchema({
      model: new SchemaModel(this.#connections.control),
      lockedRelations: (gid) => lockedRelations(this.#connections.control, gid),
      received: () => this.received,
      changed: (isChanging) => {
        this.#lastSchemaChange.changed(isChanging);
        this.#pool.schemaChanged(isChanging);
      },
      safetyChanged: options.safetyChanged,
      rolesChanged: () => {
        this.#rolesChangedAt = options.dispatched();
        options.rolesChanged();
      },
      isClosed,
      log,
    });
    this.surveys = new SurveyPool(this.#surveyConnection, () => this.#slots.live, options.walIndex);
    this.#locks = new LockCompletion({
      connection: this.#surveyConnection,
      slot: () => this.#slots.live,
      walIndex: options.walIndex,
      connected: (connection) => this.#connections.track(connection),
      key,
      spool,
      own,
      events,
      isClosed,
      log,
    });
  }

  /**
   * Connects, installs the proxy's missing SQL objects, and starts decoding. Missing slots are created in the
   * background, and `unready` is set meanwhile. Closes all connections if it rejects.
   */
  static async open(options: DatabaseReplicaOptions): Promise<DatabaseReplica> {
    const replica = new DatabaseReplica(options);
    try {
      await replica.#open();
      return replica;
    } catch (error) {
      replica.close();
      throw error;
    }
  }

  async #open(): Promise<void> {
    const { node, stride } = this.#options;
    const { admission } = this.#options;
    await this.#connections.open();
    await admission?.examine(this.#connections.control);
    if (admission !== undefined) await this.refuseOwnStandby();
    if (this.#options.isNew === true) await clearTemplateRecords(this.#connections.control);
    await installCatalog(this.#connections.control, {
      nodeId: node,
      stride,
      hasPassword: Boolean(this.#connections.control.password),
      typeOids: this.#options.typeOids,
      hasLocalXids: this.#options.hasLocalXids,
    });
    await admission?.adopt(this.#connections.control);
    await switchGuard((sql, values) => this.#connections.control.ask(sql, values), this.#options.guard);
    const oid = (await this.#connections.control.ask<{ oid: number }>(OWN_OID)).rows[0].oid.toString();
    this.#oid = oid;
    await terminateWriters(this.#connections.control);
    await settleLentOrigins(this.#connections.control);
    if (!this.#connections.connectsOnDemand) await this.#connections.rollbackConnection();
    await this.readJobs();
    await this.#openPool(oid);
    this.#committers = new DatabaseCommitters({
      oid,
      committers: this.#options.committers,
      connections: this.#connections,
      unprepared: this.#options.unprepared,
      helpers: () => this.#pool.helpers(),
      originLost: (error) => this.#onClosed(error),
    });
    this.#lockQueries = new LockQueries(this.#connections.watch, this.#pool);
    // Some transactions may have been prepared before this connection. Their changes are unknown, so assume that each
    // changes the schema, roles and jobs.
    const prepared = await this.preparedGids();
    for (const gid of prepared as Gid[]) {
      this.#schema.add(gid);
      this.#schema.addRoleChange(gid);
      this.#jobs.add(gid);
    }
    // Read the schema only after listing the prepared transactions, so that no schema change is missed. A change that
    // committed before the listing is visible to this read. A listed change causes another read when it commits.
    await this.#schema.read();
    this.#history = this.#createHistory(prepared);
    this.#slots = this.#createSlots();
    await this.#slots.open();
  }

  #createHistory(preparedAtStart: readonly string[]): DatabaseHistory {
    const { server, database, dispatched, committed, retention, log } = this.#options;
    return new DatabaseHistory({
      connection: { ...server, database, applicationName: `${APPLICATION_NAME} history` },
      control: this.#connections.control,
      keeper: this.#connections.keeper,
      slot: () => this.#slots.history,
      preparedAtStart,
      preparedNow: () => this.preparedGids(),
      flushedNow: () => this.#flushedNow(),
      dispatched,
      committed,
      retention,
      log,
    });
  }

  #createSlots(): DatabaseSlots {
    const { database, directory, log, slots, events, isNew = false, isUnwanted } = this.#options;
    return new DatabaseSlots({
      isNew,
      isUnwanted,
      oid: this.#oid,
      database,
      directory,
      log,
      user: slots,
      events,
      control: this.#connections.control,
      keeper: this.#connections.keeper,
      watch: this.#connections.watch,
      connect: () => this.#connections.connect('slots'),
      committed: () => this.#history.committedOrSent(),
      read: (slot) => this.#reader.begin(slot),
    });
  }

  /** Rejects if synchronous_standby_names matches the proxy's own replication connections. */
  refuseOwnStandby(): Promise<void> {
    return refuseOwnStandby(this.#connections.watch);
  }

  /** The reason why writes to this database cannot be replicated yet; undefined once its slots are ready. */
  get unready(): Unready | undefined {
    return this.#slots.unready;
  }

  get #surveyConnection(): ConnectionOptions {
    const { server, database } = this.#options;
    const settings = { default_transaction_read_only: 'off' };
    return { ...server, database, applicationName: `${APPLICATION_NAME} lock survey`, settings };
  }

  async flushWal(): Promise<void> {
    await this.#connections.control.ask(FLUSH_WAL);
  }

  async #flushedNow(): Promise<Lsn> {
    return parseLsn((await this.#connections.control.ask<{ flushed: string }>(FLUSHED)).rows[0].flushed);
  }

  /** Must be called once, before any commit. */
  async openCommitters(lanes: number): Promise<void> {
    await this.#committers.open(lanes);
    // Deliver the notifications that were still pending when an earlier connection was lost.
    this.notify();
  }

  async #openPool(oid: string): Promise<void> {
    const { server, database, secrets, apply, applied, events, notifications, log } = this.#options;
    const statements = new SignedStatements(
      secrets,
      (gid, statement) => this.#jobs.onStatement(gid, statement),
      (gid, names) => this.#sequenceAllocations.set(gid, names.concat(this.#sequenceAllocations.get(gid) ?? [])),
      this.#options.isFollower,
    );
    await loadParser();
    this.#pool = await ApplyPool.connect({
      connection: { ...server, database, applicationName: `${APPLICATION_NAME} apply` },
      sessions: apply.sessions,
      standIns: this.#options.standIns,
      roomForStandIns: () => roomForStandIns(this.#connections.control),
      initialSessions: this.#connections.connectsOnDemand ? 1 : apply.sessions,
      statementCache: apply.statementCache,
      originPrefix: applyOrigins(oid),
      holdOrigin: (connection, origin) => holdOrigin(connection, this.#connections.control, origin),
      statements,
      notifications,
      events,
      log,
      // Updates of the job queue are replayed like schema statements, but do not change the schema.
      onDdl: (gid, mayRename) => {
        if (this.#jobs.has(gid)) return;
        this.#schema.add(gid);
        events.usesSchema(gid, this.key, mayRename ? 'rename' : 'statement');
      },
      onRoles: (gid) => this.#schema.addRoleChange(gid),
      onAnalyzed: (gid) => this.#analyses.add(gid),
      cancelBackend: async (pid) => {
        await this.#connections.watch.ask('SELECT pg_catalog.pg_cancel_backend($1)', [pid]);
      },
      onCancelFailed: (error, gid) => log.info({ err: error, database, gid }, 'could not cancel a replay yet'),
      applied: (gid, result) => {
        if (result.type === 'failed') {
          notifications.forget(gid);
          this.#sequenceAllocations.delete(gid);
          this.#analyses.delete(gid);
        }
        if (result.type === 'prepared') this.#schema.prepared(gid);
        applied(gid, result);
      },
      onGrowthFailed: (error) =>
        log.warn(
          { err: error, database },
          'transactions wait because PostgreSQL accepts no more connections to replay them',
        ),
      closed: (error) => this.#onClosed(error),
    });
  }

  /**
   * Reloads the list of unfinished jobs. Must be called before replays begin, because the list may be stale: replayed
   * transactions update it, but this node's own transactions do not.
   */
  readJobs(): Promise<void> {
    return this.#jobs.read();
  }

  /** Whether the database has a job whose end is not yet committed on this node. */
  get hasJobs(): boolean {
    return this.#jobs.hasAny;
  }

  #createReader(): LiveReader {
    const { server, database, spool, notifications, log } = this.#options;
    const { key, own, events, receivedBefore = ZERO_LSN } = this.#options;
    const connection = { ...server, database, applicationName: `${APPLICATION_NAME} decoder` };
    return new LiveReader({
      database,
      receivedBefore,
      decoding: () => events.decoding(key),
      log,
      maySuspend: this.#connections.connectsOnDemand,
      control: this.#connections.control,
      flushed: () => this.#flushedNow(),
      hasWriters: () => hasWriters(this.#connections.control),
      changedRows: () => countChangedRows(this.#connections.control, this.#oid),
      decoder: (slot, closed) =>
        spoolingDecoder({
          connection,
          slot,
          spool,
          notifications,
          log,
          key,
          own,
          events,
          closed,
          isQuiet: this.#connections.connectsOnDemand,
          offers: this.#options.offers,
          unprepared: this.#options.unprepared,
          secrets: this.#options.secrets,
          onLargeStream: () => this.#backlog.watch(),
          subtransactions: subtransactionsOf(this.#connections.watch),
          control: this.#connections.control,
          schema: this.#schema,
          schemaChangedSince: (position) => this.#lastSchemaChange.mayFollow(position),
          locks: this.#locks,
        }),
      closed: (error) => this.#onClosed(error),
    });
  }

  #createBacklog(): Backlog {
    const { server, database, own, log } = this.#options;
    const connection = { ...server, database, applicationName: `${APPLICATION_NAME} express reader` };
    const slot = (): string => this.#slots.live;
    return new Backlog({
      database,
      slot,
      log,
      decoder: () => this.#reader.decoder,
      isAwaited: (gid) => own.isAwaited(gid),
      express: (from, handlers) =>
        new ExpressReader({ connection, slot: slot(), publication: PUBLICATION, from, handlers }),
      queries: backlogQueries(this.#connections.watch),
    });
  }

  /** Resolves when a client's backend should send PREPARE TRANSACTION; see Backlog. */
  beforePrepare(pid: number): Promise<void> {
    return this.#backlog.beforePrepare(pid);
  }

  /** Resolves when a large replay should take its next piece. It is delayed only for the sake of local writers. */
  async beforePiece(): Promise<void> {
    if (this.#reader.hasRecentWrites) await this.#backlog.beforePiece();
  }

  /** The large local transactions that the decoder is reading, and the bytes of WAL that it has yet to read. */
  get decoding(): { readonly streams: readonly Streamed[]; readonly unreadWal: number } {
    const streams = this.#reader.decoder?.large.filter(({ records }) => records.length > 0) ?? [];
    return { streams, unreadWal: this.#backlog.unread };
  }

  /** Whether decoding is suspended because the database is not being written to. */
  get isSuspended(): boolean {
    return this.#reader.isSuspended;
  }

  /** Resumes decoding if it is suspended, because a local transaction is about to be prepared in this database. */
  expectWrite(): void {
    this.#reader.expect();
  }

  #onClosed(error: Error): void {
    if (this.#lifecycle.isStopped()) return;
    this.close();
    this.#options.closed(error);
  }

  isDecoding(gid: Gid): boolean {
    return this.#reader.decoder?.currentGid === gid;
  }

  /** The LSN up to which the decoder has read the WAL. All future writes come after it. */
  get received(): Lsn {
    return this.#reader.received;
  }

  /** An LSN that precedes all future writes. Unlike `received`, it does not lag behind a large transaction. */
  get walPosition(): Lsn {
    const { flushed } = this.#backlog;
    return flushed > this.received ? flushed : this.received;
  }

  get name(): string {
    return this.#options.database;
  }

  get key(): string {
    return this.#options.key;
  }

  lockSchema(after: SchemaCursor | undefined): Promise<LockSchemaChanges> {
    return this.#schema.lockSchema(after);
  }

  get safety(): SafetyNames {
    return this.#schema.safety;
  }

  /** Reloads the cached schema information after a job has changed the schema. */
  schemaChanged(): Promise<void> {
    return this.#schema.changed();
  }

  /** A log index after which no commit in this database has changed roles. Undefined if none is known. */
  get rolesChangedAt(): LogIndex | undefined {
    return this.#rolesChangedAt;
  }

  forgetRoles(): void {
    this.#schema.forgetRoles();
  }

  get history(): DatabaseHistory {
    return this.#history;
  }

  /** The connection for short queries about this database. */
  get control(): Pick<ControlClient, 'ask'> {
    return this.#connections.control;
  }

  get lockQueries(): LockQueries {
    return this.#lockQueries;
  }

  /** Whether the decoder has read all WAL that existed when the proxy connected, and so has found any bypass in it. */
  get hasReadWal(): boolean {
    return this.#reader.hasReadWal;
  }

  /** Installs the guard on the tables that lack it. Tables that are in use are left for a later call. */
  async fixGuard(): Promise<void> {
    const left = await this.#guard.fix();
    if (left > 0) this.#options.log.info({ database: this.#options.database, tables: left }, GUARD_WAITS);
  }

  get unguardedWrites(): UnguardedWrites | undefined {
    return this.#guard.unguardedWrites;
  }

  get committers(): DatabaseCommitters {
    return this.#committers;
  }

  get pool(): ApplyPool {
    return this.#pool;
  }

  /** Returns the gids of the transactions that the proxy has prepared in this database. */
  async preparedGids(): Promise<string[]> {
    const { rows } = await this.#connections.control.ask<{ gid: string }>(
      `SELECT gid FROM pg_catalog.pg_prepared_xacts WHERE database = pg_catalog.current_database()
         AND gid LIKE 'pgmm:%'`,
    );
    return rows.map(({ gid }) => gid);
  }

  /** Discards the work that was to follow a transaction's commit. */
  forget(gid: Gid): void {
    this.#options.notifications.forget(gid);
    this.#jobs.forget(gid);
    this.#schema.forget(gid);
    this.#analyses.delete(gid);
    this.#sequenceAllocations.delete(gid);
  }

  /** Runs ROLLBACK PREPARED. Also succeeds if the transaction is not prepared. */
  async rollbackPrepared(gid: Gid): Promise<void> {
    this.forget(gid);
    try {
      await (await this.#connections.rollbackConnection()).query(`ROLLBACK PREPARED ${literal(gid)}`);
    } catch (error) {
      if (!(error instanceof PgError) || error.sqlstate !== UNDEFINED_OBJECT) throw error;
      this.#options.log.warn({ gid }, 'the transaction to roll back is not prepared');
    }
  }

  /** Lets the live slot advance past a local transaction whose changes are no longer needed. */
  release(gid: Gid): void {
    this.#reader.finished(gid);
  }

  /** Called just before COMMIT PREPARED is sent. */
  onCommitting(gid: Gid): void {
    this.#schema.committing(gid);
  }

  /** Called when the transaction or group and all earlier log entries are committed locally. */
  async onCommitted(gid: Gid): Promise<void> {
    const hasAnalyzed = this.#analyses.delete(gid);
    if (this.#jobs.committed(gid) || hasAnalyzed) this.#options.events.jobsChanged(this.key);
    const sequences = this.#sequenceAllocations.get(gid);
    if (this.#sequenceAllocations.delete(gid)) this.#options.events.sequencesChanged(this.key, sequences);
    this.notify();
    await this.#schema.committed(gid);
  }

  /** Delivers the notifications of committed transactions to this server's listeners. */
  notify(): void {
    const { notifications, log, database } = this.#options;
    if (!notifications.areDue) return;
    this.#notifier ??= this.#connections.connect('notifier');
    const notifier = this.#notifier;
    notifications.deliver(notifier).catch((error: unknown) => {
      this.#notifier = undefined;
      log.warn({ err: error, database }, 'notifications wait for a connection to PostgreSQL');
    });
  }

  close(): void {
    if (this.#lifecycle.isStopped()) return;
    this.#lifecycle.stop();
    const pool = this.#pool as ApplyPool | undefined;
    const slots = this.#slots as DatabaseSlots | undefined;
    pool?.end();
    this.surveys.end();
    slots?.close();
    this.#reader.stop();
    this.#backlog.stop();
    this.#connections.close();
  }
}
