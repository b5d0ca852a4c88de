import { ROLE_CHANGED, SLOT } from '../../catalog/sql/constants.ts';
import { isChecksumFailure } from '../../commit/checksum.ts';
import { LEASE_TIMES } from '../../commit/core/lease-times.ts';
import { formatGidList } from '../../commit/gid.ts';
import { PgError } from '../../runtime/errors.ts';
import { faultPoint } from '../../runtime/fault-points.ts';
import type { Gid } from '../../runtime/ids.ts';
import type { Logger } from '../../runtime/log.ts';
import { literal } from '../../runtime/sql-text.ts';
import { ServerConnection, type ConnectionOptions } from '../../postgres/connection.ts';
import { CommitStatements, type GroupMembers } from '../commit/commit-statements.ts';
import type { ReplicaEvents } from '../events.ts';
import { EarlyChanges } from '../head-start/early-changes.ts';
import type { HeadStart } from '../head-start/head-start.ts';
import type { Notifications } from '../notifications.ts';
import { ATTEMPTS, retryAfter, type Attempt, type Retry } from './attempts.ts';
import { CachedTypes, NewTypes } from './schema/new-types.ts';
import { bufferOf, pieces, type RecordSource } from './pieces.ts';
import { StatementPipeline } from './pipeline.ts';
import type { ReplayMode } from './replay-context.ts';
import { RolePipeline } from './roles/role-pipeline.ts';
import { ReplayRole } from './roles/role.ts';
import { scanForSessions, sessionsOf } from './session-messages.ts';
import type { SignedStatements } from './schema/signed-statements.ts';
import type { TableCache } from './rows/statements.ts';
import { PLAN_LOOKUP } from './rows/table-info.ts';
import { divergence, TransactionReplay } from './transaction-replay.ts';
import { VerifiedChanges, type ReadChanges } from './verified-changes.ts';
import { WaivedChecks } from './rows/waived-checks.ts';

/** The state with which another session continues the attempts to replay a transaction. */
export interface NextAttempt {
  /** An index into ATTEMPTS. */
  readonly at: number;
  readonly waived: WaivedChecks;
  readonly expectsSessions: boolean;
}

/** The open transaction of an adopted head start. */
export interface BegunReplay {
  readonly replay: TransactionReplay;
  readonly waived: WaivedChecks;
  readonly changes: ReadChanges;
}

/** A head start that a replay has adopted, and the result of its `replayEarly`. */
export interface Adopted {
  readonly headStart: HeadStart;
  readonly finished: Promise<BegunReplay | undefined>;
}

export type ApplyResult =
  | { readonly type: 'prepared'; readonly rows: number }
  /** The transaction was rolled back, and the session can be used again. With `next`, another session must retry. */
  | { readonly type: 'failed'; readonly error: PgError; readonly next?: NextAttempt }
  /** The connection was lost. The caller must check whether the transaction is prepared. */
  | { readonly type: 'lost'; readonly error: PgError };

/** The result of an attempt that was rolled back and can be retried. `error` is reported if no attempt is left. */
interface RetryableFailure {
  readonly type: 'again';
  readonly error: PgError;
  readonly retry: Retry;
}

export interface ApplySessionOptions {
  readonly connection: ConnectionOptions;
  readonly holdOrigin: (connection: ServerConnection, origin: string) => Promise<void>;
  /** The maximum number of prepared statements that a session keeps. */
  readonly statementCache: number;
  readonly statements: Pick<SignedStatements, 'ddl' | 'nestedDdl' | 'sequences'>;
  /** Receives the notifications of a replayed transaction. Each attempt passes them again. */
  readonly notifications: Pick<Notifications, 'addReplayed'>;
  /** Called when a replayed transaction has changed the schema. */
  readonly onDdl: (gid: Gid, mayRename: boolean) => void;
  /** Called when a replayed transaction may have changed roles. */
  readonly onRoles: (gid: Gid) => void;
  /** Called when a replayed transaction leaves tables for this node to analyze. */
  readonly onAnalyzed?: (gid: Gid) => void;
  readonly events: Pick<ReplicaEvents, 'progress'>;
  readonly log?: Logger;
}

