import { readSqlState } from '../../wire/backend-messages.ts';
import { Backend, lengthAt } from '../../wire/codes.ts';
import { Outbox } from '../outbox.ts';

/**
 * Messages that are no part of a statement's rows, nor its end; `t` and `n` describe parameters and the lack of rows.
 */
const PRELUDE: ReadonlySet<number> = new Set([
  ...[Backend.parseComplete, Backend.bindComplete, Backend.closeComplete, Backend.rowDescription, ...Buffer.from('tn')],
  ...[Backend.notice, Backend.notification, Backend.parameterStatus],
]);

/**
 * What goes to the client. The answer to a statement that may have to be run again is held back as a whole: the client
 * has then seen nothing of an attempt that came to nothing.
 */
export class ClientOutbox extends Outbox {
  #held: Buffer[] | undefined;
  /** How much more is held. */
  #room = 0;
  /** True once an answer has been too long to be held. */
  hasOverflowed = false;
  /** Told of each notice that the server sends. */
  onNotice: (() => void) | undefined;

  /** From now on, up to `limit` bytes; with more than that all of it goes on. Between whole messages only. */
  hold(limit: number): void {
    this.#held = [];
    this.#room = limit;
  }

  override range(bytes: Buffer, start: number, end: number): void {
    if (this.#held === undefined) {
      super.range(bytes, start, end);
      return;
    }
    this.#room -= end - start;
    // A copy: what came from the server is read over.
    this.#held.push(Buffer.from(bytes.subarray(start, end)));
    this.hasOverflowed ||= this.#room < 0;
    if (this.#room < 0) this.release();
  }

  /** Lets what is held go on, and holds no more. */
  release(): void {
    const held = this.#held;
    if (held === undefined) return;
    this.#held = undefined;
    this.push(...held);
  }

  /**
   * Drops what is held, except what the server reported of the session rather than in answer to the statement; then
   * holds no more.
   */
  discard(): void {
    const kept = this.#messages().filter(([type]) => type === Backend.parameterStatus || type === Backend.notification);
    this.#held = undefined;
    this.push(...kept);
  }

  /** Takes the notices out of what is held that stand before its first row or end; those that are `wanted` go on. */
  releaseNotices(wanted: (notice: Buffer) => boolean): void {
    if (this.#held === undefined) return;
    const bytes = Buffer.concat(this.#held);
    const kept: Buffer[] = [];
    let at = 0;
    // The last message may not have come whole.
    while (at + 5 <= bytes.length && PRELUDE.has(bytes[at]) && at + lengthAt(bytes, at + 1) < bytes.length) {
      const message = bytes.subarray(at, at + 1 + lengthAt(bytes, at + 1));
      if (message[0] !== Backend.notice) kept.push(message);
      else if (wanted(message)) super.range(message, 0, message.length);
      at += message.length;
    }
    this.#held = [...kept, bytes.subarray(at)];
  }

  /** SQLSTATE of the error in what is held, and whether the server reports a setting that has changed. */
  get heldAnswer(): { readonly sqlstate: string | undefined; readonly reports: boolean } {
    const messages = this.#messages();
    const error = messages.find(([type]) => type === Backend.error);
    return {
      sqlstate: error === undefined ? undefined : readSqlState(error),
      reports: messages.some(([type]) => type === Backend.parameterStatus),
    };
  }

  #messages(): Buffer[] {
    const bytes = Buffer.concat(this.#held ?? []);
    const messages: Buffer[] = [];
    for (let at = 0; at < bytes.length;) {
      const end = at + 1 + lengthAt(bytes, at + 1);
      messages.push(bytes.subarray(at, end));
      at = end;
    }
    return messages;
  }
}
