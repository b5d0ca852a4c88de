import { performance } from 'node:perf_hooks';

export interface Reader {
  /** Stops reading input until `release` is called. */
  hold(): void;
  release(): void;
}

/** With up to this many sessions, an event-loop iteration cannot take too long, so input is not throttled. */
const MAX_UNTHROTTLED = 64;
/** The period of a timer, in milliseconds. If the timer is overdue, the current event-loop iteration is a long one. */
const INTERVAL = 50;
/** The time, in milliseconds, that one event-loop iteration may take before all sessions are paused. */
const LIMIT = 100;
/** The number of paused sessions that resume in each event-loop iteration. */
const BATCH_SIZE = 32;

/**
 * Throttles the sessions' input to keep the event loop responsive. Node.js handles the input of all ready sockets
 * before it runs timers or polls again. When a thousand clients write at once, that takes seconds, during which the
 * peers receive nothing and consider this node dead. So if an iteration takes too long, all sessions are paused, and
 * then resumed a few at a time.
 */
export class InputThrottle {
  readonly #readers = new Set<Reader>();
  /** The paused readers, longest waiting first. */
  readonly #paused = new Set<Reader>();
  readonly #now: () => number;
  #timer: NodeJS.Timeout | undefined;
  #began = 0;

  constructor(now = () => performance.now()) {
    this.#now = now;
  }

  add(reader: Reader): void {
    this.#readers.add(reader);
    if (this.#readers.size <= MAX_UNTHROTTLED) return;
    this.#began = this.#now();
    this.#timer ??= setInterval(() => (this.#began = this.#now()), INTERVAL);
  }

  delete(reader: Reader): void {
    this.#readers.delete(reader);
    this.#paused.delete(reader);
    if (this.#readers.size > MAX_UNTHROTTLED) return;
    clearInterval(this.#timer);
    this.#timer = undefined;
  }

  /** Called after each step of a session. Pauses all readers if this event-loop iteration has taken too long. */
  worked(): void {
    if (this.#timer === undefined || this.#now() - this.#began < LIMIT) return;
    this.#began = this.#now();
    const isResuming = this.#paused.size > 0;
    for (const reader of this.#readers) {
      if (this.#paused.has(reader)) continue;
      this.#paused.add(reader);
      reader.hold();
    }
    if (!isResuming) setImmediate(() => this.#resumeBatch());
  }

  #resumeBatch(): void {
    this.#began = this.#now();
    let left = BATCH_SIZE;
    for (const reader of this.#paused) {
      if (left-- === 0) break;
      this.#paused.delete(reader);
      reader.release();
    }
    if (this.#paused.size > 0) setImmediate(() => this.#resumeBatch());
  }
}
