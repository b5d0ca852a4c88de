/** One transaction's state concerning advisory locks. The locks themselves are in `SessionLocks`. */
export class TransactionLocks {
  #mixesLocks = false;
  #definesLocks = false;
  #beganWithoutLocks = false;

  /** True if one key is locked both for the transaction and for the session. */
  get mixesLocks(): boolean {
    return this.#mixesLocks;
  }

  /** True if the transaction has created or changed an object that may take advisory locks. */
  get definesLocks(): boolean {
    return this.#definesLocks;
  }

  /** True if the previous transaction is known to have left the backend without advisory locks. */
  get beganWithoutLocks(): boolean {
    return this.#beganWithoutLocks;
  }

  beginWithoutLocks(): void {
    this.#beganWithoutLocks = true;
  }

  lockedAtBothLevels(): void {
    this.#mixesLocks = true;
  }

  definedLockingObject(): void {
    this.#definesLocks = true;
  }
}
