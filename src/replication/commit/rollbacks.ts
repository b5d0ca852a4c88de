import { setTimeout as pause } from 'node:timers/promises';
import type { Gid } from '../../runtime/ids.ts';
import type { Logger } from '../../runtime/log.ts';

export interface RollbacksOptions {
  readonly rollBack: (gid: Gid, database: string) => Promise<void>;
  /**
   * Called when a rollback begins. Returns a predicate that becomes true when the rollback must no longer be retried,
   * because the connections were lost or PostgreSQL's state is being read again.
   */
  readonly watchReset: () => () => boolean;
  readonly done: (gid: Gid) => void;
  readonly log: Logger;
}

const RETRY_DELAY = 100;

/**
 * Runs ROLLBACK PREPARED for aborted transactions, and retries until it succeeds, because a prepared transaction would
 * hold its locks forever. A rollback can fail while the transaction's PREPARE is still running, or when PostgreSQL has
 * no free connection.
 */
export class Rollbacks {
  readonly #options: RollbacksOptions;
  readonly #inProgress = new Set<Promise<void>>();

  constructor(options: RollbacksOptions) {
    this.#options = options;
  }

  get size(): number {
    return this.#inProgress.size;
  }

  begin(gid: Gid, database: string): void {
    const work = this.#run(gid, database);
    this.#inProgress.add(work);
    void work.finally(() => this.#inProgress.delete(work));
  }

  async #run(gid: Gid, database: string): Promise<void> {
    const { rollBack, watchReset, log } = this.#options;
    const wasReset = watchReset();
    let lastLogged = '';
    while (!wasReset()) {
      try {
        await rollBack(gid, database);
        if (!wasReset()) this.#options.done(gid);
        return;
      } catch (error) {
        const { message } = error as Error;
        if (message !== lastLogged)
          log.warn({ err: error, gid }, 'could not roll back a prepared transaction; retrying');
        lastLogged = message;
      }
      await pause(RETRY_DELAY);
    }
  }

  async settled(): Promise<void> {
    while (this.#inProgress.size > 0) await Promise.all(this.#inProgress);
  }
}
