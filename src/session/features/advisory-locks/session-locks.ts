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

/** The session ends because others may be given its locks. */
export const LOCKS_LOST = new PgError(
  '57P01',
  'terminating connection because this node may have left the cluster and lost the advisory locks of this session',
  {
    severity: 'FATAL',
    hint: 'Reconnect to any member, and take the locks again. Uncommitted transactions are rolled back.',
  },
);

/**
 * What one session has of the cluster's advisory locks. PostgreSQL counts how often a session took a lock, knows
 * savepoints, and says what it still holds; here stands only what the cluster has granted, so that it can be given back
 * when PostgreSQL holds it no more. A session that never locks pays nothing: all flags stay false.
 */
export class SessionLocks {
  /** Something was run that may have let go of locks, and PostgreSQL has not been asked what is left. */
  dirty = false;
  /** Some of them end with the transaction in progress. */
  #untilEnd = false;
  #postponed = false;
  readonly #held = new Map<string, HeldLock>();
  /** By key: whether the first call for a lock that is held was for the transaction only. */
  readonly #kinds = new Map<string, boolean>();
  readonly #open: () => LockSession | undefined;
  #session: LockSession | undefined;
  /** Of the statement in progress, or the transaction, that takes locks of its own accord. */
  #unforeseen: UnforeseenLocks | undefined;
  /** Taken by a statement that was undone; PostgreSQL may hold them still. */
  #disowned: readonly HeldLock[] = [];
  /** A statement was undone for want of a lock, and may be run again. */
  #undone = false;
  #excused: string | undefined;
  /** True if the cluster has granted all locks that the followed statements have taken. */
  #isClaimed = false;

  constructor(cluster: ClusterLocks | undefined, database: string, lost: (error: PgError) => void) {
    this.#open = () => cluster?.open(database, lost);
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

  /** False when others may have been given what this session believes to hold. */
  get isSure(): boolean {
    return this.#held.size === 0 || this.#session?.isSure === true;
  }

  has({ key, shared }: HeldLock): boolean {
    return this.#held.has(nameOf(key, shared));
  }

  /** A call is about to take a key. Answers whether the session has it then both for itself and for its transaction. */
  mixesKinds(key: string, transaction: boolean): boolean {
    const isHeld = (one: string): boolean => this.#held.has(nameOf(one, true)) || this.#held.has(nameOf(one, false));
    if (isHeld(key)) return this.#kinds.get(key) === !transaction;
    if (this.#kinds.size > 2 * this.#held.size)
      for (const one of this.#kinds.keys()) if (!isHeld(one)) this.#kinds.delete(one);
    this.#kinds.set(key, transaction);
    return false;
  }

  acquire(lock: HeldLock, options: AcquireOptions, wake: () => void): LockWait {
    this.#session ??= this.#open();
    if (this.#session === undefined) throw new Error('advisory locks are not coordinated in this cluster');
    return this.#session.acquire(lock.key, lock.shared, options, wake);
  }

  /** Before a statement that may take locks of its own accord; see unforeseen.ts. */
  follow(options: Omit<UnforeseenOptions, 'took'>): void {
    this.#session ??= this.#open();
    this.#undone = this.#isClaimed = false;
    this.#unforeseen = this.#session?.unforeseen({
      ...options,
      took: (lock) => {
        this.granted(lock);
        this.endWithTransaction();
        // The statement may end without it.
        this.dirty = true;
      },
    });
  }

  get isFollowed(): boolean {
    return this.#unforeseen !== undefined;
  }

  get isReady(): boolean {
    return this.#unforeseen?.ready !== false;
  }

  /** Undefined where nobody has followed the statement. */
  claim(lock: HeldLock, wake: () => void): LockWait | undefined {
    return this.#unforeseen?.claim(lock, wake);
  }

  noteClaimed(): void {
    this.#isClaimed = true;
  }

  /** Whether a failure may come of a lock that another node had at the same time. Never the same one twice in a row. */
  excuses(failure: string): boolean {
    if (this.#isClaimed || failure === this.#excused || this.#unforeseen?.isContested() !== true) return false;
    this.#excused = failure;
    this.#undone = true;
    return true;
  }

  unfollow(): void {
    this.#unforeseen?.end();
    this.#unforeseen = undefined;
  }

  disown(locks: readonly HeldLock[]): void {
    this.#disowned = [...this.#disowned, ...locks];
    this.#undone = true;
    this.dirty = true;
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

  granted(lock: HeldLock): void {
    this.#held.set(nameOf(lock.key, lock.shared), lock);
  }

  /** Undefined where nothing is to be released. */
  release(locks: readonly HeldLock[], wake: () => void): LockWait | undefined {
    for (const { key, shared } of locks) this.#held.delete(nameOf(key, shared));
    if (locks.length === 0) return undefined;
    return this.#session?.release(
      locks.map(({ key, shared }) => [key, shared]),
      wake,
    );
  }

  /** PostgreSQL could not be asked: again when the client says something. */
  postpone(): void {
    this.#postponed = true;
  }

  /** The client has said something. */
  resume(): void {
    if (!this.#postponed) return;
    this.#postponed = false;
    this.dirty = true;
  }

  /** A lock was taken that ends with the transaction, or a savepoint of it. */
  endWithTransaction(): void {
    this.#untilEnd = true;
  }

  transactionEnded(): void {
    if (!this.#untilEnd) return;
    this.#untilEnd = false;
    this.dirty = true;
  }

  rolledBackToSavepoint(): void {
    if (this.#untilEnd) this.dirty = true;
  }

  /** A statement that may release locks is about to run, such as DISCARD ALL. */
  expectRelease(): void {
    if (this.#held.size > 0) this.dirty = true;
  }

  close(): void {
    this.unfollow();
    this.#session?.close();
    this.#session = undefined;
    this.#held.clear();
  }
}

const nameOf = (key: string, shared: boolean): string => `${shared ? 'shared' : 'exclusive'} ${key}`;
