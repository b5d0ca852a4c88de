import { fixGuard, switchGuard } from '../catalog/guard.ts';
import { forgetTemplate, installCatalog } from '../catalog/install.ts';
import { CHECKSUMS_SINCE } from '../commit/core/protocol-version.ts';
import { FLUSH_WAL } from '../postgres/flush-wal.ts';
import type { SafetyNames } from '../sql/names.ts';
import { loadParser } from '../sql/parser.ts';
import { PgError } from '../runtime/errors.ts';
import { parseLsn, ZERO_LSN, type Gid, type LogIndex, type Lsn, type NodeId } from '../runtime/ids.ts';
import type { Logger } from '../runtime/log.ts';
import { literal } from '../runtime/sql-text.ts';
import { ServerConnection, type ConnectionOptions } from '../postgres/connection.ts';
import { ApplyPool, type ApplyPoolOptions } from './apply/apply-pool.ts';
import type { ApplyResult } from './apply/apply-session.ts';
import { LockQueries } from './apply/lock-queries.ts';
import { SignedStatements } from './apply/signed-statements.ts';
import { roomForStandIns } from './apply/stand-in-sessions.ts';
import type { LanePositions } from '../commit/core/commit-progress.ts';
import { OriginCommitConnection, type CommitHelpers } from './commit/commit-connection.ts';
import {
  commitOrigin,
  hasRoomForLanes,
  noteCommitted,
  prepareLanes,
  readCommitPositions,
} from './commit/commit-origins.ts';
import { ControlClient } from '../postgres/control-client.ts';
import { countChangedRows, isWritten } from './databases/database-activity.ts';
import type { OwnTransactions } from './decode/own-transactions.ts';
import type { ReplicaEvents } from './events.ts';
import { DatabaseHistory } from './history/database-history.ts';
import { DatabaseSlots, type SlotUser } from './slots/database-slots.ts';
import type { Retention } from './history/history-slot.ts';
import type { HeldTransactions } from './commit/held-transactions.ts';
import { APPLICATION_NAME, applyOrigins, endWriters, holdOrigin } from './commit/origins.ts';
import type { LockSchema } from '../sql/scopes/schema.ts';
import { KnownSchema } from './databases/known-schema.ts';
import { settleLentOrigins } from './commit/lent-origins.ts';
import { subtransactionsOf } from './decode/subtransactions.ts';
import { LiveReader } from './decode/live-reader.ts';
import type { Notifications } from './notifications.ts';
import { OpenJobs } from './databases/open-jobs.ts';
import { LockCompletion } from './row-locks/lock-completion.ts';
import { SurveyPool } from './row-locks/survey-pool.ts';
import { spoolingDecoder } from './decode/spooling-decoder.ts';
import type { TransactionSpool } from './decode/spool.ts';
import { refuseOwnStandby } from './slots/standby-names.ts';

/** `examine` runs before anything in the server is changed; `adopt` marks the server as this node's. */
export interface ServerCheck {
  examine(client: ControlClient): Promise<void>;
  adopt(client: ControlClient): Promise<void>;
}

export interface DatabaseReplicaOptions {
  /** What the decision log calls it. */
  readonly key: string;
  readonly database: string;
  readonly node: NodeId;
  /** Without database and application name. */
  readonly server: Omit<ConnectionOptions, 'database' | 'applicationName'>;
  readonly secret: string;
  readonly stride: number;
  readonly apply: { readonly sessions: number; readonly statementCache: number };
  /** How many commit at a time in the order "relaxed". */
  readonly committers: number;
  readonly spool: TransactionSpool;
  readonly notifications: Notifications;
  readonly held: HeldTransactions;
  readonly standIns: ApplyPoolOptions['standIns'];
  /** Where notes about slots are kept. */
  readonly directory: string;
  readonly handedOut: () => LogIndex;
  /** What all nodes can read; see commit/core/protocol-version.ts. */
  readonly protocolVersion: () => number;
  /** Everything up to here is committed. */
  readonly committed: () => LogIndex;
  /** See KnownSchemaOptions. */
  readonly safetyChanged?: (() => void) | undefined;
  readonly rolesChanged: () => void;
  readonly retention: Retention;
  /** The address that the guard names to clients that bypass the proxy; undefined if the guard is off. */
  readonly guard: string | undefined;
  readonly log: Logger;
  readonly own: OwnTransactions;
  readonly events: ReplicaEvents;
  readonly applied: (gid: Gid, result: ApplyResult) => void;
  /** Up to where an earlier connection to this database had read the WAL. */
  readonly receivedBefore?: Lsn | undefined;
  readonly slots: SlotUser;
  /** Nobody has ever written to it. */
  readonly isNew?: boolean;
  readonly isUnwanted?: (() => boolean) | undefined;
  /** For the first database: whether this server is the one that belongs to this node. Rejects if not. */
  readonly admission?: ServerCheck | undefined;
  /** A connection is lost: everything has to be set up again. */
  readonly closed: (error: Error) => void;
}

