import { FailureLog } from '../../runtime/failure-log.ts';
import type { Logger } from '../../runtime/log.ts';

/** The milliseconds between two questions to the server, which announces no reload. */
const INTERVAL = 500;

interface Follower {
  setDefaultReadOnly(isOn: boolean): void;
}

/**
 * Passes the server's default_transaction_read_only to the open sessions that have no default of their own, so that a
 * reload reaches them as it would on one server. The server is asked only while there are such sessions.
 */
export class ReadOnlyWatch {
  readonly #read: () => Promise<boolean>;
  readonly #failures: FailureLog;
  readonly #followers = new Set<Follower>();
  #isWatching = false;

  constructor(read: () => Promise<boolean>, log: Logger) {
    this.#read = read;
    this.#failures = new FailureLog(log, "could not read the server's default_transaction_read_only");
  }

  add(follower: Follower): void {
    this.#followers.add(follower);
    if (!this.#isWatching) this.#schedule();
  }

  delete(follower: Follower): void {
    this.#followers.delete(follower);
  }

  #schedule(): void {
    this.#isWatching = this.#followers.size > 0;
    if (this.#isWatching) setTimeout(() => void this.#poll(), INTERVAL).unref();
  }

  async #poll(): Promise<void> {
    // A session that begins during the question may already have a newer value than the answer.
    const followers = [...this.#followers];
    try {
      const isOn = followers.length > 0 && (await this.#read());
      for (const follower of followers) follower.setDefaultReadOnly(isOn);
    } catch (error) {
      this.#failures.add(error);
    }
    this.#schedule();
  }
}
