import { PgError } from '../../../runtime/errors.ts';
import type {
  AcquireOptions,
  ClusterLocks,
  HeldLock,
  LockSession,
  LockWait,
  UnforeseenLocks,
  UnforeseenOptions,
} from '../../../ports/locks.ts';
import type { Gid } from '../../../runtime/ids.ts';
import { LockReportReader, type ReportedLock } from './report-reader.ts';

/**
 * The error that terminates a session which may have lost its advisory locks. The cluster could grant them to others.
 */
export const LOCKS_LOST = new PgError(
  '57P01',
  'terminating connection because this node may have left the cluster and lost the advisory locks of this session',
  {
    severity: 'FATAL',
    hint: 'Reconnect to any member, and take the locks again. Uncommitted transactions are rolled back.',
  },
);

/**
 * The advisory locks that the cluster has granted to one session. Lock counts and savepoints are left to PostgreSQL:
 * the session queries which locks its backend still holds, and releases the others in the cluster. In a session that
 * takes no advisory locks, all flags stay false and no such query runs.
 */
export class SessionLocks {
  readonly reader = new LockReportReader();
  #dirty = false;
  /** Whether some of the locks may be released when the current transaction ends. */
  #untilEnd = false;
  #postponed = false;
  readonly #held = new Map<string, HeldLock>();
  /** For each held key, whether it was first locked at transaction level (true) or at session level (false). */
  readonly #levels = new Map<string, boolean>();
  /** The held locks that statements of the current transaction have named, and acquired at transaction level only. */
  readonly #transactional = new Set<string>();
  readonly #open: () => LockSession | undefined;
  #session: LockSession | undefined;
  /** Tracks the current statement or transaction, if it may take locks that its text does not show (unforeseen.ts). */
  #unforeseen: UnforeseenLocks | undefined;
  /** The locks that the backend has reported in this transaction, and that the cluster has not been asked for. */
  readonly #unconfirmed = new Map<string, ReportedLock>();
  /**
   * The locks that a rolled-back statement took. Session-level locks survive a rollback, and must still be unlocked.
   */
  #disowned: readonly HeldLock[] = [];
  /** Whether a statement was rolled back because of an advisory lock, and may be retried. */
  #undone = false;
  #lastRetriedFailure: string | undefined;
  /** Whether the cluster has granted all locks that the backend has taken since the call of `track`. */
  #isConfirmed = false;

  constructor(cluster: ClusterLocks | undefined, database: string, lost: (error: PgError) => void) {
    this.#open = () => cluster?.open(database, lost);
  }

  /**
   * Whether the backend's locks may differ from those that the cluster has granted. `reconcileLocks` then compares
   * them.
   */
  get dirty(): boolean {
    return this.#dirty;
  }

  markDirty(): void {
    this.#dirty = true;
  }

  markClean(): void {
    this.#dirty = false;
  }

