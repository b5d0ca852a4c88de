import { Backend } from '../../wire/codes.ts';
import { isAsynchronous } from '../../wire/server-stream.ts';
import type { Outbox } from '../outbox.ts';
import { ClientSegment } from './segments.ts';

/** A client's statement that the proxy may cancel and run again (session/features/lease/step-back.ts). */
export class AttemptSegment extends ClientSegment {
  readonly #client: Outbox;
  /**
   * The RowDescription and the notices. They are withheld until the first row, because a later attempt may have other
   * columns, and may report other values.
   */
  readonly #withheld: Buffer[] = [];
  #room: number;
  #hasResult = false;
  #isDiscarded = false;

  /** If more than `limit` bytes are withheld, they are sent, and count as a result. */
  constructor(client: Outbox, offset: number, limit: number) {
    super({ release: (buffered) => client.push(...buffered), offset });
    this.#client = client;
    this.#room = limit;
    this.closed = true;
  }

  /** Whether a row, a completion or an error has arrived. The attempt can then no longer be hidden from the client. */
  get hasResult(): boolean {
    return this.#hasResult || this.done;
  }

  get isDiscarded(): boolean {
    return this.#isDiscarded;
  }

  /** Drops the rest of the reply, including an error. */
  discard(): void {
    this.#isDiscarded = true;
    this.buffered = [];
  }

  /** Sends the withheld notices of a discarded attempt, when the statement fails instead of running again. */
  sendNotices(): void {
    for (const message of this.#withheld.splice(0)) if (message[0] === Backend.notice) this.#client.push(message);
  }

  /** Sends what was withheld, because the attempt is the last one. */
  reveal(): void {
    if (this.#isDiscarded || this.#hasResult) return;
    this.#hasResult = true;
    for (const message of this.#withheld.splice(0)) this.#client.push(message);
  }

  #withholds(type: number): boolean {
    return !this.#hasResult && (type === Backend.rowDescription || type === Backend.notice);
  }

  override wants(type: number): boolean {
    return this.#withholds(type) || super.wants(type);
  }

  override stream(type: number): boolean {
    return this.#isDiscarded ? isAsynchronous(type) && type !== Backend.notice : super.stream(type);
  }

  override whole(type: number, message: Buffer): boolean {
    if (this.#isDiscarded) return false;
    if (!this.#withholds(type)) return super.whole(type, message);
    this.#withheld.push(Buffer.from(message));
    if (type === Backend.notice) this.#room -= message.length;
    if (this.#room < 0) this.reveal();
    return false;
  }

  /** Called before every row, completion and error. */
  override release(): void {
    this.reveal();
    super.release();
  }
}
