import type { Gid } from '../runtime/ids.ts';
import { parseGid } from './gid.ts';

/**
 * The result of a retry. `lost` means that it lost a conflict again. `other` means that the transaction ended in some
 * other way, or ran for longer than SLOT_TIMEOUT.
 */
export type RetryResult = 'committed' | 'lost' | 'other';

/** A client's place in the retry queue and, once granted, its permission to retry. */
export interface RetrySlot {
  /** Whether the client may begin its retry. */
  readonly granted: boolean;
  /** Ends the retry so that the next client can start, or leaves the queue if the client still waits. Idempotent. */
  end(how: RetryResult): void;
}

/** Milliseconds after which a retry no longer counts as running, so that an idle transaction cannot block the queue. */
const SLOT_TIMEOUT = 1000;
const FIRST_LIMIT = 4;
const HIGHEST_LIMIT = 1000;

/**
 * Limits how many clients of this node retry at the same time after losing a conflict. The client that lost first
 * retries first. Without the limit, all of them would wait for the same rows, and each commit of another node would
 * abort them all again, so that more clients would mean fewer commits.
 *
 * The limit adapts to the results like a TCP congestion window (additive increase, multiplicative decrease: Chiu and
 * Jain, 1989). A client that has not lost a conflict never waits, and no client waits longer than `maxWait`.
 */
export class RetryQueue {
  /** The longest time that a client waits in the queue, in milliseconds. 0 disables the queue. */
  maxWait: number;
  readonly #active = new Set<Ticket>();
  /** The waiting clients, oldest first. A client has the age of its first transaction that lost a conflict. */
  readonly #waiting: Ticket[] = [];
  #limit = FIRST_LIMIT;

  constructor(maxWait: number) {
    this.maxWait = maxWait;
  }

  get waiting(): number {
    return this.#waiting.length;
  }

  /**
   * Requests permission to retry. `senior` is the client's first transaction that lost a conflict, and determines its
   * place in the queue. `wake` is called when the client may retry, which can be before this method returns.
   */
  enter(senior: Gid, wake: () => void): RetrySlot {
    const ticket = new Ticket(parseGid(senior)?.clock ?? 0, wake, (how) => this.#ended(ticket, how));
    if (this.maxWait === 0 || (this.#waiting.length === 0 && this.#active.size < this.#limit)) {
      this.#grant(ticket);
      return ticket;
    }
    const at = this.#waiting.findIndex((other) => other.seniority > ticket.seniority);
    this.#waiting.splice(at === -1 ? this.#waiting.length : at, 0, ticket);
    ticket.after(this.maxWait, () => this.#grant(ticket));
    return ticket;
  }

  #grant(ticket: Ticket): void {
    this.#remove(ticket);
    this.#active.add(ticket);
    ticket.after(SLOT_TIMEOUT, () => ticket.end('other'));
    ticket.grant();
  }

  #ended(ticket: Ticket, how: RetryResult): void {
    this.#remove(ticket);
    if (how === 'committed') this.#limit = Math.min(HIGHEST_LIMIT, this.#limit + 1 / this.#limit);
    else if (how === 'lost') this.#limit = Math.max(1, this.#limit / 2);
    while (this.#waiting.length > 0 && this.#active.size < Math.floor(this.#limit)) this.#grant(this.#waiting[0]);
  }

  #remove(ticket: Ticket): void {
    this.#active.delete(ticket);
    const at = this.#waiting.indexOf(ticket);
    if (at !== -1) this.#waiting.splice(at, 1);
  }
}

class Ticket implements RetrySlot {
  readonly seniority: number;
  readonly #wake: () => void;
  readonly #onEnd: (how: RetryResult) => void;
  #granted = false;
  #ended = false;
  #timer: NodeJS.Timeout | undefined;

  constructor(seniority: number, wake: () => void, onEnd: (how: RetryResult) => void) {
    this.seniority = seniority;
    this.#wake = wake;
    this.#onEnd = onEnd;
  }

  get granted(): boolean {
    return this.#granted;
  }

  grant(): void {
    this.#granted = true;
    this.#wake();
  }

  after(milliseconds: number, act: () => void): void {
    clearTimeout(this.#timer);
    this.#timer = setTimeout(act, milliseconds);
  }

  end(how: RetryResult): void {
    if (this.#ended) return;
    this.#ended = true;
    clearTimeout(this.#timer);
    this.#onEnd(how);
  }
}
