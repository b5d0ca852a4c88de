import type { ClientOutbox } from './client-outbox.ts';

/** Milliseconds for which a statement's first notice stays buffered, in case the statement is retried. */
const NOTICE_DELAY = 1000;

/**
 * Sends a statement's notices early, even though the rest of its reply is buffered for a possible retry. The notices of
 * a long statement report its progress, and would be useless at its end. A retry may raise the same notices again, so a
 * notice is omitted if the client has already received it at the same position.
 */
export class ProgressNotices {
  readonly #client: ClientOutbox;
  readonly #wake: () => void;
  readonly #sent: Buffer[] = [];
  /** The number of notices of the current attempt that have been sent or omitted. */
  #count = 0;
  #delay: number;
  #timer: NodeJS.Timeout | undefined;

  /**
   * `retries` says whether the proxy retries after a conflict. Notices are delayed only in that case, because a
   * statement otherwise rarely runs twice.
   */
  constructor(client: ClientOutbox, retries: boolean, wake: () => void) {
    this.#client = client;
    this.#wake = wake;
    this.#delay = retries ? NOTICE_DELAY : 0;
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

  /** Drops the notices that the client already has. Called before the last attempt's buffered reply is sent. */
  dropRepeated(): void {
    if (this.#sent.length > 0) this.#release();
  }

  #release(): void {
    this.#client.releaseNotices((notice) => {
      const position = this.#count++;
      const isNew = this.#sent.at(position)?.equals(notice) !== true;
      this.#sent[position] = Buffer.from(notice);
      return isNew;
    });
  }
}
