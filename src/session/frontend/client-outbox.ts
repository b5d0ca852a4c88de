import type { PgError } from '../../runtime/errors.ts';
import { readSqlState } from '../../wire/backend-messages.ts';
import { Backend, lengthAt } from '../../wire/codes.ts';
import { Outbox } from '../outbox.ts';

/**
 * The message types that can precede a statement's first row or its completion. `t` is ParameterDescription, and `n` is
 * NoData.
 */
const PRELUDE: ReadonlySet<number> = new Set([
  ...[Backend.parseComplete, Backend.bindComplete, Backend.closeComplete, Backend.rowDescription, ...Buffer.from('tn')],
  ...[Backend.notice, Backend.notification, Backend.parameterStatus],
]);

/**
 * The output to the client. It can buffer the whole reply to a statement that may be retried, so that the client sees
 * nothing of a failed attempt.
 */
export class ClientOutbox extends Outbox {
  #buffered: Buffer[] | undefined;
  /** The number of bytes that can still be buffered. */
  #available = 0;
  #finalError: PgError | undefined;
  /** True once a reply has been too long to buffer. */
  hasOverflowed = false;
  /** Called for each notice that the server sends. */
  onNotice: (() => void) | undefined;

  /**
   * Starts to buffer the output. If the buffer exceeds `limit` bytes, it is sent and buffering stops. Call this only at
   * a message boundary.
   */
  startBuffering(limit: number): void {
    this.#buffered = [];
    this.#available = limit;
  }

  /** The error with which the session must end, once the pending output has been written. */
  get finalError(): PgError | undefined {
    return this.#finalError;
  }

  /**
   * Ends the session with a FATAL error. Earlier output is still sent, because it may report a commit. Later output is
   * dropped, because a ReadyForQuery would make a pool keep the connection.
   */
  endWith(error: PgError): void {
    this.release();
    this.#finalError ??= error;
  }

  override range(bytes: Buffer, start: number, end: number): void {
    if (this.#finalError !== undefined) return;
    if (this.#buffered === undefined) {
      super.range(bytes, start, end);
      return;
    }
    this.#available -= end - start;
    // Copy the bytes, because the next read from the server overwrites them.
    this.#buffered.push(Buffer.from(bytes.subarray(start, end)));
    this.hasOverflowed ||= this.#available < 0;
    if (this.#available < 0) this.release();
  }

  /** The buffered part of the reply. */
  get withheld(): readonly Buffer[] {
    return this.#buffered ?? [];
  }

  /** Sends a message ahead of the buffered reply. */
  sendNow(message: Buffer): void {
    if (this.#finalError === undefined) super.range(message, 0, message.length);
  }

  /** Sends the buffered reply, and stops buffering. */
  release(): void {
    const buffered = this.#buffered;
    if (buffered === undefined) return;
    this.#buffered = undefined;
    this.push(...buffered);
  }

  /**
   * Drops the buffered reply, and stops buffering. ParameterStatus messages and notifications are still sent, because
   * they concern the session rather than the statement.
   */
  discard(): void {
    const kept = this.#messages().filter(([type]) => type === Backend.parameterStatus || type === Backend.notification);
    this.#buffered = undefined;
    this.push(...kept);
  }

  /**
   * Takes the notices out of the buffered reply, up to its first row or CommandComplete. Sends those that `wanted`
   * accepts, and drops the others.
   */
  releaseNotices(wanted: (notice: Buffer) => boolean): void {
    if (this.#buffered === undefined) return;
    const bytes = Buffer.concat(this.#buffered);
    const kept: Buffer[] = [];
    let at = 0;
    // The last message may be incomplete.
    while (at + 5 <= bytes.length && PRELUDE.has(bytes[at]) && at + lengthAt(bytes, at + 1) < bytes.length) {
      const message = bytes.subarray(at, at + 1 + lengthAt(bytes, at + 1));
      if (message[0] !== Backend.notice) kept.push(message);
      else if (wanted(message)) super.range(message, 0, message.length);
      at += message.length;
    }
    this.#buffered = [...kept, bytes.subarray(at)];
  }

  /** The SQLSTATE of the buffered reply's error, if any, and whether the reply contains a ParameterStatus. */
  get bufferedReply(): { readonly sqlstate: string | undefined; readonly reports: boolean } {
    const messages = this.#messages();
    const error = messages.find(([type]) => type === Backend.error);
    return {
      sqlstate: error === undefined ? undefined : readSqlState(error),
      reports: messages.some(([type]) => type === Backend.parameterStatus),
    };
  }

  #messages(): Buffer[] {
    const bytes = Buffer.concat(this.#buffered ?? []);
    const messages: Buffer[] = [];
    for (let at = 0; at < bytes.length;) {
      const end = at + 1 + lengthAt(bytes, at + 1);
      messages.push(bytes.subarray(at, end));
      at = end;
    }
    return messages;
  }
}
