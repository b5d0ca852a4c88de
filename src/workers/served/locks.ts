import type { PgError } from '../../runtime/errors.ts';
import type { ClusterLocks, HeldLock, LockSession, LockWait, UnforeseenLocks } from '../../ports/locks.ts';
import type { LockWaitId, LockCalls, LockResult, ToWorker } from '../calls.ts';

/** The advisory locks of one worker's sessions. */
export class ServedLocks {
  readonly calls: LockCalls;
  readonly #sessions = new Map<number, ServedSession>();

  constructor(worker: ToWorker, locks: ClusterLocks | undefined) {
    const of = (number: number): ServedSession => {
      const session = this.#sessions.get(number);
      if (session === undefined) throw new Error(`session ${number} has no advisory locks`);
      return session;
    };
    this.calls = {
      openLocks: (number, database) => {
        if (locks === undefined) throw new Error('advisory locks are not coordinated in this cluster');
        this.#sessions.set(number, new ServedSession(worker, number, (lost) => locks.open(database, lost)));
      },
      acquire: (waitId, lock, options) => {
        const session = of(waitId.session);
        session.wait(waitId, lock, (wake) => session.locks.acquire(lock.key, lock.shared, options, wake));
      },
      claim: (waitId, lock) => {
        const session = of(waitId.session);
        session.wait(waitId, lock, (wake) => session.unforeseen.confirm(lock, wake));
      },
      release: (waitId, held) => {
        const session = of(waitId.session);
        session.wait(waitId, undefined, (wake) => session.locks.release(held, wake));
      },
      releaseWith: (number, gid, held) => of(number).locks.releaseWith(gid, held),
      cancelLock: (number, error) => of(number).cancel(error),
      follow: (number, backend) => of(number).follow(backend),
      unfollow: (number) => of(number).unforeseen.end(),
      isContested: (number) => of(number).unforeseen.isContested(),
      areLocksValid: (number) => of(number).areLocksValid,
      closeLocks: (number) => {
        of(number).locks.close();
        this.#sessions.delete(number);
      },
    };
  }

  /** Releases the locks of a worker that has exited. All of the worker's commits must already have an outcome. */
  onWorkerExit(): void {
    for (const { locks } of this.#sessions.values()) locks.close();
    this.#sessions.clear();
  }
}

class ServedSession {
  readonly locks: LockSession;
  readonly #worker: ToWorker;
  readonly #number: number;
  #wait: LockWait | undefined;
  #unforeseen: UnforeseenLocks | undefined;
  /**
   * The locks whose grant (`tookLock`) may still be on its way to the worker. If the worker requests such a lock
   * meanwhile, the request succeeds at once, because the session already holds it.
   */
  readonly #unacknowledged: HeldLock[] = [];
  #grantsSeen = 0;
  #isLost = false;

  constructor(worker: ToWorker, number: number, open: (lost: (error: PgError) => void) => LockSession) {
    this.#worker = worker;
    this.#number = number;
    this.locks = open((error) => {
      this.#isLost = true;
      worker.notify('locksLost', number, error);
    });
  }

  /**
   * Whether the session certainly still holds its locks. A loss is reported to the worker with `locksLost`, but the
   * reply to this synchronous call can overtake that message. So the reply must reflect `#isLost` too.
   */
  get areLocksValid(): boolean {
    return !this.#isLost && this.locks.areLocksValid;
  }

  get unforeseen(): UnforeseenLocks {
    if (this.#unforeseen === undefined) throw new Error(`session ${this.#number} has no tracked statement`);
    return this.#unforeseen;
  }

  wait(
    { wait: number, grantsSeen }: LockWaitId,
    wanted: HeldLock | undefined,
    begin: (wake: () => void) => LockWait,
  ): void {
    this.#unacknowledged.splice(0, grantsSeen - this.#grantsSeen);
    this.#grantsSeen = grantsSeen;
    const isGranted = this.#unacknowledged.some(({ key, shared }) => key === wanted?.key && shared === wanted.shared);
    let wait: LockWait | undefined = undefined;
    const answer = (): void => {
      if (wait?.result !== undefined) this.#worker.notify('lockAnswer', this.#number, number, wait.result);
    };
    wait = isGranted ? { result: 'granted', cancel: () => undefined } : begin(answer);
    this.#wait = wait;
    answer();
  }

  cancel(error: PgError): LockResult {
    this.#wait?.cancel(error);
    return this.#wait?.result ?? error;
  }

  follow(backend: number): Promise<void> {
    return new Promise((wake) => {
      this.#unforeseen = this.locks.unforeseen({
        backend,
        wake,
        granted: (lock) => {
          this.#unacknowledged.push(lock);
          this.#worker.notify('tookLock', this.#number, lock);
        },
        failed: (error) => this.#worker.notify('lockFailed', this.#number, error),
      });
      if (this.#unforeseen.ready) wake();
    });
  }
}