  get held(): readonly HeldLock[] {
    return [...this.#held.values()];
  }

  get any(): boolean {
    return this.#held.size > 0;
  }

  get mayEndWithTransaction(): boolean {
    return this.any && this.#untilEnd;
  }

  /** Whether the end of the transaction certainly releases all locks, provided that no function has taken any. */
  get allEndWithTransaction(): boolean {
    return this.any && !this.#dirty && this.#transactional.size === this.#held.size;
  }

  /** False if the cluster may have granted this session's locks to other sessions. */
  get areLocksValid(): boolean {
    return this.#held.size === 0 || this.#session?.areLocksValid === true;
  }

  has({ key, shared }: HeldLock): boolean {
    return this.#held.has(nameOf(key, shared));
  }

  /**
   * Records the level at which a key is about to be locked. Returns true if the session will then hold the key at both
   * session level and transaction level.
   */
  mixesLevels(key: string, transaction: boolean): boolean {
    if (!transaction) this.#transactional.clear();
    const isHeld = (one: string): boolean => this.#held.has(nameOf(one, true)) || this.#held.has(nameOf(one, false));
    if (isHeld(key)) return this.#levels.get(key) === !transaction;
    if (this.#levels.size > 2 * this.#held.size)
      for (const one of this.#levels.keys()) if (!isHeld(one)) this.#levels.delete(one);
    this.#levels.set(key, transaction);
    return false;
  }

  acquire(lock: HeldLock, options: AcquireOptions, wake: () => void): LockWait {
    this.#session ??= this.#open();
    if (this.#session === undefined) throw new Error('advisory locks are not coordinated in this cluster');
    return this.#session.acquire(lock.key, lock.shared, options, wake);
  }

  /** Starts to track a statement that may take locks which its text does not show; see unforeseen.ts. */
  track(options: Omit<UnforeseenOptions, 'granted'>): void {
    this.#session ??= this.#open();
    this.#undone = this.#isConfirmed = false;
    this.#transactional.clear();
    this.#unforeseen = this.#session?.unforeseen({
      ...options,
      granted: (lock) => {
        this.#unconfirmed.delete(nameOf(lock.key, lock.shared));
        this.granted(lock);
        this.endWithTransaction();
        // The cluster has granted the lock, but the backend may not hold it when the statement ends. Check the
        // backend's locks then, so that an unused grant is released.
        this.#dirty = true;
      },
    });
  }

  get isTracking(): boolean {
    return this.#unforeseen !== undefined;
  }

  get isReady(): boolean {
    return this.#unforeseen?.ready !== false;
  }

  /** Records a lock that the backend has taken without a grant of the cluster. */
  reported(lock: ReportedLock): void {
    const name = nameOf(lock.key, lock.shared);
    if (lock.isOfSession || !this.#unconfirmed.has(name)) this.#unconfirmed.set(name, lock);
  }

  get unconfirmedCount(): number {
    return this.#unconfirmed.size;
  }

  /** Returns the reported locks that the cluster has not been asked for, except those in `others`, and forgets all. */
  takeUnconfirmed(others: readonly HeldLock[] = []): ReportedLock[] {
    for (const { key, shared } of others) this.#unconfirmed.delete(nameOf(key, shared));
    const locks = [...this.#unconfirmed.values()];
    this.#unconfirmed.clear();
    return locks;
  }

  /** Asks the cluster for a lock that PostgreSQL has already granted. Returns undefined unless `isTracking`. */
  confirm(lock: HeldLock, wake: () => void): LockWait | undefined {
    this.#unconfirmed.delete(nameOf(lock.key, lock.shared));
    return this.#unforeseen?.confirm(lock, wake);
  }

  markConfirmed(): void {
    this.#isConfirmed = true;
  }

  /**
   * Whether a statement may have failed because another node held the same advisory lock concurrently. If so, marks the
   * statement for a retry. If the retry fails in the same way, returns false, so that the error reaches the client.
   */
  mayHaveCaused(failure: string): boolean {
    if (this.#isConfirmed || failure === this.#lastRetriedFailure || this.#unforeseen?.isContested() !== true)
      return false;
    this.#lastRetriedFailure = failure;
    this.#undone = true;
    return true;
  }

  stopTracking(): void {
    this.#unforeseen?.end();
    this.#unforeseen = undefined;
  }

  disown(locks: readonly HeldLock[]): void {
    this.#disowned = [...this.#disowned, ...locks];
    this.#undone = true;
    this.#dirty = true;
  }

  takeDisowned(): readonly HeldLock[] {
    const disowned = this.#disowned;
    this.#disowned = [];
    return disowned;
  }

  takeUndone(): boolean {
    const undone = this.#undone;
    this.#undone = false;
    return undone;
  }

  /** Records a grant. `isTransactional` is true if a statement is about to take the lock at transaction level. */
  granted(lock: HeldLock, isTransactional = false): void {
    const name = nameOf(lock.key, lock.shared);
    this.#held.set(name, lock);
    if (isTransactional) this.#transactional.add(name);
  }

  /** Releases locks in the cluster. Returns the wait for the release, or undefined if there is nothing to release. */
  release(locks: readonly HeldLock[], wake: () => void): LockWait | undefined {
    for (const { key, shared } of locks) {
      this.#held.delete(nameOf(key, shared));
      this.#transactional.delete(nameOf(key, shared));
    }
    if (locks.length === 0) return undefined;
    return this.#session?.release(
      locks.map(({ key, shared }) => [key, shared]),
      wake,
    );
  }

  /** Lets the cluster release all locks with a commit. The caller must call `release` before any other statement. */
  releaseWith(gid: Gid): void {
    this.#session?.releaseWith(
      gid,
      this.held.map(({ key, shared }) => [key, shared]),
    );
  }

  /** Called when reading the backend's locks from pg_locks has failed. The client's next message triggers a retry. */
  postpone(): void {
    this.#postponed = true;
  }

  /** Called on input from the client. If reading the backend's locks from pg_locks has failed, schedules the retry. */
  resume(): void {
    if (!this.#postponed) return;
    this.#postponed = false;
    this.#dirty = true;
  }

  /**
   * Records that PostgreSQL may release a lock when the transaction ends or rolls back to a savepoint. The backend's
   * locks must then be read again.
   */
  endWithTransaction(): void {
    this.#untilEnd = true;
  }

  transactionEnded(): void {
    this.reader.forgetCallers();
    if (this.#unconfirmed.size > 0 && this.takeUnconfirmed().some(({ isOfSession }) => isOfSession)) this.#dirty = true;
    if (!this.#untilEnd) return;
    this.#untilEnd = false;
    this.#transactional.clear();
    this.#dirty = true;
  }

  rolledBackToSavepoint(): void {
    if (this.#untilEnd) this.#dirty = true;
  }

  /** Called before a statement that may release locks, such as DISCARD ALL. */
  expectRelease(): void {
    if (this.#held.size > 0) this.#dirty = true;
  }

  close(): void {
    this.stopTracking();
    this.#session?.close();
    this.#session = undefined;
    this.#held.clear();
  }
}

const nameOf = (key: string, shared: boolean): string => `${shared ? 'shared' : 'exclusive'} ${key}`;