/**
 * The settings of an apply session. They override the defaults of the database and the role, so that those cannot
 * affect the replayed rows. Lock waits are monitored from another connection (replication/apply/locks/replay-watch.ts).
 */
export const APPLY_SETTINGS = {
  session_replication_role: 'replica',
  deadlock_timeout: '50ms',
  synchronous_commit: 'on',
  row_security: 'off',
  client_min_messages: 'error',
  check_function_bodies: 'off',
  track_counts: 'on',
  // Always find rows by their key. A sequential scan planned for a new, small table would stay cached as the table
  // grows.
  plan_cache_mode: 'force_generic_plan',
  enable_seqscan: 'off',
  // Force nested loops, so that a multi-row statement changes the rows in the same order as the origin did.
  enable_hashjoin: 'off',
  enable_mergejoin: 'off',
  // Memoize would gain nothing, because no key occurs twice in a statement.
  enable_memoize: 'off',
};

const SCHEMA_CHANGED = new PgError('40001', 'the schema changed while a transaction was being replayed');

const ERROR_REPLACED = 'a replay failed, and the rest of its changes could not be verified';

const DAMAGED_HEAD_START = 'the changes of a head start were damaged, so they are fetched again';

const SCHEMA_IN_HEAD_START = new PgError('40001', 'a transaction with a head start has changed the schema');

const SESSION_UNKNOWN = new PgError('40001', 'a transaction was replayed without the settings of its session');

/**
 * Releases session-level advisory locks, which survive ROLLBACK. A user's function may have taken such a lock and then
 * failed before releasing it.
 */
const UNLOCK = 'SELECT pg_catalog.pg_advisory_unlock_all()';
/** The flush resets the counters that catalog/sql/replay/extra-rows.sql reads. */
const ROLLBACK = `ROLLBACK; ${UNLOCK}, pg_catalog.pg_stat_force_next_flush()`;

const DUPLICATE_OBJECT = '42710';
const LOCK_NOT_AVAILABLE = '55P03';
const QUERY_CANCELED = '57014';
/** Constraint violations, serialization failures, deadlocks and cancellations do not indicate a changed table. */
const INDEPENDENT_OF_SCHEMA = /^(23|40|57014)/;
/** The minimum size of a transaction, in bytes, for combining its row changes into multi-row statements. */
const BULK_SIZE = 4096;

/**
 * The lock_timeout of a head start, in milliseconds. It allows for momentary locks, such as that for extending a table,
 * and ends long before a client's backend would look for a deadlock.
 */
const HEAD_START_LOCK_TIMEOUT = 50;

const slotOf = (origin: string | undefined): string =>
  origin === undefined ? 'standin' : `apply${/\d*$/.exec(origin)?.[0]}`;

/** One connection that replays one transaction at a time and prepares it under its gid. */
export class ApplySession {
  readonly cachedTypes = new CachedTypes();
  readonly #options: ApplySessionOptions;
  readonly #connection: ServerConnection;
  readonly #pipeline: RolePipeline;
  readonly #role: ReplayRole;
  readonly #cache: TableCache = { statements: new Map(), lookups: 0 };
  readonly #commitStatements: CommitStatements;
  /**
   * The replication origin that marks this session's writes, so that the decoder skips them. PostgreSQL allows only one
   * session at a time to use an origin.
   */
  #origin: string | undefined;
  /**
   * The number of upcoming replay attempts that must first SET `multimaster.slot`. That setting selects the helper
   * tables with which the session switches roles. When a stand-in takes over a replication origin, the count is 2: the
   * first SET runs inside the stand-in's open transaction, so a rollback could undo it.
   */
  #slotChanges = 0;
  /** True while this session is a stand-in: its transaction is open to hold locks, and no replay has begun in it. */
  #isHolding = false;
  #isEnded = false;
  #stale = false;
  /** True while a schema change is being committed. A table definition that is read meanwhile may be stale at once. */
  #changePending = false;
  #cancelled: PgError | undefined;
  /**
   * True once a large transaction has contained session messages, which carry the client's settings and role. From then
   * on, each large transaction is scanned for such messages before its replay.
   */
  #expectsSessions = false;

