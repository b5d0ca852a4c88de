import { setTimeout as pause } from 'node:timers/promises';
import type { Gid } from '../../runtime/ids.ts';
import type { Logger } from '../../runtime/log.ts';

export interface RollbacksOptions {
  /** Rolls back in this database. */
  readonly rollBack: (gid: Gid, database: string) => Promise<void>;
  /**
   * What has become true when what was begun until now must not be tried again: connections are lost, or PostgreSQL is
   * looked at anew.
   */
  readonly over: () => () => boolean;
  readonly done: (gid: Gid) => void;
  readonly log: Logger;
}

const RETRY_DELAY = 100;

/**
 * ROLLBACK PREPARED of what the core has given up, until it succeeds: what stays prepared holds its locks for ever.
 * PostgreSQL refuses it for one while the session that prepares it is still at that, and has no connection to spare at
 * times.
 */
export class Rollbacks {
  readonly #options: RollbacksOptions;
  readonly #underWay = new Set<Promise<void>>();

  constructor(options: RollbacksOptions) {
    this.#options = options;
  }

  get size(): number {
    return this.#underWay.size;
  }

  begin(gid: Gid, database: string): void {
    const work = this.#run(gid, database);
    this.#underWay.add(work);
    void work.finally(() => this.#underWay.delete(work));
  }

  async #run(gid: Gid, database: string): Promise<void> {
    const { rollBack, over, log } = this.#options;
    const isOver = over();
    let told = '';
    while (!isOver()) {
      try {
        await rollBack(gid, database);
        if (!isOver()) this.#options.done(gid);
        return;
      } catch (error) {
        const { message } = error as Error;
        if (message !== told) log.warn({ err: error, gid }, 'could not roll back a prepared transaction; retrying');
        told = message;
      }
      await pause(RETRY_DELAY);
    }
  }

  async settled(): Promise<void> {
    while (this.#underWay.size > 0) await Promise.all(this.#underWay);
  }
}
