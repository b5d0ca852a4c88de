import { GENERATED_DIFFERS } from '../../catalog/sql/generated-columns.ts';
import { namesText } from '../../commit/gid.ts';
import { PgError } from '../../runtime/errors.ts';
import type { Gid } from '../../runtime/ids.ts';
import { literal } from '../../runtime/sql-text.ts';
import type { ConnectionOptions, ServerConnection } from '../../postgres/connection.ts';
import { CommitStatements, type Members } from '../commit/commit-statements.ts';
import { connectForText } from '../../postgres/text-settings.ts';
import type { Together } from './bulk/bulk-changes.ts';
import { ClientSession, sessionsOf, toldSessions } from './role.ts';
import { bufferOf, pieces, type RemoteSource } from './pieces.ts';
import { StatementPipeline } from './pipeline.ts';
import { RecordReader } from './record-reader.ts';
import { divergence, TransactionReplay, type ReplayedDdl, type TableCache } from './transaction-replay.ts';
import { WaivedChecks } from './waived-checks.ts';

/** Where a transaction's records come from; `read` may be called again from the start. */
export type RecordSource = {
  /** Of a group: its transactions, as this node's own WAL has to name them. */
  readonly members?: readonly Gid[] | undefined;
  /** The log has committed it: there is no vote to give. */
  readonly isDecided?: boolean;
  /** And all that comes before it there is committed here. */
  readonly isNext?: boolean;
} & ({ readonly type: 'inline'; readonly data: Uint8Array } | RemoteSource);

export type ApplyResult =
  | { readonly type: 'prepared'; readonly rows: number }
  /** Rolled back; the session can be used again. */
  | { readonly type: 'failed'; readonly error: PgError }
  /** The connection is gone: whether the transaction is prepared has to be looked up. */
  | { readonly type: 'lost'; readonly error: PgError };

/** Everything is rolled back, and worth another try; `error` if that was the last. */
interface Again {
  readonly type: 'again';
  readonly error: PgError;
  /** In the same way, now that it is known by which settings, or without which constraints. */
  readonly same?: boolean;
}

export interface ApplySessionOptions {
  readonly connection: ConnectionOptions;
  /** Marks what this session writes, so that the decoder leaves it out. One session at a time may use an origin. */
  readonly origin: string;
  readonly holdOrigin: (connection: ServerConnection, origin: string) => Promise<void>;
  /** Statements that stay prepared. */
  readonly statementCache: number;
  readonly ddl: (gid: Gid, content: Buffer, ordinal: number) => ReplayedDdl;
  readonly nestedDdl: (gid: Gid, body: Buffer, ordinal: number) => ReplayedDdl & { readonly message: Buffer };
  readonly sequences: (gid: Gid, content: Buffer) => readonly string[];
  /** What a replayed transaction notifies, when it is committed; told again when it is replayed again. */
  readonly notifies: (gid: Gid, content: Buffer) => void;
  /** A replayed transaction changed the schema. */
  readonly onDdl: (gid: Gid) => void;
  /** The replay of a large transaction got on. */
  readonly onProgress: (gid: Gid) => void;
}

/** Waiting is looked at from outside. Nothing that a database or a role sets may change what is written. */
export const APPLY_SETTINGS = {
  session_replication_role: 'replica',
  deadlock_timeout: '50ms',
  synchronous_commit: 'on',
  default_transaction_read_only: 'off',
  default_transaction_isolation: 'read committed',
  default_transaction_deferrable: 'off',
  row_security: 'off',
  xmloption: 'content',
  standard_conforming_strings: 'on',
  client_min_messages: 'error',
  check_function_bodies: 'off',
  jit: 'off',
  // Plans outlive the few rows of a table that has just been made: rows are found by their key whenever there is one.
  plan_cache_mode: 'force_generic_plan',
  enable_seqscan: 'off',
  // Many rows in one statement are looked up one after the other, in the order of their origin.
  enable_hashjoin: 'off',
  enable_mergejoin: 'off',
  // No key comes twice.
  enable_memoize: 'off',
};

