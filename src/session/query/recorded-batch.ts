import { Frontend } from '../../wire/codes.ts';
import { readExecute, readParse } from '../../wire/frontend-fields.ts';
import type { Context } from '../context.ts';
import { closeStatement } from '../../wire/statement-messages.ts';
import { SYNC } from '../backend/injected.ts';
import { isAlwaysRetried } from './repeatable.ts';
import { InjectedSegment } from '../backend/segments.ts';

const STATEMENT = 0x53; // 'S': a Close of a statement, not of a portal

/**
 * Stores a client's extended-protocol messages up to a Sync, so that they can be retried. A batch can be retried only
 * if its statements are safe to run again. It must also have no Flush, because a Flush forces the proxy to send the
 * replies at once. A batch with several statements is recorded only for `session.readmission_timeout`.
 */
export class RecordedBatch {
  readonly #context: Context;
  #messages: Buffer[] = [];
  #length = 0;
  #executed = false;
  #bound = false;
  #isAbandoned = false;
  /** True if the batch's statement is retried regardless of the session's retry limit; see `isAlwaysRetried`. */
  alwaysRetries = false;
  isPipeline = false;
  /** The named statements that the batch has prepared. They survive the rollback, and must be closed before a retry. */
  readonly #named = new Set<string>();

  constructor(context: Context) {
    this.#context = context;
  }

  /** Stores a message before it is processed. `isSkipped` is true if it will be ignored because of an earlier error. */
  record(type: number, bytes: Buffer, start: number, end: number, isSkipped: boolean): void {
    if (this.#isAbandoned) return;
    this.#messages.push(bytes.subarray(start, end));
    this.#length += end - start;
    // If an Execute is skipped after an error, its Bind may have been skipped too, and then its statement is unknown.
    // Accept the Execute anyway. The next attempt will check whether the statement may be retried.
    const isAllowed =
      (isSkipped && type === Frontend.execute && (!this.#executed || this.#acceptPipeline())) ||
      this.#allows(type, bytes, start, end);
    if (this.#length <= this.#context.retryBytes && isAllowed) return;
    this.#isAbandoned = true;
    this.#messages = [];
    this.#context.client.release();
  }

  /** Puts the recorded messages back into the stream for a retry, ahead of anything that the client has sent since. */
  requeue(): void {
    const { link, stream } = this.#context;
    if (this.#named.size > 0) {
      const segment = new InjectedSegment();
      segment.closes.push(...this.#named);
      link.add(segment, ...[...this.#named].map((name) => closeStatement(name)), SYNC);
    }
    stream.unshift(Buffer.concat(this.#messages));
    this.#messages = [];
    this.#length = 0;
    this.#executed = false;
    this.#bound = false;
  }

  /** The Sync must have arrived, because a client may wait for the replies that fill PostgreSQL's output buffer. */
  #acceptPipeline(): boolean {
    const { readmissionTimeout, stream } = this.#context;
    this.isPipeline ||= readmissionTimeout !== undefined && stream.lookAhead((type) => type === Frontend.sync);
    return this.isPipeline;
  }

  #allows(type: number, bytes: Buffer, start: number, end: number): boolean {
    switch (type) {
      case Frontend.parse: {
        const name = readParse(bytes, start, end)?.name ?? '';
        if (name !== '') this.#named.add(name);
        return true;
      }
      case Frontend.bind:
        this.#bound = true;
        return true;
      case Frontend.execute: {
        const first = !this.#executed;
        this.#executed = true;
        const { kind, repeatable } = this.#context.backend.statements.portal(readExecute(bytes, start, end));
        this.alwaysRetries = isAlwaysRetried(kind);
        return repeatable && (first || this.#acceptPipeline());
      }
      case Frontend.close:
        // A batch that closes a prepared statement after a Bind cannot be retried, because the retry may have to bind
        // the closed statement again.
        return !this.#bound || bytes[start + 5] !== STATEMENT;
      case Frontend.describe:
      case Frontend.sync:
        return true;
      default:
        return false;
    }
  }
}
