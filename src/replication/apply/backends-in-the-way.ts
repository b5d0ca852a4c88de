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

  /**
   * Somebody connected to PostgreSQL behind the proxy's back holds a lock that a committed or older transaction needs.
   */
  async #terminate(pid: number, error: ErrorReport): Promise<boolean> {
    const { databases, log } = this.#options;
    for (const database of databases()) {
      const ended = await database.lockQueries.terminateBackend(pid).catch((failure: unknown) => {
        log.warn({ err: failure, pid }, 'a backend in the way of a replay could not be ended');
        return false;
      });
      if (ended) {
        log.warn({ pid, detail: error.detail }, 'ended a backend in the way of a replay');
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
  new PgError('40001', 'could not serialize access: the slot that this node reads its WAL through begins anew', {
    detail: 'The others would not be told of all that the transaction has changed.',
    hint: 'Retry the transaction.',
  });
