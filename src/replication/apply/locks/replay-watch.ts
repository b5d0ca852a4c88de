import { comparePriority, parseGid } from '../../../commit/gid.ts';
import { isLeased } from '../../../commit/seniority.ts';
import type { Gid } from '../../../runtime/ids.ts';
import type { Logger } from '../../../runtime/log.ts';
import { Lifecycle } from '../../../runtime/lifecycle.ts';
import type { ConflictVictim } from '../../../ports/conflicts.ts';
import { PREPARED_PID } from '../../../ports/migrations.ts';
import type { Blocker, ReplicaEvents } from '../../events.ts';
import type { Blocked } from './blockers.ts';
import type { DatabaseReplica } from '../../database-replica.ts';
import type { ContendedTable } from './hot-rows.ts';
import { isBackground, type ProcessKind } from './process-kinds.ts';

export interface ReplayWatchOptions {
  /** Milliseconds after which an unfinished replay is checked for lock waits. */
  readonly conflictCheckAfter: number;
  /** The databases to monitor. Empty while PostgreSQL is unavailable. */
  readonly databases: () => Iterable<DatabaseReplica>;
  readonly victim: (pid: number) => ConflictVictim | undefined;
  /**
   * Whether a replay may wait for this backend. True only for a client's backend, and only if it is not waiting for an
   * advisory lock. A wait for an advisory lock could form a deadlock with the replay that nothing would detect.
   */
  readonly mayBeAwaited: (pid: number) => boolean;
  readonly events: Pick<ReplicaEvents, 'blocked' | 'progress'>;
  /** Called when a replay is found waiting for a row of this table. */
  readonly onContention: (database: string, table: ContendedTable) => void;
  readonly log: Logger;
}

/** The maximum milliseconds between two checks of a blocked replay. */
const MAX_BLOCKED_INTERVAL = 200;
/** Milliseconds after which a replay is first checked for progress, and between such checks. */
const PROGRESS_INTERVAL = 1000;
/** The maximum milliseconds between two checks of a replay that is not blocked. */
const MAX_UNBLOCKED_INTERVAL = 50;
/** After this many consecutive checks without a blocker, the delay before a replay's first check doubles. */
const EMPTY_CHECKS_PER_BACKOFF = 8;
/** Milliseconds between two warnings about transactions that were prepared directly on PostgreSQL. */
const WARNING_INTERVAL = 60_000;

type Kinds = ReadonlyMap<number, ProcessKind>;

interface Backoff {
  readonly holder: string;
  readonly pause: number;
  readonly until: number;
}

/** Polls PostgreSQL for the blockers of slow replays, and reports them so that conflicts can be resolved. */
export class ReplayWatch {
  readonly #options: ReplayWatchOptions;
  /** Whether a check is scheduled or in progress. */
  #isPolling = false;
  /** For each replay that was checked: its last blocker, and when the next check is due. */
  readonly #backoffs = new Map<Gid, Backoff>();
  #progressCheckedAt = 0;
  #emptyChecks = 0;
  #warnedAt = -Infinity;
  readonly #lifecycle = new Lifecycle();

  constructor(options: ReplayWatchOptions) {
    this.#options = options;
  }