  private constructor(options: ApplySessionOptions, connection: ServerConnection, origin: string | undefined) {
    this.#options = options;
    this.#origin = origin;
    this.#connection = connection;
    this.#commitStatements = new CommitStatements(connection);
    this.#pipeline = new RolePipeline(new StatementPipeline(connection, options.statementCache));
    this.#role = new ReplayRole(connection, this.#pipeline);
  }

  /** Opens a session. Without a replication origin it is a stand-in, and must call `takeOrigin` before it replays. */
  static async connect(options: ApplySessionOptions, origin?: string): Promise<ApplySession> {
    // Omit search_path, because a startup parameter also becomes the setting's reset_val. An extension's script may
    // read that value, as PostGIS does, and should not find the proxy's path there.
    const settings = { ...APPLY_SETTINGS, [SLOT]: slotOf(undefined), search_path: undefined };
    const connection = await ServerConnection.connect({ ...options.connection, settings });
    try {
      if (origin === undefined) await connection.query(PLAN_LOOKUP);
      else {
        await options.holdOrigin(connection, origin);
        // This setting changes when the replication origin moves to another session. It must not be a startup
        // parameter, or RESET ALL in an extension's script could restore an outdated value.
        await connection.query(`SET ${SLOT} = ${slotOf(origin)}`);
      }
    } catch (error) {
      connection.end();
      throw error;
    }
    return new ApplySession(options, connection, origin);
  }

  /**
   * Acts as a stand-in: takes the locks listed in `records`, in a transaction that stays open for the next `apply`.
   * After a failure, the session either has the same locks as before or is closed.
   */
  async holdLocks(gid: Gid, records: Uint8Array): Promise<void> {
    try {
      await this.#addLocks(gid, records);
    } catch (error) {
      const { sqlstate } = error as PgError;
      if (this.isClosed || sqlstate === LOCK_NOT_AVAILABLE || INDEPENDENT_OF_SCHEMA.test(sqlstate)) throw error;
      // A table or its owner may have changed since this session looked it up.
      this.#stale = true;
      await this.#addLocks(gid, records);
    }
  }

  async #addLocks(gid: Gid, records: Uint8Array): Promise<void> {
    if (this.#stale) this.#clearCaches();
    const role = this.#role;
    role.begin([], ATTEMPTS[0].writer);
    const mode = { careful: false, large: false, batching: undefined, isDecided: false };
    const replay = this.#replayOf({ gid }, new WaivedChecks(role.asProxy, false), mode);
    const hasLocks = this.#isHolding;
    try {
      replay.begin(hasLocks);
      if (hasLocks) role.asProxy.once('SAVEPOINT more');
      role.asProxy.once(`SET LOCAL lock_timeout = ${LEASE_TIMES.standInLockTimeout}`);
      await new VerifiedChanges(gid, { type: 'inline', data: records }, false).feed(replay, () => undefined);
      role.asProxy.once('SET LOCAL lock_timeout = 0');
      if (hasLocks) role.asProxy.once('RELEASE more');
      const error = await this.#pipeline.settle();
      if (error !== undefined) throw error;
      this.#isHolding = true;
    } catch (error) {
      await this.#pipeline.settle();
      await this.#rollBackLocks(hasLocks ? `ROLLBACK TO more; RELEASE more; ${UNLOCK}` : ROLLBACK);
      throw error;
    }
  }

