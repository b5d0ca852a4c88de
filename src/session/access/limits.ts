import type { Socket } from 'node:net';
import type { PgError } from '../../runtime/errors.ts';
import { fatal } from '../startup.ts';

export const TOO_MANY_CLIENTS: PgError = fatal('53300', 'sorry, too many clients already');

export const INPUT_TOO_LARGE: PgError = fatal('54000', 'terminating connection because a message is too large', {
  detail: 'The proxy holds no more than session.max_input for one client.',
  hint: 'Send smaller statements or parameters, or use COPY.',
});

/** The connections of each role. Only those that have logged in count, or anybody could use up a role's share. */
export class UserConnections {
  readonly #open = new Map<string, number>();

  /** Counts the socket until it closes, or answers why the role may not have it. */
  enter(user: string, socket: Socket, limit = Infinity): PgError | undefined {
    if ((this.#open.get(user) ?? 0) >= limit)
      return fatal('53300', `too many connections for role "${user}"`, {
        detail: `The proxy's max_connections_per_user is ${limit}.`,
      });
    if (socket.destroyed) return undefined;
    this.#add(user, 1);
    socket.once('close', () => this.#add(user, -1));
    return undefined;
  }

  #add(user: string, change: number): void {
    const open = (this.#open.get(user) ?? 0) + change;
    if (open === 0) this.#open.delete(user);
    else this.#open.set(user, open);
  }
}
