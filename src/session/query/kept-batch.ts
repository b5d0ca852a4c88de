import { Frontend } from '../../wire/codes.ts';
import { readExecute, readParse } from '../../wire/frontend-fields.ts';
import type { Context } from '../context.ts';
import { closeStatement, SYNC } from '../backend/injected.ts';
import { isPersistent } from './repeatable.ts';
import { InjectedSegment } from '../backend/segments.ts';

const STATEMENT = 0x53; // S

/**
 * The messages of an extended-protocol batch, as long as it may be run again: with one Execute, of a query, and without
 * a Flush, after which the client waits for what there is.
 */
export class KeptBatch {
  readonly #context: Context;
  #messages: Buffer[] = [];
  #length = 0;
  #executed = false;
  #bound = false;
  #over = false;
  /** What it executes is run again until it succeeds; see `isPersistent`. */
  persists = false;
  /** Statements that the server keeps under a name, although the transaction was rolled back. */
  readonly #named = new Set<string>();

  constructor(context: Context) {
    this.#context = context;
  }

  /** Records a message before it is processed. `isSkipped`: the batch has failed, so the message has no effect. */
  take(type: number, bytes: Buffer, start: number, end: number, isSkipped: boolean): void {
    if (this.#over) return;
    this.#messages.push(bytes.subarray(start, end));
    this.#length += end - start;
    // The portal of a skipped Execute is not bound, and the next attempt judges it.
    const isAllowed =
      (isSkipped && type === Frontend.execute && !this.#executed) || this.#allows(type, bytes, start, end);
    if (this.#length <= this.#context.retryBytes && isAllowed) return;
    this.#over = true;
    this.#messages = [];
    this.#context.client.release();
  }

  /** Puts the messages before what the client has sent meanwhile. */
  again(): void {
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
        this.persists = isPersistent(kind);
        return first && repeatable;
      }
      case Frontend.close:
        // A statement that was bound may be gone now.
        return !this.#bound || bytes[start + 5] !== STATEMENT;
      case Frontend.describe:
      case Frontend.sync:
        return true;
      default:
        return false;
    }
  }
}
