import type { ErrorReport } from '../../../commit/core/types.ts';
import { PgError } from '../../../runtime/errors.ts';
import type { Logger } from '../../../runtime/log.ts';
import type { ConflictVictim } from '../../../ports/conflicts.ts';
import { PREPARED_PID } from '../../../ports/migrations.ts';
import type { DatabaseReplica } from '../../database-replica.ts';
import { isBackground } from './process-kinds.ts';

export interface BlockingBackendsOptions {
  readonly databases: () => Iterable<DatabaseReplica>;
  /**
   * Returns the client transaction that runs in a backend, or undefined if the backend serves no session of this proxy.
   */
  readonly victim: (pid: number) => ConflictVictim | undefined;
  readonly log: Logger;
}

/** Aborts local transactions that block a replay, a follower's job, or the creation of a replication slot. */
export class BlockingBackends {
  readonly #options: BlockingBackendsOptions;

  constructor(options: BlockingBackendsOptions) {
    this.#options = options;
  }

  /**
   * Aborts the backend's transaction. Returns false if this call had no effect. Repeated calls are normal, because a
   * backend is reported as a blocker until its locks are released.
   */
  async abort(pid: number, error: ErrorReport): Promise<boolean> {
    const { sqlstate, message, detail, hint } = error;
    const victim = this.#options.victim(pid);
    return victim === undefined
      ? this.#terminate(pid, error)
      : victim.abort(new PgError(sqlstate, message, { detail, hint }));
  }

  /** Aborts the clients for whose locks or snapshots a backend is waiting. */
  async abortClientsBefore(waiter: number, error: ErrorReport): Promise<void> {
    const { databases, victim } = this.#options;
    const queries = Array.from(databases()).at(0)?.lockQueries;
    if (queries === undefined) return;
    const pids = ((await queries.allWaits()).get(waiter) ?? []).filter((pid) => pid !== PREPARED_PID);
    const kinds = await queries.processKinds(pids);
    const clients = pids.filter((pid) => !isBackground(victim(pid), kinds.get(pid)));
    await Promise.all(clients.map((pid) => this.abort(pid, error)));
  }

  /** Terminates a process that serves no session of the proxy. There is no other way to make it release its locks. */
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

  /**
   * Aborts a transaction that blocks the creation of a slot. Returns false if the backend serves no client of this
   * proxy.
   */
  abortForSlot(pid: number): boolean {
    const victim = this.#options.victim(pid);
    void victim?.abort(slotRecreatedError());
    return victim !== undefined;
  }
}

const slotRecreatedError = (): PgError =>
  new PgError('40001', 'could not serialize access because the replication slot of this node is being re-created', {
    detail: 'The other nodes would not receive all changes of the transaction.',
    hint: 'Retry the transaction.',
  });
