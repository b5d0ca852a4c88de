import { PgError } from '../../runtime/errors.ts';
import type { Gid } from '../../runtime/ids.ts';
import type { CommitOutcome, Commits, UnpreparedTransaction, PendingCommit } from '../../ports/commits.ts';
import type { Begin, ToWorker } from '../calls.ts';
import { convertTimes, toOwnTime } from '../machine-clock.ts';

/** SQLSTATE class 08 signals to the coordinator that the transaction may or may not be prepared. */
const UNANSWERED = new PgError('08006', 'the worker of a session ended during PREPARE TRANSACTION');
const WORKER_EXITED = new PgError('57P01', 'the worker of a session exited during an unprepared transaction');

/** One transaction that a worker's session commits. */
export class ServedTransaction {
  readonly #worker: ToWorker;
  readonly #gid: Gid;
  readonly #pending: PendingCommit;
  /**
   * The callbacks passed to `UnpreparedTransaction.confirm`. The worker replies with an index into this array, which
   * selects the callback to run.
   */
  readonly #confirmations: (() => void)[] = [];
  readonly #onEnd: () => void;
  /** Whether the session has reported the result of PREPARE TRANSACTION. */
  #isAnswered = false;
  #isDecided = false;
  /** Whether this is an unprepared transaction that, as far as the core knows, is still open in its session. */
  #isOpenUnprepared: boolean;
  #hasWorkerExited = false;

  /** `onEnd` is called when neither the core nor the worker will make further calls about the transaction. */
  constructor(worker: ToWorker, commits: Commits, begin: Begin, onEnd: () => void) {
    const { gid, database, level, serializable, xid, clientName, timeout } = begin;
    this.#onEnd = () => {
      if (xid !== undefined) worker.notify('forgetUnprepared', gid);
      onEnd();
    };
    this.#worker = worker;
    this.#gid = gid;
    this.#isOpenUnprepared = xid !== undefined;
    const unprepared = xid === undefined ? undefined : this.#unprepared(xid);
    const onBlocked = (): void => worker.notify('blocked', gid);
    const times = begin.times && convertTimes(begin.times, toOwnTime);
    this.#pending = commits.begin({
      gid,
      database,
      level,
      serializable,
      unprepared,
      clientName,
      times,
      timeout,
      onBlocked,
    });
    void this.#pending.outcome.then((outcome) => {
      worker.notify('decided', gid, outcome);
      this.#isDecided = true;
      this.#endIfOver();
    });
  }

  get outcome(): Promise<CommitOutcome> {
    return this.#pending.outcome;
  }

  prepared(error: PgError | undefined): void {
    this.#isAnswered = true;
    if (error !== undefined) this.#isOpenUnprepared = false;
    this.#pending.prepared(error);
    this.#endIfOver();
  }

  interrupt(error: PgError, after: number | undefined): void {
    this.#pending.interrupt(error, after);
  }

  lost(error: PgError): void {
    this.#pending.lost(error);
    this.#markClosed();
  }

  stillOpen(question: number): void {
    this.#confirmations[question]();
  }

  /** Reports the worker's exit to the coordinator, as if the session had lost its connection to the server. */
  onWorkerExit(): void {
    this.#hasWorkerExited = true;
    if (!this.#isAnswered) this.prepared(UNANSWERED);
    else if (this.#isOpenUnprepared) this.lost(WORKER_EXITED);
  }

  #markClosed(): void {
    this.#isOpenUnprepared = false;
    this.#endIfOver();
  }

  #endIfOver(): void {
    if (this.#isDecided && this.#isAnswered && !this.#isOpenUnprepared) this.#onEnd();
  }

  #unprepared(xid: bigint): UnpreparedTransaction {
    const [worker, gid] = [this.#worker, this.#gid];
    return {
      xid,
      confirm: (isOpen) => worker.notify('confirmUnprepared', gid, this.#confirmations.push(isOpen) - 1),
      commit: async (origin) => {
        await worker.request('commitUnprepared', gid, origin);
        this.#markClosed();
      },
      rollBack: async () => {
        // If the worker has exited, its connection is closed, and PostgreSQL rolls the transaction back by itself.
        await worker.request('rollBackUnprepared', gid).catch((error: unknown) => {
          if (!this.#hasWorkerExited) throw error;
        });
        this.#markClosed();
      },
    };
  }
}
