import pLimit from 'p-limit';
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

/** A local backend that waits in PostgreSQL for an advisory lock that `LockStandIn` holds on behalf of another node. */
interface LockWaiter extends HeldLock {
  readonly backend: number;
}

export interface StandInOptions {
  readonly connect: () => Promise<LockConnection>;
  /** Returns the locks that other nodes' sessions hold in this database, according to the log entries read so far. */
  readonly elsewhere: () => ReadonlyMap<string, { readonly exclusive: boolean }>;
  /** Returns the index of the newest log entry that changed advisory locks. */
  readonly changed: () => LogIndex;
  /** Returns the log index up to which the local PostgreSQL has committed. */
  readonly committed: () => LogIndex;
  /** Requests the awaited lock in the decision log too, for the waiter's session. Returns false if it cannot. */
  readonly enqueue: (waiter: LockWaiter) => boolean;
  readonly log: Logger;
}

interface Held {
  readonly exclusive: boolean;
  /** The log index by which the other node had released the lock. Undefined while that node still holds it. */
  freeSince?: LogIndex;
}

/** Milliseconds for which the connection stays open after its last lock is released. */
const IDLE_TIMEOUT = 10_000;

const NO_KEYS: ReadonlySet<string> = new Set();

/** Each function call is one column of a SELECT, and PostgreSQL allows at most 1,664 columns. */
const CALLS_PER_QUERY = 1000;

/** Backends that wait for one of this connection's locks, in the order in which they will get it. */
const WAITERS = `SELECT l.pid, ${LOCK_TEXT} AS lock FROM pg_catalog.pg_locks l
WHERE l.locktype = 'advisory' AND NOT l.granted
  AND pg_catalog.pg_backend_pid() = ANY (pg_catalog.pg_blocking_pids(l.pid))
ORDER BY l.waitstart, l.pid`;

/**
 * Mirrors other nodes' advisory locks in one database of the local PostgreSQL, by taking them on its own connection.
 * The proxy cannot foresee the locks that a statement takes in a function, in a trigger or for each row. Because of the
 * mirrored locks, such a statement waits or gets false as it would on a single server.
 *
 * Mirroring starts when the first such statement runs. It may safely lag behind the log, because every lock that such a
 * statement obtains is also requested in the decision log before the client gets a reply.
 */
export class LockStandIn {
  readonly #options: StandInOptions;
  readonly #held = new Map<string, Held>();
  #connection: Promise<LockConnection> | undefined;
  readonly #queue = pLimit(1);
  /** The locks in `#held` reflect the decision log up to this index. */
  #syncedIndex = -1;
  /** Whether a `sync` is queued and has not started yet. */
  #isSyncQueued = false;
  #idleTimer: NodeJS.Timeout | undefined;

  constructor(options: StandInOptions) {
    this.#options = options;
  }

  get isIdle(): boolean {
    return this.#held.size === 0;
  }

  /**
   * Whether this object's locks in the local PostgreSQL are up to date with the advisory locks that other nodes are
   * known to hold.
   */
  get isReady(): boolean {
    return this.#syncedIndex === this.#options.changed() || (this.isIdle && this.#options.elsewhere().size === 0);
  }

