import { errorCode } from '../../postgres/errors.ts';
import type { LogIndex } from '../../runtime/ids.ts';

/** PostgreSQL is not there, or ends: as a socket says it, and as PostgreSQL does while it starts or shuts down. */
const AWAY = ['ECONNREFUSED', 'ENOENT', '57P03'];

/**
 * The time between connections that were lost, to an administrator's pg_terminate_backend for one, and others in their
 * place. The cluster node is told nothing of it unless it lasts too long: its votes stand, since what is prepared stays
 * prepared.
 */
export class Mending {
  readonly #inDoubt: ReadonlySet<LogIndex>;
  readonly #timer: NodeJS.Timeout;

  /** `sent`: log entries that the lost connections may have committed. `limit`: milliseconds until it is `late`. */
  constructor(sent: Iterable<LogIndex>, limit: number, late: () => void) {
    this.#inDoubt = new Set(sent);
    this.#timer = setTimeout(late, limit);
  }

  isInDoubt(index: LogIndex): boolean {
    return this.#inDoubt.has(index);
  }

  end(): void {
    clearTimeout(this.#timer);
  }

  /** Whether this failure to connect says that PostgreSQL itself is gone, and not just connections. */
  static isHopeless(error: unknown): boolean {
    return AWAY.includes(errorCode(error));
  }
}
