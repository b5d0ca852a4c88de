import type { ClientName, StatementTimes } from '../commit/core/types.ts';
import type { Gid, Lsn } from '../runtime/ids.ts';
import { takesSnapshot, type StatementKind } from '../sql/kinds.ts';
import type { HashedSideEffects, WordHashes } from '../sql/side-effects.ts';
import type { InjectedSegment } from './backend/segments.ts';
import type { ClientText } from './backend/statements.ts';
import { FastPath } from './commit/fast-path.ts';
import { TransactionLocks } from './features/advisory-locks/transaction-locks.ts';
import { SchemaChanges } from './features/schema/ddl-state.ts';
import { TransactionLease } from './features/lease/lease-state.ts';
import { CachedSearchPath } from './features/lease/search-path-state.ts';
import { SequenceTurnState } from './features/sequences/sequence-state.ts';

/** Facts that stay true until the transaction ends, even after ROLLBACK TO SAVEPOINT. */
type Mark =
  /** The transaction has run SET TRANSACTION SNAPSHOT, so the age of its snapshot is unknown. */
  | 'imported snapshot'
  /** The transaction may have savepoints. */
  | 'savepoints'
  /** A statement has run while the node was outside the cluster. */
  | 'ran outside'
  /** The text of a statement shows that it may have locked rows or tables. */
  | 'may have locked'
  /** An UPDATE or DELETE has changed no row. It may have locked a row that failed the recheck of its condition. */
  | 'changed no row'
  /** A statement may have switched foreign key checks off and on again. */
  | 'may skip checks'
  /**
   * A statement has made the transaction impossible to prepare, for example by exporting a snapshot. The catalogs do
   * not reveal this.
   */
  | 'unpreparable'
  /** The transaction contains LISTEN or UNLISTEN (session/features/notifications/listening.ts). */
  | 'listens'
  /** The client has asked for the gid. */
  | 'gid revealed';

/** A client's PREPARE TRANSACTION. */
interface ClientPrepared {
  readonly name: ClientName;
  /** True if the transaction wrote nothing. It was assigned a transaction ID only so that it can be prepared. */
  readonly onlyReads: boolean;
  /**
   * The OIDs of the sequences that need no further allocation: separate transactions have already allocated to this
   * node the values that this transaction used.
   */
  readonly allocatedSequences: readonly number[];
}

/** The statements that the proxy sends directly before the probe. */
interface BeforeProbe {
  /** Fires the deferred triggers that may take advisory locks. */
  readonly earlyTriggers: InjectedSegment | undefined;
  /** Carries out the ON COMMIT clauses of temporary tables. */
  readonly onCommit: InjectedSegment | undefined;
}

/** The state of the current transaction. The object is replaced when the transaction ends, so nothing carries over. */
export class Transaction {
  readonly lease = new TransactionLease();
  readonly schema = new SchemaChanges();
  readonly advisory = new TransactionLocks();
  readonly sequenceTurn: SequenceTurnState;
  readonly fastPath = new FastPath();
  readonly searchPath = new CachedSearchPath();
  /** The access mode that BEGIN or SET has specified. If in doubt, it is 'read write'. */
  accessMode: 'read only' | 'read write' | undefined;
  /** Whether the isolation level that BEGIN or SET has specified is SERIALIZABLE. */
  isSerializable: boolean | undefined;
  /** The client's text that commits the transaction, or null if a Sync or FunctionCall does. */
  endedBy: ClientText | null | undefined;
  #marks: Set<Mark> | undefined;
  #gid: Gid | undefined;
  #startLsn: Lsn | undefined;
  #startedAt: number | undefined;
  readonly #createdAt = performance.now();
  #hasRun = false;
  #hasAnalyzed = false;
  #hasTableLockPriority = false;
  #clientPrepared: ClientPrepared | undefined;
  #beforeProbe: BeforeProbe | undefined;

  constructor(sequenceTurn = new SequenceTurnState()) {
    this.sequenceTurn = sequenceTurn;
  }

  /** Undefined until the transaction first needs a gid. */
  get gid(): Gid | undefined {
    return this.#gid;
  }

  /** The WAL position before the first statement. */
  get startLsn(): Lsn | undefined {
    return this.#startLsn;
  }

  /** The milliseconds since the first statement was sent. */
  get age(): number {
    return this.#startedAt === undefined ? 0 : performance.now() - this.#startedAt;
  }

  /** A time before the transaction's first statement. */
  get since(): number {
    return this.#startedAt ?? this.#createdAt;
  }

  get times(): StatementTimes {
    const { changedAt } = this.schema;
    return { startedAt: this.#startedAt ?? changedAt ?? 0, schemaChangedAt: changedAt };
  }

  /** True after a statement other than SET: the transaction may have written, and may have a snapshot. */
  get hasRun(): boolean {
    return this.#hasRun;
  }

  /** Like `hasRun`, but also true after importing a snapshot, or after the Parse, Bind or Describe of a query. */
  get mayHaveSnapshot(): boolean {
    return this.#hasRun || this.#hasAnalyzed || this.isMarked('imported snapshot');
  }

  /** True if the transaction locks whole tables, which protects it from being aborted by younger transactions. */
  get hasTableLockPriority(): boolean {
    return this.#hasTableLockPriority;
  }

  get clientPrepared(): ClientPrepared | undefined {
    return this.#clientPrepared;
  }

  get beforeProbe(): BeforeProbe | undefined {
    return this.#beforeProbe;
  }

  /** True if this object must be replaced as soon as the transaction ends, rather than when the next one begins. */
  get needsCleanup(): boolean {
    return (
      this.#hasTableLockPriority ||
      this.lease.isUsed ||
      this.searchPath.isCached ||
      this.isMarked('gid revealed') ||
      (this.accessMode ?? this.isSerializable) !== undefined
    );
  }

  isMarked(mark: Mark): boolean {
    return this.#marks?.has(mark) === true;
  }

  mark(mark: Mark): void {
    (this.#marks ??= new Set()).add(mark);
  }

  /** Assigns the gid, unless the transaction already has one. Returns the gid in effect. */
  assignGid(gid: Gid): Gid {
    return (this.#gid ??= gid);
  }

  startsAt(position: Lsn): void {
    this.#startLsn ??= position;
    this.#startedAt ??= performance.now();
  }

  /** Records that a statement other than SET is about to be sent. */
  willRun(sideEffects: HashedSideEffects | undefined, words: WordHashes | undefined): void {
    this.#hasRun = true;
    this.fastPath.add(sideEffects, words);
  }

  /** Records that a Parse, Bind or Describe is about to be sent. PostgreSQL may analyze the statement at each. */
  willAnalyze(kind: StatementKind): void {
    this.#hasAnalyzed ||= takesSnapshot(kind);
  }

  willLockTables(): void {
    this.#hasTableLockPriority = true;
  }

  lostConflict(): void {
    this.#hasTableLockPriority = false;
  }

  willPrepareForClient(request: ClientPrepared): void {
    this.#clientPrepared = request;
  }

  willProbe(after: BeforeProbe): void {
    this.#beforeProbe = after;
  }
}