  /**
   * Brings the stand-in's locks up to date with the log, skipping any lock that a local session holds at the moment.
   * `grantedKey` names a lock that the log has just granted to a local session; the stand-in releases it without delay.
   */
  sync(grantedKey?: string): Promise<void> {
    this.#isSyncQueued = true;
    return this.#queue(() =>
      this.#sync(grantedKey).catch((error: unknown) => {
        // Give up and close the connection, which releases the locks taken so far. That is safe, because the decision
        // log still keeps two nodes from holding conflicting locks.
        this.#options.log.warn({ err: error }, 'could not take the advisory locks of other nodes in PostgreSQL');
        this.#disconnect();
      }),
    );
  }

  async #sync(grantedKey: string | undefined): Promise<void> {
    this.#isSyncQueued = false;
    const { elsewhere, changed, committed } = this.#options;
    const wanted = elsewhere();
    const index = changed();
    const awaited = [...this.#held.keys()].some((key) => !wanted.has(key)) ? await this.enqueueWaiters() : NO_KEYS;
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
      // After another node has released a lock, keep holding it here until that node's commits are visible here. If a
      // local backend waits for the lock, keep it until the decision log grants it to a local session. Otherwise that
      // backend would get the lock ahead of earlier waiters on other nodes.
      if (held.freeSince === undefined || (key !== grantedKey && (awaited.has(key) || held.freeSince > committed())))
        continue;
      add(callOf('pg_advisory_unlock', key, held.exclusive), () => this.#held.delete(key));
    }
    for (const [key, { exclusive }] of wanted) {
      if (this.#held.get(key)?.exclusive === exclusive) continue;
      add(callOf('pg_try_advisory_lock', key, exclusive), (isDone) => {
        if (isDone) this.#held.set(key, { exclusive });
      });
    }
    for (let at = 0; at < calls.length; at += CALLS_PER_QUERY) {
      const connection = await this.#connect();
      const { rows } = await connection.ask(
        `SELECT ${calls
          .slice(at, at + CALLS_PER_QUERY)
          .map((call, i) => `${call} AS c${i}`)
          .join(', ')}`,
      );
      changes.slice(at, at + CALLS_PER_QUERY).forEach((change, i) => change(rows[0][`c${i}`] === true));
    }
    this.#syncedIndex = index;
    clearTimeout(this.#idleTimer);
    if (this.isIdle) this.#idleTimer = setTimeout(() => this.#disconnect(), IDLE_TIMEOUT).unref();
  }

  /**
   * Finds the backends that wait in PostgreSQL for a lock of this connection, and requests that lock for them in the
   * decision log too. The first waiter of each lock is enough, because the others wait behind it. Returns the keys of
   * the requested locks.
   */
  async enqueueWaiters(): Promise<ReadonlySet<string>> {
    if (this.isIdle || this.#connection === undefined) return NO_KEYS;
    const { rows } = await (await this.#connection).ask(WAITERS);
    const found = new Set<string>();
    for (const { pid, lock } of rows)
      for (const one of heldLocks(String(lock)))
        if (!found.has(one.key) && this.#options.enqueue({ backend: Number(pid), ...one })) found.add(one.key);
    return found;
  }

  /** Called when this node may have read or committed more log entries. */
  progressed(): void {
    if (this.isIdle || this.#isSyncQueued) return;
    const committed = this.#options.committed();
    const isFree = [...this.#held.values()].some(({ freeSince }) => freeSince !== undefined && freeSince <= committed);
    if (isFree || this.#syncedIndex !== this.#options.changed()) void this.sync();
  }

  async #connect(): Promise<LockConnection> {
    if (this.#connection === undefined) {
      const connecting = this.#options.connect();
      this.#connection = connecting;
      (await connecting).once('end', () => {
        if (this.#connection === connecting) this.#disconnect();
      });
    }
    return this.#connection;
  }

  #disconnect(): void {
    clearTimeout(this.#idleTimer);
    const connection = this.#connection;
    this.#connection = undefined;
    this.#held.clear();
    this.#syncedIndex = -1;
    // Errors are harmless here: the connection may have failed to open, or be closed already.
    void connection?.then((one) => one.end()).catch(() => undefined);
  }
}

const callOf = (name: string, key: string, exclusive: boolean): string => {
  const parts = key.split(',');
  const type = parts.length === 1 ? 'int8' : 'int4';
  const args = parts.map((part) => `'${BigInt(part)}'::pg_catalog.${type}`).join(', ');
  return `pg_catalog.${name}${exclusive ? '' : '_shared'}(${args})`;
};
