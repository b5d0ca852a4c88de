import type { ErrorReport } from '../../commit/core/types.ts';
import { PgError } from '../../runtime/errors.ts';
import type { Logger } from '../../runtime/log.ts';
import type { ConflictVictim } from '../../ports/conflicts.ts';
import type { DatabaseReplica } from '../database-replica.ts';

export interface BackendsInTheWayOptions {
  readonly databases: () => Iterable<DatabaseReplica>;
  /** The client's transaction in a backend; undefined if it is none of this proxy's. */
  readonly victim: (pid: number) => ConflictVictim | undefined;
  readonly log: Logger;
}

/** Ends what backends of the local PostgreSQL are at when something must go on that they are in the way of. */
export class BackendsInTheWay {
  readonly #options: BackendsInTheWayOptions;

  constructor(options: BackendsInTheWayOptions) {
    this.#options = options;
  }

  /**
   * Answers whether that has ended a transaction: a backend is found in the way again and again until its locks are
   * gone.
   */
  async overrule(pid: number, error: ErrorReport): Promise<boolean> {
    const { sqlstate, message, detail, hint } = error;
    const victim = this.#options.victim(pid);
    return victim === undefined
      ? this.#terminate(pid, error)
      : victim.abort(new PgError(sqlstate, message, { detail, hint }));
  }

  /** A process that serves no session of the proxy can only be made to release its locks by terminating it. */
  async #terminate(pid: number, error: ErrorReport): Promise<boolean> {
    const { databases, log } = this.#options;
    for (const database of databases()) {
      const ended = await database.lockQueries.terminateBackend(pid).catch((failure: unknown) => {
        log.warn({ err: failure, pid }, 'could not terminate a backend that blocks a replay');
        return false;
      });
      if (ended) {
        log.warn({ pid, detail: error.detail }, 'terminated a backend that blocked a replay');
        return true;
      }
    }
    return false;
  }

  /** One is in the way of a new slot. False if it is not one of a client of this proxy. */
  endForSlot(pid: number): boolean {
    const victim = this.#options.victim(pid);
    void victim?.abort(slotAnew());
    return victim !== undefined;
  }
}

const slotAnew = (): PgError =>
  new PgError('40001', 'could not serialize access because the replication slot of this node is being re-created', {
    detail: 'The other nodes would not receive all changes of the transaction.',
    hint: 'Retry the transaction.',
  });
