import { Backend } from '../../wire/codes.ts';
import { readReady } from '../../wire/backend-messages.ts';

const ROLLBACK_TAG = Buffer.from('ROLLBACK\0');

/**
 * Holds back the server's replies that may report a rollback, until no other node has locks for the undone rows
 * (docs/internals/head-start.md). The session then answers its client, and releases its scopes and advisory locks, as
 * it would have done at once.
 */
export class RollbackWatch {
  /** Implements `Commits.endHeadStarts` for this session. */
  readonly #endHeadStarts: (hasEnded: boolean) => Promise<boolean>;
  #isWatching = false;
  /** True if rows may have been undone without the tag ROLLBACK: after an error, or inside the running statement. */
  #isDue = false;
  #offers = 0;

  constructor(endHeadStarts: (hasEnded: boolean) => Promise<boolean>) {
    this.#endHeadStarts = endHeadStarts;
  }

  get isWatching(): boolean {
    return this.#isWatching;
  }

  /** Called before more changes of the session's transaction are offered. */
  beforeOffer(): void {
    this.#isWatching = this.#isDue = true;
    this.#offers += 1;
  }

  /** Returns a promise if the message and all later ones must wait for it. It never rejects. */
  before(type: number, message: Buffer): Promise<void> | undefined {
    if (!this.#isWatching || !this.#mayReportRollback(type, message)) return undefined;
    // PostgreSQL sends an error just before it aborts, so the check is repeated at ReadyForQuery.
    this.#isDue = type === Backend.error;
    const offers = this.#offers;
    return this.#endHeadStarts(false).then((isOffered) => {
      if (!isOffered && offers === this.#offers) this.#isWatching = false;
    });
  }

  #mayReportRollback(type: number, message: Buffer): boolean {
    if (type === Backend.commandComplete) return this.#isDue || ROLLBACK_TAG.equals(message.subarray(5));
    if (type === Backend.ready) return this.#isDue || readReady(message) === 'I';
    return type === Backend.error;
  }

  /** Called when the session has closed. Returns a promise if its resources must not be released yet. */
  beforeRelease(): Promise<unknown> | undefined {
    return this.#isWatching ? this.#endHeadStarts(true) : undefined;
  }
}
