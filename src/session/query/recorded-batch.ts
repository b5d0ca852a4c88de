import { Frontend } from '../../wire/codes.ts';
import { readExecute, readParse } from '../../wire/frontend-fields.ts';
import type { Context } from '../context.ts';
import { closeStatement, SYNC } from '../backend/injected.ts';
import { isAlwaysRetried } from './repeatable.ts';
import { InjectedSegment } from '../backend/segments.ts';

const STATEMENT = 0x53; // 'S': a Close of a statement, not of a portal

/**
 * Stores a client's extended-protocol messages up to a Sync, so that they can be retried. A retry requires a single
 * Execute, of a statement that is safe to run again. A Flush rules it out, because replies can then not be withheld.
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
    // After an error the Bind may have been skipped too, so the statement of an Execute is unknown. Accept the Execute;
    // the next attempt checks whether its statement may be retried.
    const isAllowed =
      (isSkipped && type === Frontend.execute && !this.#executed) || this.#allows(type, bytes, start, end);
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
        return first && repeatable;
      }
      case Frontend.close:
        // After a Bind, a Close may remove the very statement that a retry would have to bind again.
        return !this.#bound || bytes[start + 5] !== STATEMENT;
      case Frontend.describe:
      case Frontend.sync:
        return true;
      default:
        return false;
    }
  }
}