/** By attempt: what finds nothing because others have changed it meanwhile is worth the same again; in the end it is one by one. */
const TOGETHER: readonly Together[] = ['all', 'keyless', 'none', 'none'];
const SCHEMA_CHANGED = new PgError('40001', 'the schema changed while a transaction was being replayed');

const SESSION_UNKNOWN = new PgError('40001', 'a transaction was replayed without the settings of its session');

const DUPLICATE_OBJECT = '42710';
const QUERY_CANCELED = '57014';
/** Integrity constraint violations, serialization failures and deadlocks, cancellations. */
const SAYS_NOTHING_OF_TABLES = /^(23|40|57014)/;
/** Keys that are there twice or not at all, conflicts, and what is wrong with the server. */
const SAYS_NOTHING_OF_SESSIONS = /^(2350[35]|08|40|5[3-8])/;
/** A row that is missing can be one of several equal ones that another transaction took meanwhile. */
const MAX_ATTEMPTS = 4;
/** Bytes of changes from which on many of them can be of the same kind. */
const BULK_SIZE = 4096;
/** Several changes at a time may meet a duplicate that one after the other would not. */
const MEETS_ANOTHER = /^(23505|23P01)$/;

/** One connection that replays one transaction at a time and prepares it under its gid. */
export class ApplySession {
  readonly #options: ApplySessionOptions;
  readonly #connection: ServerConnection;
  readonly #pipeline: StatementPipeline;
  readonly #cache: TableCache = { statements: new Map(), lookups: 0 };
  readonly #commitStatements: CommitStatements;
  #stale = false;
  /** A schema change is being committed: what is looked up now may be out of date at once. */
  #changePending = false;
  #cancelled: PgError | undefined;
  /** Large transactions have told of their client's session: the next is asked for it before it is replayed. */
  #expectsSessions = false;

  private constructor(options: ApplySessionOptions, connection: ServerConnection) {
    this.#options = options;
    this.#connection = connection;
    this.#commitStatements = new CommitStatements(connection);
    this.#pipeline = new StatementPipeline(connection, options.statementCache);
  }

  static async connect(options: ApplySessionOptions): Promise<ApplySession> {
    const connection = await connectForText({ ...options.connection, settings: APPLY_SETTINGS });
    await options.holdOrigin(connection, options.origin);
    return new ApplySession(options, connection);
  }

  get pid(): number {
    return this.#connection.pid;
  }

  /** Called once when the connection is lost. */
  onClose(listener: (error: PgError) => void): void {
    this.#connection.onClose(listener);
  }

  /**
   * Some table may have changed: look everything up again. To be called before a schema change is committed, with `pending`,
   * and after it: what is being replayed meanwhile, and may have waited for it, is then looked at once more.
   */
  schemaChanged(pending = false): void {
    this.#stale = true;
    this.#changePending = pending;
  }

  /** Gives up between two pieces of a large transaction; a statement that runs has to be cancelled as well. */
  cancel(): void {
    this.#cancelled ??= new PgError('57014', 'replay was cancelled');
  }

  /** Never rejects. */
  async apply(gid: Gid, source: RecordSource): Promise<ApplyResult> {
    this.#cancelled = undefined;
    const waived = new WaivedChecks(this.#pipeline, source.isNext === true);
    for (let attempt = 1; ; attempt++) {
      if (this.#stale) this.#forget();
      const outcome = await this.#attempt(gid, source, attempt, waived);
      if (outcome.type !== 'again') return outcome;
      if (outcome.same === true) attempt -= 1;
      const cancelled = this.#cancellation();
      if (cancelled !== undefined || attempt === MAX_ATTEMPTS)
        return { type: 'failed', error: cancelled ?? outcome.error };
    }
  }

  #cancellation(): PgError | undefined {
    return this.#cancelled;
  }

  #forget(): void {
    this.#stale = this.#changePending;
    this.#cache.statements.clear();
    this.#pipeline.forget();
  }

