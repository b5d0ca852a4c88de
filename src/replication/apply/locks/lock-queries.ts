import type { ConflictVictim } from '../../../ports/conflicts.ts';
import type { Migration, RelationLock, TableUser } from '../../../ports/migrations.ts';
import type { ControlClient } from '../../../postgres/control-client.ts';
import type { Gid } from '../../../runtime/ids.ts';
import { readDecoderBlockers, type DecoderBlocker } from '../../decode/decoder-blockers.ts';
import { subtransactionsOf } from '../../decode/subtransactions.ts';
import type { ApplyPool } from '../apply-pool.ts';
import { BackendProgress } from './backend-progress.ts';
import { findBlockers, readAllWaits, readAwaited, type Blocked } from './blockers.ts';
import { PROCESS_KIND, readProcessKinds, type ProcessKind } from './process-kinds.ts';
import { findUsers, resolveLocks, type ResolvedLocks } from './table-users.ts';

type Replaying = Pick<ApplyPool, 'runningSince' | 'gidOf' | 'headStarts'>;

/**
 * The settings of the connection for LockQueries. Planning its prepared queries takes longer than running them, and the
 * cached plans must stay fast while the catalogs grow.
 */
export const LOCK_QUERY_SETTINGS = { plan_cache_mode: 'force_generic_plan', enable_seqscan: 'off' };

const BACKEND_OF = 'SELECT pid FROM pg_catalog.pg_stat_get_activity(NULL) WHERE backend_xid = $1::pg_catalog.xid';

/** Queries PostgreSQL for the lock waits and the progress of one database's replays. */
export class LockQueries {
  readonly #client: ControlClient;
  readonly #pool: Replaying;
  readonly #progress = new BackendProgress();

  /** `client` must not be used for anything slow: conflicts are resolved only as fast as it answers. */
  constructor(client: ControlClient, pool: Replaying) {
    this.#client = client;
    this.#pool = pool;
  }

  /** Returns the blockers of the replays that `isDue` selects and that have run for at least `age` milliseconds. */
  async blocked(age: number, isDue: (gid: Gid) => boolean): Promise<{ gid: Gid; blocked: Blocked }[]> {
    const running = new Map([...this.#pool.runningSince(performance.now() - age)].filter(([, gid]) => isDue(gid)));
    if (running.size === 0) return [];
    const before = this.#pool.headStarts;
    const found = await findBlockers(this.#client, [...running.keys()]);
    // A head start conflicts with nothing. Its session may have begun a replay during the query.
    const headStarts = [...before, ...this.#pool.headStarts];
    return found.flatMap((blocked) => {
      const { holder, between } = blocked;
      const pids = holder.type === 'backend' ? [...between, holder.pid] : between;
      const inTheWay = headStarts.filter(({ pid }) => pids.includes(pid));
      for (const { headStart } of inTheWay) headStart.abandon('yielded', 'a replay waits for its locks');
      if (inTheWay.length > 0) return [];
      // The apply session may have begun another transaction during the query.
      const gid = this.#pool.gidOf(blocked.pid);
      return gid !== undefined && gid === running.get(blocked.pid) ? [{ gid, blocked }] : [];
    });
  }

  /** Returns the replays that have run for at least `age` milliseconds and made progress since the previous call. */
  async progressing(age: number): Promise<Gid[]> {
    const running = this.#pool.runningSince(performance.now() - age);
    if (running.size === 0) return [];
    const working = await this.#progress.poll(this.#client, [...running.keys()]);
    return [...running].filter(([pid]) => working.has(pid)).map(([, gid]) => gid);
  }

  /** Returns the backends of the whole server that wait for a lock, each with its blockers. */
  allWaits(): Promise<ReadonlyMap<number, readonly number[]>> {
    return readAllWaits(this.#client);
  }

  /** Returns those of these backends for whose locks another backend waits. */
  blockersAmong(pids: readonly number[]): Promise<number[]> {
    return readAwaited(this.#client, pids);
  }

  /** Returns the backend that is running a transaction. */
  async backendOf(xid: number): Promise<number | undefined> {
    return (await this.#client.ask<{ pid: number }>(BACKEND_OF, [String(xid)])).rows.at(0)?.pid;
  }

  /** Returns those of these transactions and subtransactions that have been rolled back. */
  abortedAmong(xids: readonly number[]): Promise<ReadonlySet<number>> {
    return subtransactionsOf(this.#client).abortedAmong(xids);
  }

  processKinds(pids: readonly number[]): Promise<ReadonlyMap<number, ProcessKind>> {
    return readProcessKinds(this.#client, pids);
  }

  resolveLocks(migration: Migration): Promise<ResolvedLocks> {
    return resolveLocks(this.#client, migration);
  }

  tableUsers(
    locks: readonly RelationLock[],
    sessionOf: (pid: number) => ConflictVictim | undefined,
  ): Promise<TableUser[]> {
    return findUsers(this.#client, locks, sessionOf);
  }

  /** Returns the blockers of the decoders of all databases, not only of this database. */
  decoderBlockers(): Promise<DecoderBlocker[]> {
    return readDecoderBlockers(this.#client);
  }

  /** Terminates a backend that blocks a replay, unless it is one of the proxy's own connections. */
  async terminateBackend(pid: number): Promise<boolean> {
    const { rowCount } = await this.#client.ask(
      `SELECT pg_catalog.pg_terminate_backend(pid) FROM pg_catalog.pg_stat_activity a
       WHERE pid = $1 AND ${PROCESS_KIND} NOT IN ('proxy', 'sequences')`,
      [pid],
    );
    return rowCount === 1;
  }
}
