import type { LogIndex } from '../../runtime/ids.ts';
import type { Logger } from '../../runtime/log.ts';
import { heldLocks, LOCK_TEXT } from '../../session/features/advisory-locks/held.ts';
import type { HeldLock } from '../../ports/locks.ts';

/** A connection to this node's PostgreSQL. */
export interface LockConnection {
  ask(sql: string): Promise<{ readonly rows: readonly Record<string, unknown>[] }>;
  end(): Promise<void>;
  once(event: 'end', listener: () => void): unknown;
}

/** A backend that waits for what is held here. */
interface LockWaiter extends HeldLock {
  readonly backend: number;
}

export interface StandInOptions {
  readonly connect: () => Promise<LockConnection>;
  /** What other nodes' sessions hold in this database, by the log as far as it is read. */
  readonly elsewhere: () => ReadonlyMap<string, { readonly exclusive: boolean }>;
  /** The newest entry of the log that concerns advisory locks, and how far its commits are carried out here. */
  readonly changed: () => LogIndex;
  readonly committed: () => LogIndex;
  /** Lets the session of this backend wait in the log, too; false where it can't. */
  readonly enqueue: (waiter: LockWaiter) => boolean;
  readonly log: Logger;
}

interface Held {
  readonly exclusive: boolean;
  /** It has been free elsewhere since this entry at the latest. */
  freeSince?: LogIndex;
}

/** Milliseconds for which the connection is kept when there is nothing to hold. */
const KEPT = 10_000;

const NOBODY: ReadonlySet<string> = new Set();

/** PostgreSQL's limit on the columns of an answer is 1,664. */
const AT_ONCE = 1000;

/** Backends that wait for one of this connection's locks, in the order in which they will get it. */
const WAITERS = `SELECT l.pid, ${LOCK_TEXT} AS lock FROM pg_catalog.pg_locks l
WHERE l.locktype = 'advisory' AND NOT l.granted AND pg_catalog.pg_backend_pid() = ANY (pg_catalog.pg_blocking_pids(l.pid))
ORDER BY l.waitstart, l.pid`;

/**
 * Holds in one database of this node's PostgreSQL the advisory locks that sessions of other nodes have in the cluster.
 * Statements that take locks which nobody can foresee, in functions, triggers or for each row, find them taken there,
 * and wait or are told false as on one server.
 *
 * It begins with the first such statement. What it lacks for a moment does no harm: whatever such a statement was given
 * is claimed in the decision log before its client is answered.
 */
export class LockStandIn {
  readonly #options: StandInOptions;
  readonly #held = new Map<string, Held>();
  #connection: Promise<LockConnection> | undefined;
  #last: Promise<void> = Promise.resolve();
  /** As of this entry all is held that was to be. */
  #seen = -1;
  /** Somebody is about to look what has changed. */
  #isDue = false;
  #ending: NodeJS.Timeout | undefined;

  constructor(options: StandInOptions) {
    this.#options = options;
  }

  get isIdle(): boolean {
    return this.#held.size === 0;
  }

  /** Whether all that other nodes are known to hold is held here. */
  get isReady(): boolean {
    return this.#seen === this.#options.changed() || (this.isIdle && this.#options.elsewhere().size === 0);
  }

  /**
   * Until all that other nodes hold by now is held here, as far as no session of this node has it at the moment, and
   * `free` is not.
   */
  settle(free?: string): Promise<void> {
    this.#isDue = true;
    const settled = this.#last.then(() => this.#settle(free));
    this.#last = settled.catch((error: unknown) => {
      // Claims in the log do without. With the connection the locks are gone, too.
      this.#options.log.warn({ err: error }, 'could not take the advisory locks of other nodes in PostgreSQL');
      this.#forget();
    });
    return this.#last;
  }

  async #settle(free: string | undefined): Promise<void> {
    this.#isDue = false;
    const { elsewhere, changed, committed } = this.#options;
    const wanted = elsewhere();
    const index = changed();
    const awaited = [...this.#held.keys()].some((key) => !wanted.has(key)) ? await this.enqueueWaiters() : NOBODY;
    const calls: string[] = [];
    const changes: ((isDone: boolean) => void)[] = [];
    const add = (call: string, change: (isDone: boolean) => void): void => {
      calls.push(call);
      changes.push(change);
    };
    for (const [key, held] of this.#held) {
      const isWanted = wanted.get(key)?.exclusive === held.exclusive;
      if (isWanted) delete held.freeSince;
      else held.freeSince ??= index;
      // Not before all that its holder had committed is to be seen here; and who waits for it gets it in his turn.
      if (held.freeSince === undefined || (key !== free && (awaited.has(key) || held.freeSince > committed())))
        continue;
      add(callOf('pg_advisory_unlock', key, held.exclusive), () => this.#held.delete(key));
    }
    for (const [key, { exclusive }] of wanted) {
      if (this.#held.get(key)?.exclusive === exclusive) continue;
      add(callOf('pg_try_advisory_lock', key, exclusive), (isDone) => {
        if (isDone) this.#held.set(key, { exclusive });
      });
    }
    for (let at = 0; at < calls.length; at += AT_ONCE) {
      const connection = await this.#connect();
      const { rows } = await connection.ask(
        `SELECT ${calls
          .slice(at, at + AT_ONCE)
          .map((call, i) => `${call} AS c${i}`)
          .join(', ')}`,
      );
      changes.slice(at, at + AT_ONCE).forEach((change, i) => change(rows[0][`c${i}`] === true));
    }
    this.#seen = index;
    clearTimeout(this.#ending);
    if (this.isIdle) this.#ending = setTimeout(() => this.#forget(), KEPT).unref();
  }

  /**
   * Who waits for another node in PostgreSQL is to wait in the log as well. For each lock the first of them is enough:
   * those behind him wait for him. Answers for which locks somebody does.
   */
  async enqueueWaiters(): Promise<ReadonlySet<string>> {
    if (this.isIdle || this.#connection === undefined) return NOBODY;
    const { rows } = await (await this.#connection).ask(WAITERS);
    const found = new Set<string>();
    for (const { pid, lock } of rows)
      for (const one of heldLocks(String(lock)))
        if (!found.has(one.key) && this.#options.enqueue({ backend: Number(pid), ...one })) found.add(one.key);
    return found;
  }

  /** The log may be read further, or more of it committed here. */
  progressed(): void {
    if (this.isIdle || this.#isDue) return;
    const committed = this.#options.committed();
    const isFree = [...this.#held.values()].some(({ freeSince }) => freeSince !== undefined && freeSince <= committed);
    if (isFree || this.#seen !== this.#options.changed()) void this.settle();
  }

  async #connect(): Promise<LockConnection> {
    if (this.#connection === undefined) {
      const connecting = this.#options.connect();
      this.#connection = connecting;
      (await connecting).once('end', () => {
        if (this.#connection === connecting) this.#forget();
      });
    }
    return this.#connection;
  }

  #forget(): void {
    clearTimeout(this.#ending);
    const connection = this.#connection;
    this.#connection = undefined;
    this.#held.clear();
    this.#seen = -1;
    // It may never have come to be, or have ended.
    void connection?.then((one) => one.end()).catch(() => undefined);
  }
}

const callOf = (name: string, key: string, exclusive: boolean): string => {
  const parts = key.split(',');
  const type = parts.length === 1 ? 'int8' : 'int4';
  const args = parts.map((part) => `'${BigInt(part)}'::pg_catalog.${type}`).join(', ');
  return `pg_catalog.${name}${exclusive ? '' : '_shared'}(${args})`;
};