  /** `again` when something odd was found: everything is rolled back then. */
  async #attempt(gid: Gid, source: RecordSource, attempt: number, waived: WaivedChecks): Promise<ApplyResult | Again> {
    const large = source.type === 'remote';
    const careful = attempt > 1;
    const isBulk = source.type === 'remote' || source.data.length >= BULK_SIZE;
    const together = isBulk ? TOGETHER[attempt - 1] : undefined;
    const told = source.type === 'inline' ? sessionsOf(bufferOf(source.data)) : await this.#askForSessions(source);
    if (told instanceof PgError) return { type: 'failed', error: told };
    const client = new ClientSession(this.#pipeline, told, attempt % 2 === 1);
    const replay = new TransactionReplay(
      {
        connection: this.#connection,
        pipeline: this.#pipeline,
        client,
        waived,
        cache: this.#cache,
        ddl: (content, ordinal) => this.#options.ddl(gid, content, ordinal),
        nestedDdl: (body, ordinal) => this.#options.nestedDdl(gid, body, ordinal),
        sequences: (content) => this.#options.sequences(gid, content),
        notifies: (content) => this.#options.notifies(gid, content),
        schemaChanged: () => this.#options.onDdl(gid),
      },
      { careful, large, together, isDecided: source.isDecided === true },
    );
    let error: PgError | undefined;
    try {
      replay.begin();
      await this.#feed(gid, replay, source);
      await replay.finish(namesText(gid, source.members));
      if (this.#cancelled !== undefined) throw this.#cancelled;
      // A small transaction is one write and one answer; of others every result is looked at before PREPARE.
      if (careful || large || replay.changesSchema) error = await this.#pipeline.settle();
      if (error === undefined && client.missed) return await this.#againWithSessions(SESSION_UNKNOWN);
      if (error === undefined && replay.changesSchema && this.#stale && (await replay.tablesChanged()))
        return await this.#undo('ROLLBACK', SCHEMA_CHANGED);
      if (error === undefined && replay.doubt === undefined) {
        this.#pipeline.once(`PREPARE TRANSACTION ${literal(gid)}`);
        error = await this.#pipeline.settle();
        if (error === undefined) return await this.#prepared(gid, replay);
      }
    } catch (failure) {
      const sent = await this.#pipeline.settle();
      error = failure instanceof PgError ? failure : (sent ?? new PgError('XX000', (failure as Error).message));
    }
    if (error !== undefined && replay.hasBulk && MEETS_ANOTHER.test(error.sqlstate))
      return this.#undo('ROLLBACK', error);
    if (error !== undefined && client.mayFailForRole(error)) return this.#undo('ROLLBACK', error);
    if (error !== undefined && (await this.#mayFailForSession(source, error))) return this.#againWithSessions(error);
    // The origin's UPDATE may have left the column alone, as a careful one does.
    if (error?.sqlstate === GENERATED_DIFFERS && !careful) return this.#undo('ROLLBACK', error);
    if (error !== undefined && waived.waive(error)) return this.#sameAgain(error);
    if (error !== undefined) return this.#failed(gid, waived.original(error));
    return this.#undo('ROLLBACK', divergence(replay.doubt ?? 'nothing was prepared'));
  }

  /** Of a large transaction, which most of the time has none: only where the last one had. */
  async #askForSessions(source: RemoteSource): Promise<Buffer[] | PgError> {
    if (!this.#expectsSessions) return [];
    try {
      return await toldSessions(pieces(source));
    } catch (error) {
      return error instanceof PgError ? error : new PgError('XX000', (error as Error).message);
    }
  }

  /** The message about the client's session stands behind the row that has failed, and was not read. */
  async #mayFailForSession(source: RecordSource, { sqlstate }: PgError): Promise<boolean> {
    if (source.type === 'inline' || this.#expectsSessions || this.#cancelled !== undefined) return false;
    if (this.#connection.closed !== undefined || SAYS_NOTHING_OF_SESSIONS.test(sqlstate)) return false;
    this.#expectsSessions = true;
    const told = await this.#askForSessions(source);
    this.#expectsSessions = !(told instanceof PgError) && told.length > 0;
    return this.#expectsSessions;
  }

  #againWithSessions(error: PgError): Promise<ApplyResult | Again> {
    this.#expectsSessions = true;
    return this.#sameAgain(error);
  }

  async #sameAgain(error: PgError): Promise<ApplyResult | Again> {
    const undone = await this.#undo('ROLLBACK', error);
    return undone.type === 'again' ? { ...undone, same: true } : undone;
  }

  /**
   * A row that was not found shows only here: PREPARE was sent along. A crash in the moment until it is undone would leave
   * the transaction prepared without that row, on a node whose data differed already.
   */
  async #prepared(gid: Gid, replay: TransactionReplay): Promise<ApplyResult | Again> {
    const undo = `ROLLBACK PREPARED ${literal(gid)}`;
    if (replay.doubt !== undefined) return this.#undo(undo, divergence(replay.doubt));
    if (this.#stale && !replay.changesSchema && (await this.#mayHaveChanged(replay)))
      return this.#undo(undo, SCHEMA_CHANGED);
    return { type: 'prepared', rows: replay.rows };
  }

  /** Also where that can't be told, as when a cancellation hits the look: what is prepared must not be taken for failed. */
  async #mayHaveChanged(replay: TransactionReplay): Promise<boolean> {
    try {
      return await replay.tablesChanged();
    } catch {
      return true; // if the connection is lost, undoing says so
    }
  }

  async #undo(sql: string, error: PgError): Promise<ApplyResult | Again> {
    const failure = await this.#tryQuery(sql);
    return failure === undefined ? { type: 'again', error } : { type: 'lost', error: failure };
  }

  async #feed(gid: Gid, replay: TransactionReplay, source: RecordSource): Promise<void> {
    const reader = new RecordReader();
    if (source.type === 'inline') {
      await replayAll(replay, reader.push(bufferOf(source.data), replay.takeRun));
    } else {
      for await (const bytes of pieces(source)) {
        if (this.#cancelled !== undefined) throw this.#cancelled;
        await replayAll(replay, reader.push(bytes, replay.takeRun));
        if (this.#pipeline.error !== undefined) return;
        this.#options.onProgress(gid);
      }
    }
    reader.finish();
  }

  async #failed(gid: Gid, error: PgError): Promise<ApplyResult> {
    if (this.#connection.closed !== undefined) return { type: 'lost', error };
    const rolledBack = await this.#tryQuery('ROLLBACK');
    if (rolledBack !== undefined) return { type: 'lost', error: rolledBack };
    // A statement may have failed because what it was prepared for is gone. A lost conflict says nothing of the kind.
    if (!SAYS_NOTHING_OF_TABLES.test(error.sqlstate)) this.#forget();
    if (error.sqlstate === DUPLICATE_OBJECT && (await this.#isPrepared(gid))) return { type: 'prepared', rows: 0 };
    return { type: 'failed', error };
  }

  async #isPrepared(gid: Gid): Promise<boolean> {
    try {
      return (
        (await this.#uncancelled(`SELECT 1 FROM pg_catalog.pg_prepared_xacts WHERE gid = ${literal(gid)}`)).length > 0
      );
    } catch {
      return false; // the connection is lost, which its own listener reports
    }
  }

  async #tryQuery(sql: string): Promise<PgError | undefined> {
    try {
      await this.#uncancelled(sql);
      return undefined;
    } catch (error) {
      return error as PgError;
    }
  }

  /** A cancellation that was meant for the replay may hit what cleans up after it. */
  async #uncancelled(sql: string): Promise<(string | null)[][]> {
    for (;;) {
      try {
        return await this.#connection.query(sql);
      } catch (error) {
        if ((error as PgError).sqlstate !== QUERY_CANCELED) throw error;
      }
    }
  }

  /** Commits own transactions one after the other, between two replays. */
  commitMembers(members: Members): Promise<void> {
    return this.#commitStatements.commitMembers(members);
  }

  end(): void {
    this.#connection.end();
  }
}

async function replayAll(replay: TransactionReplay, records: Iterable<Buffer>): Promise<void> {
  for (const record of records) {
    const wait = replay.record(record);
    if (wait !== undefined) await wait;
  }
}
