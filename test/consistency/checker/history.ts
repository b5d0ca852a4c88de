/** One step of a transaction: a value appended to a key's list, or the list that a read returned. */
export type Step =
  | { readonly kind: 'append'; readonly key: string; readonly value: number }
  | { readonly kind: 'read'; readonly key: string; readonly values: readonly number[] };

/**
 * `unknown` means that the client got 08007 or lost its connection, so the transaction may or may not have committed.
 */
export type Outcome = 'committed' | 'aborted' | 'unknown';

export interface Transaction {
  readonly id: number;
  /** The session that ran the transaction. A session runs one transaction at a time. */
  readonly process: number;
  readonly steps: readonly Step[];
  readonly outcome: Outcome;
  /**
   * The times before BEGIN was sent and after COMMIT returned, on one monotonic clock. `ended` is Infinity if the
   * outcome was only queried afterwards, because the time of the commit is then unknown.
   */
  readonly begun: number;
  readonly ended: number;
  /** Whether this transaction must see every commit that was acknowledged before it began. */
  readonly strict?: boolean;
}

export interface History {
  readonly transactions: readonly Transaction[];
  /** Each key's list at the end of the run. It must contain every acknowledged append. */
  readonly final?: ReadonlyMap<string, readonly number[]>;
}
