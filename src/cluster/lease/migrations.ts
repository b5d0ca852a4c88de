import { setTimeout as sleep } from 'node:timers/promises';
import { LEASE_TIMES } from '../../commit/core/lease-times.ts';
import type { Migration, Migrations, MigrationStep, NodeUser } from '../../ports/migrations.ts';
import type { Gid } from '../../runtime/ids.ts';
import type { Replica } from '../ports.ts';
import { TableUsers, type TableUsersOptions } from './table-users.ts';

const RUN: MigrationStep = { type: 'run' };

export interface MigrationWaitsOptions extends TableUsersOptions {
  readonly replica: Pick<Replica, 'tableUsers' | 'resolveLocks'>;
  readonly waitsForAdvisoryLock: (backend: number) => boolean;
}

/** A statement, and one of the transactions for which it waits. */
export interface TableWaitStatus {
  readonly pid: number;
  /** The table that the statement waits for, or null for the whole database. */
  readonly relation: string | null;
  readonly blockingNode: number | undefined;
  readonly blockingPid: number | undefined;
}

interface Waiting {
  readonly migration: Migration;
  users: readonly NodeUser[];
}

const nameOf = ({ node, transaction }: NodeUser): string => `${node} ${transaction}`;

/**
 * Makes each local migration wait for the transactions that use its tables, on all members
 * (docs/internals/migrations.md).
 */
export class MigrationWaits implements Migrations {
  readonly users: TableUsers;
  readonly #options: MigrationWaitsOptions;
  readonly #waiting = new Map<Gid, Waiting>();
  readonly #queued = new Map<Gid, () => void>();

  constructor(options: MigrationWaitsOptions, waitsForScope: (backend: number) => boolean) {
    this.#options = options;
    const isMigration = (pid: number): boolean =>
      [...this.#waiting.values()].some(({ migration }) => migration.backend === pid);
    this.users = new TableUsers(
      options,
      (pid) => isMigration(pid) || options.waitsForAdvisoryLock(pid) || waitsForScope(pid),
    );
  }

  get databases(): readonly string[] {
    return this.#options.node().core.leases.migrations.databases;
  }

  list(): TableWaitStatus[] {
    return [...this.#waiting.values()].flatMap(({ migration, users }) =>
      users.map(({ relation, node, pid }) => ({
        pid: migration.backend,
        relation,
        blockingNode: node,
        blockingPid: pid,
      })),
    );
  }

  async wait(migration: Migration): Promise<MigrationStep> {
    const { gid } = migration;
    const waiting: Waiting = { migration, users: [] };
    this.#waiting.set(gid, waiting);
    try {
      return await this.#wait(waiting);
    } catch (error) {
      this.#options.log.warn({ err: error, gid }, 'could not look up the tables that a statement will lock');
      return RUN;
    } finally {
      if (this.#isWanted(waiting)) this.#waiting.delete(gid);
    }
  }

  contested(gid: Gid): Promise<void> {
    return new Promise((resolve) => {
      this.#queued.set(gid, resolve);
      this.#options.node().step({ type: 'lease-queue', gid, isQueued: true });
    });
  }

  /** Asks a migration's session to cancel its wait for a table lock. The session calls `stop` when it has done so. */
  contest(gid: Gid): void {
    this.#queued.get(gid)?.();
  }

  stop(gid: Gid): void {
    this.#waiting.delete(gid);
    this.contest(gid);
    if (this.#queued.delete(gid)) this.#options.node().step({ type: 'lease-queue', gid, isQueued: false });
  }

  #isWanted(waiting: Waiting): boolean {
    return this.#waiting.get(waiting.migration.gid) === waiting;
  }

  async #wait(waiting: Waiting): Promise<MigrationStep> {
    const { self, node, replica } = this.#options;
    const { gid, database, backend, when, mayQueue } = waiting.migration;
    const { all, named, holdsLocks } = await replica.resolveLocks(waiting.migration);
    if (all.length === 0 || !this.#isWanted(waiting)) return RUN;
    const blocksReads = all.some(([, mode]) => mode === 'ACCESS EXCLUSIVE');
    node().step({ type: 'lease-migrate', gid, database, blocksReads });
    const counts = (user: NodeUser): boolean =>
      (user.node !== self || user.pid !== backend) && (when !== 'perhaps' || user.age < LEASE_TIMES.oldestAwaitedUser);
    const poll = async (): Promise<NodeUser[]> => (await this.users.find(database, all)).filter(counts);
    waiting.users = await poll();
    if (waiting.users.length === 0) return RUN;
    const isQueueable = (user: NodeUser): boolean => user.node === self && named.some(([one]) => one === user.relation);
    if (mayQueue && when === 'first' && waiting.users.every(isQueueable)) return { type: 'queue', locks: named };
    return await this.#waitForUsers(waiting, poll, holdsLocks);
  }

  /**
   * Waits until the transactions that were using the migration's tables at the first poll have ended. Later users of
   * the tables are ignored, because they cannot write without first taking the write lease.
   */
  async #waitForUsers(waiting: Waiting, poll: () => Promise<NodeUser[]>, holdsLocks: boolean): Promise<MigrationStep> {
    const { gid, limit = Infinity } = waiting.migration;
    const awaited = new Set(waiting.users.map(nameOf));
    const began = performance.now();
    let unblockedAt = began;
    let hasLease = true;
    while (waiting.users.length > 0 && this.#isWanted(waiting)) {
      const now = performance.now();
      const waited = now - began;
      if (waited >= limit) return { type: 'timed-out', user: waiting.users[0] };
      if (!holdsLocks || !waiting.users.some(({ isWaiting }) => isWaiting)) unblockedAt = now;
      if (now - unblockedAt > LEASE_TIMES.migrationDeadlockTimeout) return { type: 'deadlock' };
      if (hasLease && waited >= LEASE_TIMES.migrationKeepsLease) {
        hasLease = false;
        this.#options.node().step({ type: 'lease-suspend', gid });
      }
      await sleep(Math.min(LEASE_TIMES.migrationPollInterval(waited), limit - waited));
      waiting.users = (await poll()).filter((user) => awaited.has(nameOf(user)));
    }
    return hasLease ? RUN : { type: 'ask-again' };
  }
}
