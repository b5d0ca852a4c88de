import { PgError } from '../../runtime/errors.ts';
import type { Walsender } from './walsender.ts';

interface Reader {
  message(message: Buffer, position: number): void;
  error(error: PgError): void;
  /** Called if the query or the handling of a message has failed. */
  close(error: PgError): void;
}

/** Buffers what a walsender sends during a query about subtransactions, and passes it to the decoder afterwards. */
export class PostponedMessages {
  readonly #walsender: Walsender;
  readonly #reader: Reader;
  /** Undefined if no query is running. */
  #messages: { readonly message: Buffer; readonly position: number }[] | undefined;
  #error: PgError | undefined;
  #restarts = 0;

  constructor(walsender: Walsender, reader: Reader) {
    this.#walsender = walsender;
    this.#reader = reader;
  }

  get isActive(): boolean {
    return this.#messages !== undefined;
  }

  add(message: Buffer, position: number): void {
    this.#messages?.push({ message: Buffer.from(message), position });
  }

  /** Keeps an error of the walsender, which is handled after the messages. */
  addError(error: PgError): void {
    this.#error = error;
  }

  restarting(): void {
    this.#restarts += 1;
    this.#error = undefined;
  }

  until(query: Promise<void>): void {
    this.#messages = [];
    this.#walsender.pause();
    query
      .then(() => this.#release())
      .catch((error: unknown) => {
        this.#reader.close(
          new PgError('58030', `could not determine the outcome of a subtransaction: ${(error as Error).message}`),
        );
      });
  }

  #release(): void {
    if (this.#walsender.isStopped) return;
    const messages = this.#messages ?? [];
    this.#messages = undefined;
    this.#walsender.resume();
    const restarts = this.#restarts;
    for (const { message, position } of messages) {
      this.#reader.message(message, position);
      // The new walsender sends the remaining messages again.
      if (this.#restarts !== restarts) return;
    }
    const error = this.#error;
    this.#error = undefined;
    if (error !== undefined) this.#reader.error(error);
  }
}