  /** Ends a stand-in's transaction. Never rejects. */
  async releaseLocks(): Promise<void> {
    if (!this.#isHolding) return;
    this.#isHolding = false;
    await this.#rollBackLocks(ROLLBACK);
  }

  /** Closes the session if the rollback fails. */
  async #rollBackLocks(rollback: string): Promise<void> {
    if ((await this.#tryQuery(rollback)) !== undefined) this.end();
  }

  /**
   * Takes over the replication origin and the `multimaster.slot` setting of the idle session `from`. That session can
   * then serve as a stand-in.
   */
  async takeOrigin(from: ApplySession): Promise<void> {
    const origin = (this.#origin = from.#origin ?? '');
    from.#origin = undefined;
    from.#expectsSessions = false;
    await from.#connection.query(
      `SELECT pg_catalog.pg_replication_origin_session_reset(); SET ${SLOT} = ${slotOf(undefined)}`,
    );
    await this.#connection.query(`SELECT pg_catalog.pg_replication_origin_session_setup(${literal(origin)})`);
    this.#slotChanges = 2;
  }

  get isClosed(): boolean {
    return this.#isEnded || this.#connection.closed !== undefined;
  }

  get pid(): number {
    return this.#connection.pid;
  }

  /** Called once when the connection is lost. */
  onClose(listener: (error: PgError) => void): void {
    this.#connection.onClose(listener);
  }

  /**
   * Invalidates the cached table definitions. Call this twice for a schema change: with `pending` true before it
   * commits, and with false afterwards. A replay in progress then checks its tables again. It may have read the old
   * definitions just before the schema change's locks blocked it.
   */
  schemaChanged(pending = false): void {
    this.#stale = true;
    this.#changePending = pending;
  }

  /**
   * Stops the replay at its next piece of changes, or before PREPARE. The caller must also cancel the running
   * statement.
   */
  cancel(): void {
    this.#cancelled ??= new PgError('57014', 'replay was cancelled');
  }

  /**
   * Replays a running transaction until its head start is adopted, and leaves the transaction open. Returns undefined
   * after a rollback, if the head start is abandoned or fails. Never rejects.
   */
  async replayEarly(headStart: HeadStart): Promise<BegunReplay | undefined> {
    if (this.#slotChanges > 0) await this.#changeSlot();
    if (this.#stale) this.#clearCaches();
    const role = this.#role;
    const [{ careful, batching, writer }] = ATTEMPTS;
    role.begin([], writer);
    const waived = new WaivedChecks(role.asProxy, false);
    const replay = this.#replayOf(headStart, waived, { careful, large: true, batching, isDecided: false }, true);
    try {
      replay.begin(false);
      role.asProxy.once(`SET LOCAL lock_timeout = ${HEAD_START_LOCK_TIMEOUT}`);
      // If a cancel request hit BEGIN, rows that were sent without waiting would be committed.
      await replay.completeBatches();
      const changes = await new EarlyChanges(headStart, replay, this.#pipeline, this.#connection).feed();
      if (headStart.is('adopted')) return { replay, waived, changes };
    } catch (error) {
      const { sqlstate, message } = error as PgError;
      const outcome = sqlstate === LOCK_NOT_AVAILABLE ? 'yielded' : 'failed';
      if (headStart.is('adopted')) headStart.hooks.ended(outcome, message);
      else headStart.abandon(outcome, message);
    }
    await this.#pipeline.settle();
    // A failed rollback means a lost connection, which the close listener reports.
    await this.#tryQuery(ROLLBACK);
    this.#clearCaches();
    return undefined;
  }

  /**
   * Continues a head start as one additional attempt. Returns undefined if the ordinary attempts must follow, so that
   * an error of the head start is never reported.
   */
  async #continue(gid: Gid, source: RecordSource, { headStart, finished }: Adopted): Promise<ApplyResult | undefined> {
    const begun = await finished;
    if (begun !== undefined) {
      faultPoint('participant.head-start.adopted');
      this.#role.asProxy.once('SET LOCAL lock_timeout = 0');
      const changes = new VerifiedChanges(gid, source, true, begun.changes);
      const outcome = await this.#complete(gid, changes, ATTEMPTS[0], begun);
      if (outcome.type === 'prepared') headStart.hooks.ended('used', undefined);
      else headStart.hooks.ended('failed', outcome.error.message);
      if (outcome.type === 'prepared' || outcome.type === 'lost') return outcome;
      if (isChecksumFailure(outcome.error)) this.#options.log?.warn({ err: outcome.error, gid }, DAMAGED_HEAD_START);
    }
    return this.#cancelled && { type: 'failed', error: this.#cancelled };
  }

  /** Replays and prepares a transaction, making the attempts that attempts.ts lists. Never rejects. */
  async apply(gid: Gid, source: RecordSource, next?: NextAttempt, adopted?: Adopted): Promise<ApplyResult> {
    this.#cancelled = undefined;
    const continued = adopted && (await this.#continue(gid, source, adopted));
    if (continued !== undefined) return continued;
    const waived = next?.waived ?? new WaivedChecks(this.#role.asProxy, source.isNext === true);
    next?.waived.moveTo(this.#role.asProxy);
    this.#expectsSessions ||= next?.expectsSessions === true;
    for (let at = next?.at ?? 0; ;) {
      if (this.#slotChanges > 0) await this.#changeSlot();
      if (this.#stale) this.#clearCaches();
      const changes = new VerifiedChanges(gid, source, true);
      const outcome = await this.#attempt(gid, changes, ATTEMPTS[at], waived);
      if (outcome.type === 'prepared' || outcome.type === 'lost') return outcome;
      if (outcome.type === 'again') {
        if (outcome.retry === 'next') at += 1;
        const cancelled = this.#cancellation();
        if (cancelled !== undefined) return { type: 'failed', error: cancelled };
        if (at < ATTEMPTS.length) {
          if (!this.cachedTypes.transactions.has(gid)) continue;
          return {
            type: 'failed',
            error: SCHEMA_CHANGED,
            next: { at, waived, expectsSessions: this.#expectsSessions },
          };
        }
      }
      const error = await changes.causeOf(outcome.error, () => this.#onPiece(gid));
      if (error !== outcome.error) this.#options.log?.warn({ err: outcome.error, gid }, ERROR_REPLACED);
      return { type: 'failed', error };
    }
  }

  /**
   * Sets `multimaster.slot` to match the session's replication origin. If the SET fails, the replay that follows fails
   * for the same reason, so the error is ignored here.
   */
  async #changeSlot(): Promise<void> {
    this.#slotChanges--;
    await this.#tryQuery(`SET ${SLOT} = ${slotOf(this.#origin)}`);
  }

  #cancellation(): PgError | undefined {
    return this.#cancelled;
  }

  #clearCaches(): void {
    this.#stale = this.#changePending;
    this.#cache.statements.clear();
    this.#pipeline.forget();
  }

  async #attempt(
    gid: Gid,
    changes: VerifiedChanges,
    attempt: Attempt,
    waived: WaivedChecks,
  ): Promise<ApplyResult | RetryableFailure> {
    const { source } = changes;
    const large = source.type === 'remote';
    const { careful } = attempt;
    const isBulk = source.type === 'remote' || source.data.length >= BULK_SIZE;
    const batching = isBulk ? attempt.batching : undefined;
    const sessions = await this.#scanForSessions(source);
    if (sessions instanceof PgError) return { type: 'failed', error: sessions };
    const role = this.#role;
    role.begin(sessions, attempt.writer);
    const replay = this.#replayOf({ gid }, waived, { careful, large, batching, isDecided: source.isDecided === true });
    replay.begin(this.#isHolding);
    this.#isHolding = false;
    return await this.#complete(gid, changes, attempt, { replay, waived });
  }

  /** Replays the changes that are left, and prepares the transaction. */
  async #complete(
    gid: Gid,
    changes: VerifiedChanges,
    attempt: Attempt,
    { replay, waived }: Pick<BegunReplay, 'replay' | 'waived'>,
  ): Promise<ApplyResult | RetryableFailure> {
    const { source } = changes;
    const role = this.#role;
    let error: PgError | undefined;
    try {
      await changes.feed(replay, () => this.#onPiece(gid));
      await replay.finish(formatGidList(gid, source.members));
      if (this.#cancelled !== undefined) throw this.#cancelled;
      // In these cases, wait for the results of all changes before sending PREPARE. Otherwise save that round trip, and
      // check the results after PREPARE.
      if (attempt.careful || source.type === 'remote' || replay.changesSchema) error = await this.#pipeline.settle();
      // Avoid a needless rollback, which would lose a head start's work or a stand-in's locks.
      if (error === undefined && role.missedSession && (await replay.needsSession())) {
        this.#expectsSessions = true;
        return await this.#undo(ROLLBACK, SESSION_UNKNOWN, 'same');
      }
      if (error === undefined && replay.changesSchema && this.#stale && (await replay.tablesChanged()))
        return await this.#undo(ROLLBACK, SCHEMA_CHANGED);
      if (error === undefined && replay.changes.rowCountMismatch === undefined) {
        role.asProxy.once(`PREPARE TRANSACTION ${literal(gid)}`);
        error = await this.#pipeline.settle();
        if (error === undefined) return await this.#prepared(gid, replay);
      }
    } catch (failure) {
      const sent = await this.#pipeline.settle();
      error = failure instanceof PgError ? failure : (sent ?? new PgError('XX000', (failure as Error).message));
    }
    if (error === undefined)
      return this.#undo(ROLLBACK, divergence(replay.changes.rowCountMismatch ?? 'nothing was prepared'));
    if (isChecksumFailure(error)) return this.#failed(gid, error);
    if (error.sqlstate === ROLE_CHANGED) {
      this.#stale = true;
      return this.#undo(ROLLBACK, SCHEMA_CHANGED);
    }
    const retry = await retryAfter({
      attempt,
      error,
      usedBulk: replay.changes.hasBulk,
      assumedIdentity: replay.changes.assumesIdentity,
      usedClientRole: role.usedClientRole,
      findSessions: () => this.#findSessions(source),
      waiveCheck: () => waived.waive(error),
      waiveKeys: () => waived.waiveKeys(error),
    });
    return retry === undefined ? this.#failed(gid, waived.original(error)) : this.#undo(ROLLBACK, error, retry);
  }

  /** A head start gets its `gid` only later, and replays no schema statement. */
  #replayOf(of: { readonly gid: Gid }, waived: WaivedChecks, mode: ReplayMode, isEarly = false): TransactionReplay {
    const statements = (): ApplySessionOptions['statements'] => {
      if (isEarly) throw SCHEMA_IN_HEAD_START;
      return this.#options.statements;
    };
    return new TransactionReplay(
      {
        role: this.#role,
        pipeline: this.#pipeline,
        waived,
        cache: this.#cache,
        types: new NewTypes(of.gid, this.cachedTypes),
        ddl: (content, ordinal) => statements().ddl(of.gid, content, ordinal, mode.isDecided),
        nestedDdl: (body, ordinal) => statements().nestedDdl(of.gid, body, ordinal, mode.isDecided),
        sequences: (content) => this.#options.statements.sequences(of.gid, content, mode.isDecided),
        notifies: (transactions) => this.#options.notifications.addReplayed(of.gid, transactions),
        schemaChanged: (mayRename) => this.#options.onDdl(of.gid, mayRename),
        rolesChanged: () => this.#options.onRoles(of.gid),
        analyzed: () => this.#options.onAnalyzed?.(of.gid),
      },
      mode,
    );
  }

  /**
   * Returns the transaction's session messages, which carry the client's settings and role. Most large transactions
   * have none. So the scan of large transactions is skipped until a replay on this connection has met such a message.
   */
  async #scanForSessions(source: RecordSource): Promise<Buffer[] | PgError> {
    try {
      if (source.type === 'inline') return sessionsOf(bufferOf(source.data));
      return this.#expectsSessions ? await scanForSessions(pieces(source)) : [];
    } catch (error) {
      return error instanceof PgError ? error : new PgError('XX000', (error as Error).message);
    }
  }

  /**
   * After a failed attempt, scans a large transaction for messages with the client's settings and role, unless that was
   * done before the attempt. Returns true if this scan finds any.
   */
  async #findSessions(source: RecordSource): Promise<boolean> {
    if (source.type === 'inline' || this.#expectsSessions) return false;
    if (this.#cancelled !== undefined || this.#connection.closed !== undefined) return false;
    this.#expectsSessions = true;
    const sessions = await this.#scanForSessions(source);
    this.#expectsSessions = !(sessions instanceof PgError) && sessions.length > 0;
    return this.#expectsSessions;
  }

  /**
   * Checks a transaction after PREPARE, and rolls it back if a row was missing or a table's definition has changed. The
   * row counts cannot be checked earlier if PREPARE was sent together with the changes.
   *
   * A crash before the rollback would leave the transaction prepared despite a missing row. That can happen only on a
   * node whose data had already diverged.
   */
  async #prepared(gid: Gid, replay: TransactionReplay): Promise<ApplyResult | RetryableFailure> {
    const undo = `ROLLBACK PREPARED ${literal(gid)}`;
    if (replay.changes.rowCountMismatch !== undefined)
      return this.#undo(undo, divergence(replay.changes.rowCountMismatch));
    if (this.#stale && !replay.changesSchema && (await this.#mayHaveChanged(replay)))
      return this.#undo(undo, SCHEMA_CHANGED);
    return { type: 'prepared', rows: replay.rows };
  }

  /**
   * Whether a table's definition may have changed during the replay. A failed or cancelled check returns true instead
   * of throwing, because the prepared transaction must be rolled back before a failure is reported.
   */
  async #mayHaveChanged(replay: TransactionReplay): Promise<boolean> {
    try {
      return await replay.tablesChanged();
    } catch {
      return true; // If the connection was lost, the caller's rollback will detect that.
    }
  }

  async #undo(sql: string, error: PgError, retry: Retry = 'next'): Promise<ApplyResult | RetryableFailure> {
    const failure = await this.#tryQuery(sql);
    return failure === undefined ? { type: 'again', error, retry } : { type: 'lost', error: failure };
  }

  /** Reports progress for each piece of a large transaction. Throws if the replay has failed or was cancelled. */
  #onPiece(gid: Gid): void {
    const error = this.#cancelled ?? this.#pipeline.error;
    if (error !== undefined) throw error;
    this.#options.events.progress(gid);
  }

  async #failed(gid: Gid, error: PgError): Promise<ApplyResult> {
    if (this.#connection.closed !== undefined) return { type: 'lost', error };
    const rolledBack = await this.#tryQuery(ROLLBACK);
    if (rolledBack !== undefined) return { type: 'lost', error: rolledBack };
    // A statement may have failed because the table that it was prepared for has changed.
    if (!INDEPENDENT_OF_SCHEMA.test(error.sqlstate)) this.#clearCaches();
    if (error.sqlstate === DUPLICATE_OBJECT && (await this.#isPrepared(gid))) return { type: 'prepared', rows: 0 };
    return { type: 'failed', error };
  }

  async #isPrepared(gid: Gid): Promise<boolean> {
    try {
      return (
        (await this.#queryDespiteCancel(`SELECT 1 FROM pg_catalog.pg_prepared_xacts WHERE gid = ${literal(gid)}`))
          .length > 0
      );
    } catch {
      return false; // The connection was lost, and the close listener reports that.
    }
  }

  async #tryQuery(sql: string): Promise<PgError | undefined> {
    try {
      await this.#queryDespiteCancel(sql);
      return undefined;
    } catch (error) {
      return error as PgError;
    }
  }

  /** Runs a cleanup query, and retries it if it is hit by a late cancel request that was meant for the replay. */
  async #queryDespiteCancel(sql: string): Promise<(string | null)[][]> {
    for (;;) {
      try {
        return await this.#connection.query(sql);
      } catch (error) {
        if ((error as PgError).sqlstate !== QUERY_CANCELED) throw error;
      }
    }
  }

  /** Commits transactions of one of this node's groups, on behalf of the committer. The session must be idle. */
  commitMembers(members: GroupMembers): Promise<void> {
    return this.#commitStatements.commitMembers(members);
  }

  end(): void {
    this.#isEnded = true;
    this.#connection.end();
  }
}
