import type { ClientOutbox } from './client-outbox.ts';

/** Milliseconds for which a notice waits for the outcome, where conflicts are retried. */
const PATIENCE = 1000;

/**
 * The notices of a statement whose answer is held back, as it may be run again. Those of a long one tell how far it is,
 * and are of no use at its end: so they go ahead. What an earlier attempt has said at the same place is not said again.
 */
export class ProgressNotices {
  readonly #client: ClientOutbox;
  readonly #wake: () => void;
  readonly #told: Buffer[] = [];
  /** How many the present attempt has had. */
  #count = 0;
  #delay: number;
  #timer: NodeJS.Timeout | undefined;

  /** `retries`: without them a second attempt is too rare for any notice to wait. */
  constructor(client: ClientOutbox, retries: boolean, wake: () => void) {
    this.#client = client;
    this.#wake = wake;
    this.#delay = retries ? PATIENCE : 0;
  }

  beginAttempt(): void {
    this.#count = 0;
    this.#client.onNotice = () => {
      this.#timer ??= setTimeout(() => {
        this.#timer = undefined;
        this.#delay = 0;
        this.#release();
        this.#wake();
      }, this.#delay);
    };
  }

  endAttempt(): void {
    clearTimeout(this.#timer);
    this.#timer = undefined;
    this.#client.onNotice = undefined;
  }

  /** The client is about to get what is held of the last one. */
  dropRepeated(): void {
    if (this.#told.length > 0) this.#release();
  }

  #release(): void {
    this.#client.releaseNotices((notice) => {
      const place = this.#count++;
      const isNew = this.#told.at(place)?.equals(notice) !== true;
      this.#told[place] = Buffer.from(notice);
      return isNew;
    });
  }
}
