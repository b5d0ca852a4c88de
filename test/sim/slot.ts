import type { Tx } from './locks.ts';

/**
 * A model of the live slot, which survives a crash but can be lost. A new slot decodes a transaction only if the
 * transaction began after the slot was requested, and was prepared after the slot was ready. For other transactions the
 * slot has only part of the changes.
 */
export class LiveSlot {
  #asked = 1;
  #made = 1;

  get isThere(): boolean {
    return this.#made === this.#asked;
  }

  /** Drops or invalidates the slot. A creation in progress is not affected. */
  lose(): void {
    this.#made = 0;
  }

  /** Begins to create a slot. Returns the generation to pass to `make`. */
  ask(): number {
    this.#made = 0;
    return ++this.#asked;
  }

  /** Completes the creation, unless another slot was requested in the meantime. */
  make(asked: number): void {
    if (asked === this.#asked) this.#made = asked;
  }

  begun(tx: Tx): void {
    tx.slot = this.#asked;
  }

  /** A transaction that is prepared while there is no slot is never decoded. */
  prepared(tx: Tx): void {
    if (!this.isThere) tx.slot = 0;
  }

  handsOver(tx: Tx): boolean {
    return this.isThere && tx.slot === this.#asked;
  }
}
