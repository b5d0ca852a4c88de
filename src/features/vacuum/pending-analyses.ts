import type { ControlClient } from '../../postgres/control-client.ts';
import { asPgError } from '../../postgres/errors.ts';
import { FailureLog } from '../../runtime/failure-log.ts';
import { Lifecycle } from '../../runtime/lifecycle.ts';
import type { Logger } from '../../runtime/log.ts';
import type { WorkSession } from '../jobs/work-session.ts';
import { openVacuumSession, type VacuumSessionOptions } from './vacuum-session.ts';

const RETRY_DELAY = 1000;
/** A table that is locked for longer must not keep the other tables waiting. */
const LOCK_TIMEOUT = '200ms';
/** The errors after which a table is tried again: those of the connection, of resources and of locks. */
const IS_TRANSIENT = /^(?:08|53|57|55P03|40P01)/;

/** The name is null if the table was dropped. */
const PENDING = `SELECT p.ids, p.target::text, pg_get_userbyid(c.relowner) AS owner, c.oid::regclass::text AS name,
  current_user AS proxy
FROM (SELECT relation, array_agg(id)::text AS ids, max(target) AS target FROM multimaster.pending_analysis GROUP BY 1) p
LEFT JOIN pg_class c ON c.oid = p.relation ORDER BY c.oid < 16384, c.relpages`;

interface Pending {
  readonly ids: string;
  readonly target: string | null;
  readonly owner: string | null;
  readonly name: string | null;
  readonly proxy: string;
}

/** The work in one database. */
interface Current {
  readonly database: string;
  isLeft: boolean;
  session?: WorkSession | undefined;
}

interface Options extends VacuumSessionOptions {
  /** Returns a connection for short queries, or undefined if the database is not open. */
  readonly control: (database: string) => Pick<ControlClient, 'ask'> | undefined;
  /** False while this node is catching up in order to become a member, which must not take longer than necessary. */
  readonly mayWork: () => boolean;
  readonly log: Logger;
}

/**
 * Analyzes the tables in multimaster.pending_analysis, one at a time and each as its owner. Like autovacuum, it gives
 * way to a replay that needs the table.
 */
export class PendingAnalyses {
  readonly #options: Options;
  readonly #failures: FailureLog;
  readonly #lifecycle = new Lifecycle();
  /** The databases that may have such tables. */
  readonly #due = new Set<string>();
  #current: Current | undefined;
  #work: Promise<void> | undefined;

  constructor(options: Options) {
    this.#options = options;
    this.#failures = new FailureLog(options.log, 'could not analyze the tables that another node has analyzed');
  }

  /** Called when a database is opened, and after a commit that may have added tables. */
  poll(database: string): void {
    this.#due.add(database);
    this.#work ??= this.#run().finally(() => {
      this.#work = undefined;
      const [next] = this.#due;
      if (this.#due.size > 0 && !this.#lifecycle.isStopped()) this.poll(next);
    });
  }

  /** Stops the work in a database, until the next `poll`. */
  async leave(database: string): Promise<void> {
    this.#due.delete(database);
    const current = this.#current;
    if (current?.database !== database) return;
    current.isLeft = true;
    if (current.session === undefined) return;
    current.session.isStopped = true;
    await current.session.cancel();
  }

  async stop(): Promise<void> {
    this.#lifecycle.stop();
    if (this.#current !== undefined) await this.leave(this.#current.database);
  }

  async #run(): Promise<void> {
    if (!this.#options.mayWork()) {
      await this.#lifecycle.sleep(RETRY_DELAY);
      return;
    }
    let mustWait = false;
    for (const database of [...this.#due]) {
      if (!this.#due.delete(database) || this.#lifecycle.isStopped()) continue;
      const current: Current = { database, isLeft: false };
      this.#current = current;
      const isDone = await this.#analyzeAll(current).catch((error: unknown) => {
        if (!current.isLeft) this.#failures.add(error, { database });
        return false;
      });
      if (isDone || current.isLeft) continue;
      this.#due.add(database);
      mustWait = true;
    }
    this.#current = undefined;
    if (mustWait) await this.#lifecycle.sleep(RETRY_DELAY);
  }

  /** Returns false if some table must be tried again. */
  async #analyzeAll(current: Current): Promise<boolean> {
    const pending = (await this.#options.control(current.database)?.ask<Pending>(PENDING))?.rows ?? [];
    let isDone = true;
    for (const table of pending) {
      if (current.isLeft) return false;
      const role = table.owner ?? table.proxy;
      const settings: Record<string, string> = table.target === null ? {} : { default_statistics_target: table.target };
      const session = await openVacuumSession(this.#options, current.database, { role, sessionRole: role, settings });
      try {
        current.session = session;
        session.isStopped = current.isLeft;
        if (await this.#analyze(session, current.database, table))
          await session.run('DELETE FROM multimaster.pending_analysis WHERE id = ANY ($1::uuid[])', [table.ids]);
        else isDone = false;
      } finally {
        current.session = undefined;
        await session.close();
      }
    }
    return isDone;
  }

  /** Returns false if the table must be tried again. */
  async #analyze(session: WorkSession, database: string, { name }: Pending): Promise<boolean> {
    if (name === null) return true;
    try {
      await session.runAsClient(`ANALYZE ${name}`, { lock: LOCK_TIMEOUT });
    } catch (error) {
      // The table may have been renamed since it was listed.
      if (IS_TRANSIENT.test(asPgError(error).sqlstate) || !(await session.hasRelation(name))) return false;
      this.#options.log.warn({ err: error, database, table: name }, 'could not analyze a table');
    }
    return true;
  }
}