const OWN_OID = 'SELECT oid FROM pg_catalog.pg_database WHERE datname = pg_catalog.current_database()';
const FLUSHED = 'SELECT pg_catalog.pg_current_wal_flush_lsn()::pg_catalog.text AS flushed';
const UNDEFINED_OBJECT = '42704';

const GUARD_WAITS = 'installing the guard waits for tables that are in use';

/** Everything that this program has open in one coordinated database of the local PostgreSQL. */
export class DatabaseReplica {
  readonly surveys: SurveyPool;
  readonly #options: DatabaseReplicaOptions;
  readonly #control: ControlClient;
  /** For LockQueries and the decoder, which must not wait behind other queries. */
  readonly #watch: ControlClient;
  /** Moves the history slot, which takes as long as the WAL is large. */
  readonly #keeper: ControlClient;
  readonly #schema: KnownSchema;
  readonly #jobs: OpenJobs;
  readonly #locks: LockCompletion;
  /** The replayed transactions that change the blocks of sequences. */
  readonly #claiming = new Set<Gid>();
  #spare: Promise<ServerConnection> | undefined;
  /** Opened for the first notification. */
  #notifier: Promise<ServerConnection> | undefined;
  #committers: readonly OriginCommitConnection[] = [];
  #oid = '';
  #pool!: ApplyPool;
  readonly #reader: LiveReader;
  #slots!: DatabaseSlots;
  #lockQueries!: LockQueries;
  #history!: DatabaseHistory;
  #closed = false;
  readonly #connections: ServerConnection[] = [];

