interface TableName {
  readonly schema: string;
  readonly table: string;
}

/**
 * A session's failures that suggest that a sequence has run into another node's values (sequences.ts). Reading a
 * failure with a `take` method clears it.
 */
export class SequenceFailures {
  #duplicateIn: TableName | undefined;
  #hasLostValues = false;

  get hasDuplicate(): boolean {
    return this.#duplicateIn !== undefined;
  }

  /** Records a unique violation, which a sequence may have caused. */
  duplicateFound(table: TableName): void {
    this.#duplicateIn = table;
  }

  /** Records that a transaction was rolled back because it had used another node's sequence values. */
  valuesLost(): void {
    this.#hasLostValues = true;
  }

  takeDuplicate(): TableName | undefined {
    const table = this.#duplicateIn;
    this.#duplicateIn = undefined;
    return table;
  }

  takeLoss(): boolean {
    const hasLost = this.#hasLostValues;
    this.#hasLostValues = false;
    return hasLost;
  }
}

/** The state of the sequence handover for which a transaction's next statement waits (sequence-order.ts). */
export class SequenceFetch {
  #current: { state: 'in progress' | 'done' } | undefined;

  get state(): 'none' | 'in progress' | 'done' {
    return this.#current?.state ?? 'none';
  }

  /** Starts a fetch, and returns the callback that marks it as done. A late callback does not affect a newer fetch. */
  begin(): () => void {
    this.#current = { state: 'in progress' };
    const fetch = this.#current;
    return () => {
      fetch.state = 'done';
    };
  }

  forget(): void {
    this.#current = undefined;
  }
}
