import type { Socket } from 'node:net';
import type { PgError } from '../../runtime/errors.ts';
import { fatal } from '../frontend/startup.ts';
import { plainAddress } from './addresses.ts';

export const INPUT_TOO_LARGE = fatal('54000', 'terminating connection because a message is too large', {
  detail: 'The proxy buffers at most session.max_input for one client.',
  hint: 'Send smaller statements or parameters, or use COPY.',
});

export const MESSAGE_TOO_LONG = fatal('54000', 'terminating connection because a message exceeds the limit of 1 GB', {
  detail: 'PostgreSQL has the same limit.',
  hint: 'Send smaller statements or parameters, or use COPY.',
});

/** Counts the whole proxy's connections: per role, per client address, and in total under the name SESSIONS. */
export interface ConnectionCounters {
  isFull(name: string, limit: number): boolean;
  /** Increments a counter and returns true, unless the counter has reached the limit. */
  take(name: string, limit: number): boolean;
  leave(name: string): void;
}

/** The name of the counter of all sessions. It cannot collide with a role's name. */
export const SESSIONS = '';

/** The name of the counter of relayed replication connections. No role's name contains a null character. */
export const STREAMS = 'streams\0';

const ADDRESS_PREFIX = '\0';

/** Returns the name of the counter for a client's address. It cannot collide with a role's name. */
export const counterOfAddress = (address = '[local]'): string => ADDRESS_PREFIX + plainAddress(address);

export class LocalConnectionCounters implements ConnectionCounters {
  readonly #open = new Map<string, number>();
  readonly #onSessions: ((open: number, streams: number) => void) | undefined;

  constructor(onSessions?: (open: number, streams: number) => void) {
    this.#onSessions = onSessions;
  }

  get sessions(): number {
    return this.#open.get(SESSIONS) ?? 0;
  }

  /** The number of sessions from each client address, in descending order. */
  get addresses(): [address: string, sessions: number][] {
    const counted = [...this.#open].filter(([name]) => name.startsWith(ADDRESS_PREFIX)).sort((a, b) => b[1] - a[1]);
    return counted.map(([name, sessions]) => [name.slice(ADDRESS_PREFIX.length), sessions]);
  }

  isFull(name: string, limit: number): boolean {
    return (this.#open.get(name) ?? 0) >= limit;
  }

  take(name: string, limit: number): boolean {
    if (this.isFull(name, limit)) return false;
    this.#add(name, 1);
    return true;
  }

  leave(name: string): void {
    this.#add(name, -1);
  }

  #add(name: string, change: number): void {
    const open = (this.#open.get(name) ?? 0) + change;
    if (open === 0) this.#open.delete(name);
    else this.#open.set(name, open);
    if (name === SESSIONS || name === STREAMS) this.#onSessions?.(this.sessions, this.#open.get(STREAMS) ?? 0);
  }
}

/**
 * Counts the socket against its role's limit until it closes, or returns an error if the limit is reached. Call this
 * only after authentication, or any client could use up another role's connections.
 */
export function countForRole(
  counters: ConnectionCounters,
  user: string,
  socket: Socket,
  limit = Infinity,
): PgError | undefined {
  if (!counters.take(user, limit))
    return fatal('53300', `too many connections for role "${user}"`, {
      detail: `The proxy's max_connections_per_user is ${limit}.`,
    });
  if (socket.destroyed) counters.leave(user);
  else socket.once('close', () => counters.leave(user));
  return undefined;
}
