import { errorCode } from '../../postgres/errors.ts';
import type { LogIndex } from '../../runtime/ids.ts';

/** The error codes that mean that PostgreSQL is not running, or is starting or shutting down (57P03). */
const SERVER_DOWN_CODES = ['ECONNREFUSED', 'ENOENT', '57P03'];

/**
 * A grace period for reconnecting after connections to PostgreSQL were lost, for example to pg_terminate_backend().
 * PostgreSQL is reported as down if the period expires. The node's votes stay valid meanwhile, because prepared
 * transactions survive a disconnection.
 */
export class ReconnectWindow {
  readonly #inDoubt: ReadonlySet<LogIndex>;
  readonly #timer: NodeJS.Timeout;

  /**
   * `sent` lists the log entries that the lost connections may have committed. `onTimeout` is called after `limit`
   * milliseconds.
   */
  constructor(sent: Iterable<LogIndex>, limit: number, onTimeout: () => void) {
    this.#inDoubt = new Set(sent);
    this.#timer = setTimeout(onTimeout, limit);
  }

  isInDoubt(index: LogIndex): boolean {
    return this.#inDoubt.has(index);
  }

  end(): void {
    clearTimeout(this.#timer);
  }

  /** Whether a connection error means that the PostgreSQL server itself is down. */
  static isServerDown(error: unknown): boolean {
    return SERVER_DOWN_CODES.includes(errorCode(error));
  }
}