  /** Starts polling. Call this whenever a replay begins, because polling stops while there are no replays. */
  begin(): void {
    if (this.#isPolling) return;
    this.#isPolling = true;
    this.#lifecycle.after(this.#firstCheckDelay, () => void this.#check());
  }

  /**
   * Milliseconds for which a replay runs before it is first checked for lock waits. The delay grows while checks find
   * no blocker: the server is then merely slow, and more checks would add to its load.
   */
  get #firstCheckDelay(): number {
    const { conflictCheckAfter } = this.#options;
    const longest = Math.max(conflictCheckAfter, MAX_UNBLOCKED_INTERVAL);
    return Math.min(conflictCheckAfter * 2 ** Math.floor(this.#emptyChecks / EMPTY_CHECKS_PER_BACKOFF), longest);
  }

  /** Discards the state of a replay that has ended. */
  forget(gid: Gid): void {
    this.#backoffs.delete(gid);
  }

  stop(): void {
    this.#lifecycle.stop();
  }

  async #check(): Promise<void> {
    const { databases, log } = this.#options;
    const age = this.#firstCheckDelay;
    let isBusy = false;
    try {
      for (const database of databases()) {
        const isDue = (gid: Gid) => (this.#backoffs.get(gid)?.until ?? 0) <= performance.now();
        const due = [...database.pool.runningSince(performance.now() - age).values()].filter(isDue);
        if (due.length === 0) continue;
        const blocked = database.lockQueries.blocked(age, isDue);
        this.#emptyChecks += 1;
        const before = new Map(due.map((gid) => [gid, this.#backoffs.get(gid)]));
        for (const gid of due) this.#scheduleCheck(gid, '', before.get(gid), MAX_UNBLOCKED_INTERVAL);
        const waits = await blocked;
        const kinds = await this.#kindsOf(waits, database);
        for (const { gid, blocked: found } of waits) {
          const { holder } = found;
          this.#emptyChecks = 0;
          if (found.wanted !== undefined) this.#options.onContention(database.key, found.wanted);
          this.#report(gid, { ...found, holder: this.#holderOf(found) }, database, kinds);
          this.#scheduleCheck(
            gid,
            holder.type === 'prepared' ? holder.gid : String(holder.pid),
            before.get(gid),
            MAX_BLOCKED_INTERVAL,
          );
        }
      }
      await this.#reportProgress();
    } catch (error) {
      log.warn({ err: error }, 'could not query the locks that replays wait for');
    }
    for (const { pool } of databases()) isBusy ||= pool.queued + pool.busy > 0;
    this.#isPolling = false;
    if (isBusy) this.begin();
  }

  /**
   * Schedules a replay's next check for lock waits. `holder` identifies its blocker, or is '' if there is none.
   *
   * The pause doubles while the blocker stays the same. The conflict with that blocker is already being resolved, and
   * checks are expensive when many sessions wait for one row.
   */
  #scheduleCheck(gid: Gid, holder: string, before: Backoff | undefined, longest: number): void {
    const shortest = this.#options.conflictCheckAfter / 2;
    // A different blocker is a new conflict, so the backoff restarts.
    const pause = before?.holder === holder ? Math.min(before.pause * 2, longest) : shortest;
    this.#backoffs.set(gid, { holder, pause, until: performance.now() + pause });
  }

  /**
   * Reports the progress of long replays, and of the replays queued behind them. The origin then keeps waiting even if
   * a replay takes longer than the vote timeout.
   */
  async #reportProgress(): Promise<void> {
    const now = performance.now();
    if (now - this.#progressCheckedAt < PROGRESS_INTERVAL) return;
    this.#progressCheckedAt = now;
    for (const { lockQueries, pool } of this.#options.databases()) {
      const progressing = await lockQueries.progressing(PROGRESS_INTERVAL);
      const behind = progressing.length > 0 || pool.hasWaiting ? pool.queuedGids() : [];
      for (const gid of [...progressing, ...behind]) this.#options.events.progress(gid);
    }
  }

  /**
   * Classifies the blockers that are neither the proxy's client sessions nor replays. Usually there are none, and no
   * query is sent.
   */
  #kindsOf(waits: readonly { blocked: Blocked }[], { pool, lockQueries }: DatabaseReplica): Promise<Kinds> {
    const pids = waits.flatMap(({ blocked: { holder, between } }) =>
      holder.type === 'backend' ? [...between, holder.pid] : between,
    );
    return lockQueries.processKinds(pids.filter((pid) => (this.#options.victim(pid) ?? pool.gidOf(pid)) === undefined));
  }

  /**
   * Returns the blocker to report. A transaction that was prepared directly on PostgreSQL is reported as a server
   * process, because the cluster cannot abort it.
   */
  #holderOf({ holder, table }: Blocked): Blocked['holder'] {
    if (holder.type === 'backend' || parseGid(holder.gid) !== undefined) return holder;
    if (performance.now() - this.#warnedAt >= WARNING_INTERVAL) {
      this.#warnedAt = performance.now();
      this.#options.log.warn({ gid: holder.gid, table }, 'a replay waits for a directly prepared transaction');
    }
    return { type: 'backend', pid: PREPARED_PID };
  }

  /**
   * Whether the replay should wait for this backend's table lock. If not, the two transactions conflict. For example,
   * suppose that the backend's transaction runs under the write lease and the replayed one did not. The replay then
   * does not wait, and loses the conflict.
   */
  #awaits(gid: Gid, pid: number, kinds: Kinds): boolean {
    const { victim, mayBeAwaited } = this.#options;
    if (isOfServer(pid, kinds) || kinds.get(pid) === 'direct') return true;
    if (!mayBeAwaited(pid)) return false;
    return isLeased(gid, Date.now()) || (victim(pid)?.usesLease === true && victim(pid)?.precedence === undefined);
  }

  #backend(pid: number, isAwaited: boolean, kinds: Kinds): Blocker {
    return { type: 'backend', pid, isAwaited, isBackground: isBackground(this.#options.victim(pid), kinds.get(pid)) };
  }

  #report(gid: Gid, { holder, between, table, isTableLock }: Blocked, database: DatabaseReplica, kinds: Kinds): void {
    const { events, victim } = this.#options;
    const other =
      holder.type === 'prepared'
        ? (holder.gid as Gid)
        : (database.pool.gidOf(holder.pid) ?? victim(holder.pid)?.unpreparedGid);
    if (other === gid) return;
    if (other !== undefined) database.pool.markBlocked(gid);
    // Any backend ahead of the replay can block it, so consider the whole lock queue and not only the holder.
    const pids = holder.type === 'backend' && other === undefined ? [...between, holder.pid] : between;
    // A repair or an allocation of sequence values soon gives up a wait for a lock. A replay that queues behind it has
    // no conflict with the lock's holder.
    const brief =
      pids.find((pid) => kinds.get(pid) === 'repair') ?? between.find((pid) => kinds.get(pid) === 'sequences');
    if (brief !== undefined) {
      database.pool.markWaiting(gid);
      return events.blocked(gid, { type: 'backend', pid: brief, isAwaited: true }, table);
    }
    if (pids.some((pid) => victim(pid)?.isRewrite === true)) {
      events.progress(gid);
      database.pool.markWaiting(gid);
      if (holder.type === 'backend') return;
    }
    // A schema statement waits for the transactions that use its table, as it would on a single server.
    const users = pids.filter((pid) => database.pool.gidOf(pid) === undefined);
    if (isTableLock && users.length > 0 && users.every((pid) => this.#awaits(gid, pid, kinds))) {
      database.pool.markWaiting(gid);
      for (const pid of users) events.blocked(gid, this.#backend(pid, true, kinds), table);
      if (other !== undefined) events.blocked(gid, { type: 'transaction', gid: other, between: [] }, table);
      return;
    }
    for (const pid of pids) {
      const precedence = victim(pid)?.precedence;
      if (precedence !== undefined && isOlder(precedence, gid))
        return events.blocked(gid, { type: 'backend', pid, precedence }, table);
    }
    // If the blocker is a server process such as autovacuum, let the replay wait, because that process cannot retry as
    // a client can. The process is terminated only if the replayed transaction is already committed.
    const reportBackend = (pid: number): void => {
      const isAwaited = isOfServer(pid, kinds);
      if (isAwaited) database.pool.markWaiting(gid);
      events.blocked(gid, this.#backend(pid, isAwaited, kinds), table);
    };
    const clients = between.filter((pid) => database.pool.gidOf(pid) === undefined);
    if (other === undefined) {
      if (holder.type === 'backend') reportBackend(holder.pid);
    } else {
      events.blocked(gid, { type: 'transaction', gid: other, between: clients }, table);
      if (!isOlder(gid, other)) return;
    }
    // Also report the clients that are ahead of the replay in the lock queue. Otherwise each in turn would get the row
    // and block the replay, and would have to be aborted anyway.
    for (const pid of clients) reportBackend(pid);
  }
}

const isOfServer = (pid: number, kinds: Kinds): boolean => pid === PREPARED_PID || kinds.get(pid) === 'server';

function isOlder(gid: Gid, other: Gid): boolean {
  const [a, b] = [parseGid(gid), parseGid(other)];
  return a !== undefined && b !== undefined && comparePriority(a, b) < 0;
}
