import { PgError } from '../../runtime/errors.ts';
import type { Gid } from '../../runtime/ids.ts';
import type { CommitOutcome, Commits, HeldTransaction, PendingCommit } from '../../ports/commits.ts';
import type { Begin, ToWorker } from '../calls.ts';

/** SQLSTATE class 08 signals to the coordinator that the transaction may or may not be prepared. */
const UNANSWERED = new PgError('08006', 'the worker of a session ended during PREPARE TRANSACTION');
const HOLDER_GONE = new PgError('57P01', 'the worker of a session exited during an unprepared transaction');

/** One transaction that a worker's session commits. */
export class ServedTransaction {
  readonly #worker: ToWorker;
  readonly #gid: Gid;
  readonly #pending: PendingCommit;
  /**
   * The callbacks of the requests to confirm that the unprepared transaction is still open, indexed by request number.
   */
  readonly #questions: (() => void)[] = [];
  readonly #over: () => void;
  /** Whether the session has reported the result of PREPARE TRANSACTION. */
  #isAnswered = false;
  #isDecided = false;
  /** Whether this is an unprepared transaction that, as far as the core knows, is still open in its session. */
  #isHeld: boolean;
  #isOrphan = false;

  /** `onEnd` is called when neither the core nor the worker will make further calls about the transaction. */
  constructor(worker: ToWorker, commits: Commits, begin: Begin, over: () => void) {
    const { gid, database, level, serializable, xid, parkAs, timeout } = begin;
    this.#over = () => {
      if (xid !== undefined) worker.tell('forgetHeld', gid);
      over();
    };
    this.#worker = worker;
    this.#gid = gid;
    this.#isHeld = xid !== undefined;
    const held = xid === undefined ? undefined : this.#held(xid);
    const onBlocked = (): void => worker.tell('blocked', gid);
    this.#pending = commits.begin({ gid, database, level, serializable, held, parkAs, timeout, onBlocked });
    void this.#pending.outcome.then((outcome) => {
      worker.tell('decided', gid, outcome);
      this.#isDecided = true;
      this.#endIfOver();
    });
  }

  get outcome(): Promise<CommitOutcome> {
    return this.#pending.outcome;
  }

  prepared(error: PgError | undefined): void {
    this.#isAnswered = true;
    if (error !== undefined) this.#isHeld = false;
    this.#pending.prepared(error);
    this.#endIfOver();
  }

  interrupt(error: PgError, after: number | undefined): void {
    this.#pending.interrupt(error, after);
  }

  lost(error: PgError): void {
    this.#pending.lost(error);
    this.#letGo();
  }

  stillHeld(question: number): void {
    this.#questions[question]();
  }

  /** Reports the worker's exit to the coordinator, as if the session had lost its connection to the server. */
  settle(): void {
    this.#isOrphan = true;
    if (!this.#isAnswered) this.prepared(UNANSWERED);
    else if (this.#isHeld) this.lost(HOLDER_GONE);
  }

  #letGo(): void {
    this.#isHeld = false;
    this.#endIfOver();
  }

  #endIfOver(): void {
    if (this.#isDecided && this.#isAnswered && !this.#isHeld) this.#over();
  }

  #held(xid: bigint): HeldTransaction {
    const [worker, gid] = [this.#worker, this.#gid];
    return {
      xid,
      confirm: (isOpen) => worker.tell('confirmHeld', gid, this.#questions.push(isOpen) - 1),
      commit: async (origin) => {
        await worker.request('commitHeld', gid, origin);
        this.#letGo();
      },
      rollBack: async () => {
        // If the worker has exited, its connection is closed, and PostgreSQL rolls the transaction back by itself.
        await worker.request('rollBackHeld', gid).catch((error: unknown) => {
          if (!this.#isOrphan) throw error;
        });
        this.#letGo();
      },
    };
  }
}