  private constructor(options: DatabaseReplicaOptions) {
    this.#options = options;
    const { server, database, key, spool, own, events, log } = options;
    const client = (purpose: string) =>
      new ControlClient({ ...server, database, applicationName: `${APPLICATION_NAME} ${purpose}` });
    this.#control = client('control');
    this.#watch = client('watch');
    this.#keeper = client('history keeper');
    this.#jobs = new OpenJobs(this.#control);
    const isClosed = (): boolean => this.#closed;
    this.#reader = this.#createReader();
    this.#schema = new KnownSchema({
      control: this.#control,
      received: () => this.received,
      changed: (isChanging) => this.#pool.schemaChanged(isChanging),
      safetyChanged: options.safetyChanged,
      rolesChanged: options.rolesChanged,
      isClosed,
      log,
    });
    this.surveys = new SurveyPool(this.#surveyConnection, () => this.#slots.live);
    this.#locks = new LockCompletion({
      connection: this.#surveyConnection,
      slot: () => this.#slots.live,
      connected: (connection) => this.#keep(connection),
      key,
      spool,
      own,
      events,
      isClosed,
      log,
    });
  }

  /**
   * Connects, installs what is missing, and starts decoding. Missing slots are created in the background, and
   * `unready` says so meanwhile. Leaves nothing open when it rejects.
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
    const clients = [this.#control, this.#watch, this.#keeper];
    for (const client of clients) client.on('error', (error) => this.#onClosed(error));
    if (this.#isFrugal) this.#watch.defer();
    // Together: where these were lost to a busy server, the others wait for this node until they are there.
    await Promise.all(
      clients.filter((client) => client !== this.#watch || !this.#isFrugal).map((one) => one.connect()),
    );
    await admission?.examine(this.#control);
    if (admission !== undefined) await this.refuseOwnStandby();
    if (this.#options.isNew === true) await forgetTemplate(this.#control);
    await installCatalog(this.#control, { nodeId: node, stride, hasPassword: Boolean(this.#control.password) });
    await admission?.adopt(this.#control);
    await switchGuard((sql, values) => this.#control.ask(sql, values), this.#options.guard);
    const oid = (await this.#control.ask<{ oid: number }>(OWN_OID)).rows[0].oid.toString();
    this.#oid = oid;
    await endWriters(this.#control);
    await settleLentOrigins(this.#control);
    if (!this.#isFrugal) await this.#rollbackConnection();
    await this.readJobs();
    await this.#openPool(oid);
    this.#lockQueries = new LockQueries(this.#watch, this.#pool);
    // Any of these may change the schema, a role or a job.
    const prepared = await this.preparedGids();
    for (const gid of prepared as Gid[]) {
      this.#schema.add(gid);
      this.#schema.addRoleChange(gid);
      this.#jobs.add(gid);
    }
    // In this order no schema change is missed: an earlier commit is visible, and a later one causes another read.
    await this.#schema.read();
    this.#history = this.#createHistory(prepared);
    this.#slots = this.#createSlots();
    await this.#slots.open();
  }

  #createHistory(preparedAtStart: readonly string[]): DatabaseHistory {
    const { server, database, handedOut, committed, retention, log } = this.#options;
    return new DatabaseHistory({
      connection: { ...server, database, applicationName: `${APPLICATION_NAME} history` },
      control: this.#control,
      keeper: this.#keeper,
      slot: () => this.#slots.history,
      preparedAtStart,
      preparedNow: () => this.preparedGids(),
      flushedNow: () => this.#flushedNow(),
      handedOut,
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
      control: this.#control,
      keeper: this.#keeper,
      watch: this.#watch,
      connect: () => this.#connect('slots'),
      committed: () => this.#history.committedOrSent(),
      read: (slot) => this.#reader.begin(slot),
    });
  }

  /** See standby-names.ts. */
  refuseOwnStandby(): Promise<void> {
    return refuseOwnStandby(this.#watch);
  }

  /** Why what is written here would reach no other node; undefined when it is read. */
  get unready(): string | undefined {
    return this.#slots.unready;
  }

  /** True for all databases but the first. There may be dozens of idle ones, so they open connections on demand. */
  get #isFrugal(): boolean {
    return this.#options.admission === undefined;
  }

  #rollbackConnection(): Promise<ServerConnection> {
    this.#spare ??= this.#connect('rollback').catch((error: unknown) => {
      this.#spare = undefined;
      throw error;
    });
    return this.#spare;
  }

  get #surveyConnection(): ConnectionOptions {
    const { server, database } = this.#options;
    const settings = { default_transaction_read_only: 'off' };
    return { ...server, database, applicationName: `${APPLICATION_NAME} lock survey`, settings };
  }

  async flushWal(): Promise<void> {
    await this.#control.ask(FLUSH_WAL);
  }

  async #flushedNow(): Promise<Lsn> {
    return parseLsn((await this.#control.ask<{ flushed: string }>(FLUSHED)).rows[0].flushed);
  }

  async #connect(purpose: string): Promise<ServerConnection> {
    const { server, database } = this.#options;
    const connection = await ServerConnection.connect({
      ...server,
      database,
      applicationName: `${APPLICATION_NAME} ${purpose}`,
    });
    if (this.#closed) {
      connection.end();
      throw new PgError('08003', `the connections to database "${database}" were closed`);
    }
    this.#keep(connection);
    return connection;
  }

  /** Until the end of all: it is lost with the others, and they with it. */
  #keep(connection: ServerConnection): void {
    connection.onClose((error) => this.#onClosed(error));
    this.#connections.push(connection);
  }

  /** True if all configured committers can be used yet. Either way, prepareLanes prepares them for the next start. */
  lanesAreReady(): Promise<boolean> {
    return prepareLanes(this.#control, this.#oid, this.#options.committers);
  }

  hasRoomForLanes(databases: number): Promise<boolean> {
    return hasRoomForLanes(this.#control, this.#options.committers, databases);
  }

  /** To be called once, before anything is committed. */
  async openCommitters(lanes: number): Promise<void> {
    const oid = this.#oid;
    const committers: OriginCommitConnection[] = [];
    for (let lane = 0; lane < lanes; lane++) {
      const connection = await this.#connect('committer');
      const origin = commitOrigin(oid, lane, lanes);
      await holdOrigin(connection, this.#control, origin);
      const helpers: CommitHelpers = () => this.#pool.helpers();
      const originLost = (error: Error): void => this.#onClosed(error);
      committers.push(
        new OriginCommitConnection({ connection, origin, helpers, originLost, held: this.#options.held }),
      );
    }
    this.#committers = committers;
    // What an earlier connection was lost with.
    this.#notify();
  }

  async #openPool(oid: string): Promise<void> {
    const { server, database, secret, apply, applied, events, notifications, log } = this.#options;
    const statements = new SignedStatements(
      secret,
      (gid, statement) => this.#jobs.onStatement(gid, statement),
      (gid) => this.#claiming.add(gid),
    );
    await loadParser();
    this.#pool = await ApplyPool.connect({
      connection: { ...server, database, applicationName: `${APPLICATION_NAME} apply` },
      sessions: apply.sessions,
      standIns: this.#options.standIns,
      roomForStandIns: () => roomForStandIns(this.#control),
      atFirst: this.#isFrugal ? 1 : apply.sessions,
      statementCache: apply.statementCache,
      originPrefix: applyOrigins(oid),
      holdOrigin: (connection, origin) => holdOrigin(connection, this.#control, origin),
      statements,
      notifications,
      events,
      log,
      requiresChecksums: () => this.#options.protocolVersion() >= CHECKSUMS_SINCE,
      // What is said of jobs changes no schema.
      onDdl: (gid) => {
        if (!this.#jobs.has(gid)) this.#schema.add(gid);
      },
      onRoles: (gid) => this.#schema.addRoleChange(gid),
      cancelBackend: async (pid) => {
        await this.#watch.ask('SELECT pg_catalog.pg_cancel_backend($1)', [pid]);
      },
      applied: (gid, result) => {
        if (result.type === 'failed') {
          notifications.forget(gid);
          this.#claiming.delete(gid);
        }
        applied(gid, result);
      },
      notGrown: (error) =>
        log.warn(
          { err: error, database },
          'transactions wait because PostgreSQL accepts no more connections to replay them',
        ),
      closed: (error) => this.#onClosed(error),
    });
  }

  /** To be called before any replay: changes of jobs by this node's own transactions are not tracked. */
  readJobs(): Promise<void> {
    return this.#jobs.read();
  }

  /** Some job is still to be done here, or its end to be committed. */
  get hasJobs(): boolean {
    return this.#jobs.areLeft;
  }

  #createReader(): LiveReader {
    const { server, database, spool, notifications, protocolVersion, log } = this.#options;
    const { key, own, events, receivedBefore = ZERO_LSN } = this.#options;
    const connection = { ...server, database, applicationName: `${APPLICATION_NAME} decoder` };
    return new LiveReader({
      database,
      receivedBefore,
      decoding: () => events.decoding(key),
      log,
      mayRest: this.#isFrugal,
      control: this.#control,
      flushed: () => this.#flushedNow(),
      isWritten: () => isWritten(this.#control),
      changedRows: () => countChangedRows(this.#control, this.#oid),
      decoder: (slot, closed) =>
        spoolingDecoder({
          connection,
          slot,
          spool,
          notifications,
          protocolVersion,
          log,
          key,
          own,
          events,
          closed,
          held: this.#options.held,
          secret: this.#options.secret,
          subtransactions: subtransactionsOf(this.#watch),
          control: this.#control,
          schema: this.#schema,
          locks: this.#locks,
        }),
      closed: (error) => this.#onClosed(error),
    });
  }

  /** Nobody writes to it. */
  get rests(): boolean {
    return this.#reader.rests;
  }

  /** A transaction of this node's is about to be prepared here. */
  expectWrite(): void {
    this.#reader.expect();
  }

  #onClosed(error: Error): void {
    if (this.#closed) return;
    this.close();
    this.#options.closed(error);
  }

  /** Everything that is written from now on comes after this position in the WAL. */
  get received(): Lsn {
    return this.#reader.received;
  }

  get key(): string {
    return this.#options.key;
  }

  lockSchema(): Promise<LockSchema> {
    return this.#schema.lockSchema();
  }

  get safety(): SafetyNames {
    return this.#schema.safety;
  }

  /** A job has changed the schema. */
  schemaChanged(): Promise<void> {
    return this.#schema.changed();
  }

  forgetRoles(): void {
    this.#schema.forgetRoles();
  }

  get history(): DatabaseHistory {
    return this.#history;
  }

  get lockQueries(): LockQueries {
    return this.#lockQueries;
  }

  /** True once the decoder has checked all WAL from before the connection for writes that bypassed the proxy. */
  get hasReadWal(): boolean {
    return this.#reader.hasReadWal;
  }

  /** Brings the guard to the tables that are not in use. */
  async fixGuard(): Promise<void> {
    const left = await fixGuard((sql, values) => this.#keeper.ask(sql, values));
    if (left > 0) this.#options.log.info({ database: this.#options.database, tables: left }, GUARD_WAITS);
  }

  committer(lane: number): OriginCommitConnection {
    return this.#committers[lane];
  }

  get pool(): ApplyPool {
    return this.#pool;
  }

  /** The positions of all committers' origins, by the number of lanes. Includes databases that left the cluster. */
  commitPositions(): Promise<ReadonlyMap<number, LanePositions>> {
    return readCommitPositions(this.#control);
  }

  /** Everything up to this index is committed, in all databases. */
  noteCommitted(index: LogIndex): Promise<void> {
    return noteCommitted(this.#control, this.#oid, index);
  }

  /** The gids of everything that is prepared in this database under a name of this program. */
  async preparedGids(): Promise<string[]> {
    const { rows } = await this.#control.ask<{ gid: string }>(
      `SELECT gid FROM pg_catalog.pg_prepared_xacts WHERE database = pg_catalog.current_database() AND gid LIKE 'pgmm:%'`,
    );
    return rows.map(({ gid }) => gid);
  }

  /** Resolves when it is gone. */
  async rollbackPrepared(gid: Gid): Promise<void> {
    this.#options.notifications.forget(gid);
    this.#jobs.forget(gid);
    this.#schema.forget(gid);
    this.#claiming.delete(gid);
    try {
      await (await this.#rollbackConnection()).query(`ROLLBACK PREPARED ${literal(gid)}`);
    } catch (error) {
      if (!(error instanceof PgError) || error.sqlstate !== UNDEFINED_OBJECT) throw error;
      this.#options.log.warn({ gid }, 'the transaction to roll back is not prepared');
    }
  }

  /** The transaction's changes are not needed any more. */
  release(gid: Gid): void {
    this.#reader.finished(gid);
  }

  /** COMMIT PREPARED is about to be sent. */
  onCommitting(gid: Gid): void {
    this.#schema.committing(gid);
  }

  /** Everything up to a transaction is committed here. */
  async onCommitted(gid: Gid): Promise<void> {
    if (this.#jobs.committed(gid)) this.#options.events.jobsChanged(this.key);
    if (this.#claiming.delete(gid)) this.#options.events.sequencesChanged(this.key);
    this.#options.notifications.committed(gid);
    this.#notify();
    await this.#schema.committed(gid);
  }

  /** Delivers the notifications of committed transactions to this server's listeners. */
  #notify(): void {
    const { notifications, log, database } = this.#options;
    if (!notifications.areDue) return;
    this.#notifier ??= this.#connect('notifier');
    const notifier = this.#notifier;
    notifications.deliver(notifier).catch((error: unknown) => {
      this.#notifier = undefined;
      log.warn({ err: error, database }, 'notifications wait for a connection to PostgreSQL');
    });
  }

  close(): void {
    if (this.#closed) return;
    this.#closed = true;
    const pool = this.#pool as ApplyPool | undefined;
    const slots = this.#slots as DatabaseSlots | undefined;
    pool?.end();
    this.surveys.end();
    slots?.close();
    this.#reader.stop();
    for (const connection of this.#connections) connection.end();
    for (const client of [this.#control, this.#watch, this.#keeper]) {
      client.end().catch((error: unknown) => {
        this.#options.log.debug({ err: error }, 'could not close a control connection cleanly');
      });
    }
  }
}
