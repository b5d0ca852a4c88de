import { Backend } from '../../wire/codes.ts';
import { isAsynchronous } from '../../wire/server-stream.ts';
import type { Outbox } from '../outbox.ts';
import { ClientSegment } from './segments.ts';

/** A client's statement that the proxy may cancel and run again (features/step-back.ts). */
export class AttemptSegment extends ClientSegment {
  readonly #client: Outbox;
  readonly #earlierNotices: number;
  /** The RowDescription, which is withheld until the first row because a later attempt may have other columns. */
  #description: Buffer | undefined;
  #hasResult = false;
  #isDiscarded = false;

  /** `earlierNotices` is the number of notices that the client has received from earlier attempts. */
  constructor(client: Outbox, offset: number, earlierNotices: number) {
    super({ release: (buffered) => client.push(...buffered), offset, skip: { left: 0, notices: earlierNotices } });
    this.#client = client;
    this.#earlierNotices = earlierNotices;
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
    this.#description = undefined;
    this.buffered = [];
  }

  next(): AttemptSegment {
    return new AttemptSegment(this.#client, this.offset, this.#earlierNotices + this.notices);
  }

  override wants(type: number): boolean {
    return (type === Backend.rowDescription && !this.#hasResult) || super.wants(type);
  }

  override stream(type: number): boolean {
    return this.#isDiscarded ? isAsynchronous(type) && type !== Backend.notice : super.stream(type);
  }

  override whole(type: number, message: Buffer): boolean {
    if (this.#isDiscarded) return false;
    if (type !== Backend.rowDescription) return super.whole(type, message);
    this.#description = Buffer.from(message);
    return false;
  }

  /** Called before every row, completion and error. */
  override release(): void {
    this.#hasResult = true;
    if (this.#description !== undefined) this.#client.push(this.#description);
    this.#description = undefined;
    super.release();
  }
}
