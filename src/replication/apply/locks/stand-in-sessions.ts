import { availableParallelism } from 'node:os';
import { LEASE_TIMES } from '../../../commit/core/lease-times.ts';
import type { ControlClient } from '../../../postgres/control-client.ts';
import type { ApplySession } from '../apply-session.ts';

/**
 * Only this many of the newest spare sessions are reused. The surplus sessions from a burst of load thus stay unused,
 * and their idle timers close them.
 */
const ROTATION = 8;

/**
 * Counts the connections left for stand-ins. A fifth of the unreserved connections stays free for clients and the
 * proxy.
 */
const ROOM = `
SELECT (pg_catalog.current_setting('max_connections')::int
    - pg_catalog.current_setting('superuser_reserved_connections')::int
    - coalesce(pg_catalog.current_setting('reserved_connections', true)::int, 0)) * 4 / 5
  - pg_catalog.count(*)::int AS room
FROM pg_catalog.pg_stat_get_activity(NULL) WHERE backend_type = 'client backend'`;

/** Returns how many more connections stand-ins may open on the server. */
export async function roomForStandIns(control: ControlClient): Promise<number> {
  return (await control.ask<{ room: number }>(ROOM)).rows[0].room;
}

interface Room {
  left: number;
  /**
   * The sessions that were still connecting when the free connections were counted. All are subtracted from `left`,
   * which is therefore too low if PostgreSQL had already counted some of them.
   */
  readonly opening: readonly Promise<unknown>[];
}

/**
 * Opens and reuses the sessions of one database's stand-ins. Starting a backend takes much CPU time, and dozens that
 * start together would starve the proxy. So at most `atOnce` sessions connect concurrently.
 */
export class StandInSessions {
  readonly #connect: () => Promise<ApplySession>;
  readonly #room: () => Promise<number>;
  /** The unused sessions, each with the idle timer that closes it. */
  readonly #spares = new Map<ApplySession, NodeJS.Timeout>();
  /** The running query for free connections. Concurrent requests share its result. */
  #asking: Promise<Room> | undefined;
  readonly #opening = new Set<Promise<ApplySession>>();
  #freePermits: number;
  readonly #waiting: (() => void)[] = [];

  constructor(connect: () => Promise<ApplySession>, room: () => Promise<number>, atOnce = 2 * availableParallelism()) {
    this.#freePermits = atOnce;
    this.#connect = connect;
    this.#room = room;
  }

  /**
   * Returns a spare or new session. Rejects if there is no spare session and the server has too few free connections.
   */
  async take(): Promise<ApplySession> {
    const spare = this.#takeSpare();
    if (spare !== undefined) return spare;
    if (this.#freePermits-- <= 0) await new Promise<void>((resolve) => this.#waiting.push(resolve));
    try {
      return this.#takeSpare() ?? (await this.#open());
    } finally {
      this.#freePermits += 1;
      this.#waiting.shift()?.();
    }
  }

  #takeSpare(): ApplySession | undefined {
    // Prefer the session that has been idle longest. If a session was used just now, a query for lock waits that is
    // still in progress may report its old locks. They would then be mistaken for locks of the new stand-in.
    for (const [session, idle] of [...this.#spares].slice(-ROTATION)) {
      clearTimeout(idle);
      this.#spares.delete(session);
      if (!session.isClosed) return session;
    }
    return undefined;
  }

  async #open(): Promise<ApplySession> {
    const room = await (this.#asking ??= this.#ask().finally(() => (this.#asking = undefined)));
    if (room.left-- > 0) {
      const session = this.#connect();
      this.#opening.add(session);
      return await session.finally(() => this.#opening.delete(session));
    }
    if (room.opening.length === 0) throw new Error('the remaining connections of PostgreSQL are reserved for clients');
    await Promise.allSettled(room.opening);
    return await this.#open();
  }

  async #ask(): Promise<Room> {
    const opening = [...this.#opening];
    return { left: (await this.#room()) - opening.length, opening };
  }

  /** Keeps a session for reuse. It must have neither a replication origin nor an open transaction. */
  keep(session: ApplySession): void {
    const close = (): void => {
      this.#spares.delete(session);
      session.end();
    };
    this.#spares.set(session, setTimeout(close, LEASE_TIMES.spareStandInIdle).unref());
  }
}
