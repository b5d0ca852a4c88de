/** One transaction's state concerning advisory locks. The locks themselves are in `SessionLocks`. */
export class TransactionLocks {
  #mixesLocks = false;
  #definesLocks = false;
  #beganWithoutLocks = false;
  #releasing: Set<string> | undefined;
  #uncheckedCalls: Set<string> | undefined;

  /** True if one key is locked both for the transaction and for the session. */
  get mixesLocks(): boolean {
    return this.#mixesLocks;
  }

  /** True if the transaction has created or changed an object that may take advisory locks. */
  get definesLocks(): boolean {
    return this.#definesLocks;
  }

  /** The names of the routines, defined in this transaction, that both take and release a session-level lock. */
  get releasing(): ReadonlySet<string> | undefined {
    return this.#releasing;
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

  definedReleasingRoutine(name: string): void {
    (this.#releasing ??= new Set()).add(name);
  }

  /**
   * Records a called function whose source the proxy has not checked. The server will check whether it releases locks.
   */
  calledUnchecked(name: string): void {
    (this.#uncheckedCalls ??= new Set()).add(name);
  }

  takeUncheckedCalls(): ReadonlySet<string> | undefined {
    const names = this.#uncheckedCalls;
    this.#uncheckedCalls = undefined;
    return names;
  }
}
