import type { PgError } from '../../runtime/errors.ts';
import type {
  AcquireOptions,
  ClusterLocks,
  HeldLock,
  LockSession,
  LockWait,
  UnforeseenLocks,
  UnforeseenOptions,
} from '../../ports/locks.ts';
import type { LockWaitId, LockResult, ToCore } from '../calls.ts';
import type { Gid } from '../../runtime/ids.ts';

/** Implements `ClusterLocks` in a worker. */
export class RemoteLocks implements ClusterLocks {
  readonly #core: ToCore;
  readonly #sessions = new Map<number, RemoteSession>();
  #number = 0;

  constructor(core: ToCore) {
    this.#core = core;
    core.serve({
      lockAnswer: (session, wait, result) => this.#sessions.get(session)?.answer(wait, result),
      tookLock: (session, lock) => this.#sessions.get(session)?.took(lock),
      lockFailed: (session, error) => this.#sessions.get(session)?.failed(error),
      locksLost: (session, error) => this.#sessions.get(session)?.lost(error),
    });
  }

  open(database: string, lost: (error: PgError) => void): LockSession {
    const number = ++this.#number;
    const session = new RemoteSession(this.#core, number, lost, () => this.#sessions.delete(number));
    this.#sessions.set(number, session);
    this.#core.notify('openLocks', number, database);
    return session;
  }
}

class RemoteSession implements LockSession {
  readonly lost: (error: PgError) => void;
  readonly #core: ToCore;
  readonly #number: number;
  readonly #closed: () => void;
  /** The number of the current wait, used to ignore a late reply to an earlier wait. */
  #waits = 0;
  #endWait: ((result: LockResult) => void) | undefined;
  #grantsSeen = 0;
  /** The callbacks of the most recent statement whose advisory locks were not known in advance. */
  #unforeseen: UnforeseenOptions | undefined;
  #isTracked = false;
  #isClosed = false;

  constructor(core: ToCore, number: number, lost: (error: PgError) => void, closed: () => void) {
    this.#core = core;
    this.#number = number;
    this.lost = lost;
    this.#closed = closed;
  }

  get areLocksValid(): boolean {
    return !this.#isClosed && this.#core.callSync('areLocksValid', this.#number);
  }

  acquire(key: string, shared: boolean, options: AcquireOptions, wake: () => void): LockWait {
    return this.#wait(wake, (waitId) => this.#core.notify('acquire', waitId, { key, shared }, options));
  }

  release(locks: readonly (readonly [key: string, shared: boolean])[], wake: () => void): LockWait {
    return this.#wait(wake, (waitId) => this.#core.notify('release', waitId, locks));
  }

  releaseWith(gid: Gid, locks: readonly (readonly [key: string, shared: boolean])[]): void {
    this.#core.notify('releaseWith', this.#number, gid, locks);
  }

  unforeseen(options: UnforeseenOptions): UnforeseenLocks {
    const [core, number] = [this.#core, this.#number];
    this.#unforeseen = options;
    this.#isTracked = true;
    const tracked = {
      ready: false,
      confirm: (lock: HeldLock, wake: () => void) => this.#wait(wake, (waitId) => core.notify('claim', waitId, lock)),
      isContested: () => core.callSync('isContested', number),
      end: () => {
        this.#isTracked = false;
        core.notify('unfollow', number);
      },
    };
    void core.request('follow', number, options.backend).then(() => {
      tracked.ready = true;
      options.wake();
    });
    return tracked;
  }

  close(): void {
    this.#isClosed = true;
    this.#closed();
    this.#core.notify('closeLocks', this.#number);
  }

  answer(wait: number, result: LockResult): void {
    if (wait === this.#waits) this.#endWait?.(result);
  }

  /**
   * Handles the grant of a lock for which a statement waited in PostgreSQL. The session must learn of the grant even if
   * that statement has ended, or it would never release the lock.
   */
  took(lock: HeldLock): void {
    this.#grantsSeen++;
    this.#unforeseen?.granted(lock);
    this.#unforeseen?.wake();
  }

  failed(error: PgError): void {
    if (this.#isTracked) this.#unforeseen?.failed(error);
  }

  #wait(wake: () => void, begin: (waitId: LockWaitId) => void): LockWait {
    const wait = {
      result: undefined as LockWait['result'],
      cancel: (error: PgError): void => {
        if (wait.result === undefined && !this.#isClosed) end(this.#core.callSync('cancelLock', this.#number, error));
      },
    };
    const end = (result: LockResult): void => {
      if (wait.result !== undefined) return;
      wait.result = result;
      wake();
    };
    this.#endWait = end;
    begin({ session: this.#number, wait: ++this.#waits, grantsSeen: this.#grantsSeen });
    return wait;
  }
}
