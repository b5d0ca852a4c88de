interface TableName {
  readonly schema: string;
  readonly table: string;
}

/**
 * Remembers a session's errors that may mean that a sequence has run into another node's values (sequences.ts). The
 * `take` methods clear what they return.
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

  /** Marks a handover as in progress. The returned callback marks it as done, and never affects a newer handover. */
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
