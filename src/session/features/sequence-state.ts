interface TableName {
  readonly schema: string;
  readonly table: string;
}

/** A session's signs that a sequence has run into another node's values (sequences.ts). Each is consumed once. */
export class SequenceFailures {
  #duplicateIn: TableName | undefined;
  #hasLostValues = false;

  get hasDuplicate(): boolean {
    return this.#duplicateIn !== undefined;
  }

  /** A statement has failed with a duplicate key, which a sequence may have caused. */
  duplicateFound(table: TableName): void {
    this.#duplicateIn = table;
  }

  /** A transaction was rolled back because it had used another node's values. */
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

/** The move of sequences to this node that a transaction's next statement waits for (sequence-order.ts). */
export class SequenceFetch {
  #current: { state: 'in progress' | 'done' } | undefined;

  get state(): 'none' | 'in progress' | 'done' {
    return this.#current?.state ?? 'none';
  }

  /** Returns the callback for the end of this fetch, which has no effect on a later fetch. */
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
