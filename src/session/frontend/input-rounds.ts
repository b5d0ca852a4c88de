import { performance } from 'node:perf_hooks';

export interface Reader {
  /** Nothing is read until `release`. */
  hold(): void;
  release(): void;
}

/** With no more readers than this one go can't take long, whatever they are sent. */
const FEW = 64;
/** Milliseconds after which a timer fires, unless a go is not over. */
const INTERVAL = 50;
/** Milliseconds that a go may take. */
const LIMIT = 100;
/** Readers that are released in one go. */
const AT_ONCE = 32;

/**
 * Node.js hands over what has arrived on all sockets before it looks at its timers and at sockets again. When a
 * thousand clients write at once that takes seconds, in which other nodes hear nothing and take this one for dead. So
 * when a go takes too long nothing more is read, and then from some sessions at a time.
 */
export class InputRounds {
  readonly #readers = new Set<Reader>();
  /** The first ones have waited the longest. */
  readonly #held = new Set<Reader>();
  readonly #now: () => number;
  #timer: NodeJS.Timeout | undefined;
  #began = 0;

  constructor(now = () => performance.now()) {
    this.#now = now;
  }

  add(reader: Reader): void {
    this.#readers.add(reader);
    if (this.#readers.size <= FEW) return;
    this.#began = this.#now();
    this.#timer ??= setInterval(() => (this.#began = this.#now()), INTERVAL);
  }

  delete(reader: Reader): void {
    this.#readers.delete(reader);
    this.#held.delete(reader);
    if (this.#readers.size > FEW) return;
    clearInterval(this.#timer);
    this.#timer = undefined;
  }

  /** To be called after each piece of work. */
  worked(): void {
    if (this.#timer === undefined || this.#now() - this.#began < LIMIT) return;
    this.#began = this.#now();
    const isUnderWay = this.#held.size > 0;
    for (const reader of this.#readers) {
      if (this.#held.has(reader)) continue;
      this.#held.add(reader);
      reader.hold();
    }
    if (!isUnderWay) setImmediate(() => this.#next());
  }

  #next(): void {
    this.#began = this.#now();
    let left = AT_ONCE;
    for (const reader of this.#held) {
      if (left-- === 0) break;
      this.#held.delete(reader);
      reader.release();
    }
    if (this.#held.size > 0) setImmediate(() => this.#next());
  }
}
