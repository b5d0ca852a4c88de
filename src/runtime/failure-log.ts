import type { Logger } from './log.ts';

/** The milliseconds for which further failures are only counted. */
const QUIET_TIME = 600_000;

/** Warns of a failure that can recur many times a second: at once, and then at most once in ten minutes. */
export class FailureLog {
  readonly #log: Pick<Logger, 'warn'>;
  readonly #message: string;
  #loggedAt = -Infinity;
  #omitted = 0;

  constructor(log: Pick<Logger, 'warn'>, message: string) {
    this.#log = log;
    this.#message = message;
  }

  add(err: unknown, fields: object = {}, now = performance.now()): void {
    if (now - this.#loggedAt < QUIET_TIME) {
      this.#omitted++;
      return;
    }
    this.#log.warn({ err, ...fields, ...(this.#omitted > 0 && { omitted: this.#omitted }) }, this.#message);
    [this.#loggedAt, this.#omitted] = [now, 0];
  }
}
