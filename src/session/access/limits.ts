import type { Socket } from 'node:net';
import type { PgError } from '../../runtime/errors.ts';
import { fatal } from '../frontend/startup.ts';

export const TOO_MANY_CLIENTS: PgError = fatal('53300', 'sorry, too many clients already', {
  hint: "The proxy's limit is session.max_connections.",
});

export const INPUT_TOO_LARGE: PgError = fatal('54000', 'terminating connection because a message is too large', {
  detail: 'The proxy buffers at most session.max_input for one client.',
  hint: 'Send smaller statements or parameters, or use COPY.',
});

/** Counts connections, of the whole proxy: by their role, and under the name SESSIONS all that have a session. */
export interface Places {
  isFull(name: string, limit: number): boolean;
  /** False where it is full. */
  take(name: string, limit: number): boolean;
  leave(name: string): void;
}

/** No role has this name. */
export const SESSIONS = '';

const FROM = '\0';

/** The name under which the sessions from an address are counted. No role has it. */
export const placeOfAddress = ({ remoteAddress = '[local]' }: Socket): string =>
  FROM + remoteAddress.replace(/^::ffff:/, '');

export class CountedPlaces implements Places {
  readonly #open = new Map<string, number>();
  readonly #onSessions: ((open: number) => void) | undefined;

  constructor(onSessions?: (open: number) => void) {
    this.#onSessions = onSessions;
  }

  get sessions(): number {
    return this.#open.get(SESSIONS) ?? 0;
  }

  /** Those with the most sessions come first. */
  get addresses(): [address: string, sessions: number][] {
    const counted = [...this.#open].filter(([name]) => name.startsWith(FROM)).sort((a, b) => b[1] - a[1]);
    return counted.map(([name, sessions]) => [name.slice(FROM.length), sessions]);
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
    if (name === SESSIONS) this.#onSessions?.(open);
  }
}

/**
 * Counts the socket for its role until it closes, or answers why the role may not have it. Only clients that have
 * logged in count, or anybody could use up a role's share.
 */
export function enterAs(places: Places, user: string, socket: Socket, limit = Infinity): PgError | undefined {
  if (!places.take(user, limit))
    return fatal('53300', `too many connections for role "${user}"`, {
      detail: `The proxy's max_connections_per_user is ${limit}.`,
    });
  if (socket.destroyed) places.leave(user);
  else socket.once('close', () => places.leave(user));
  return undefined;
}
