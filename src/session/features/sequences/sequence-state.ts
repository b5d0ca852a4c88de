import type { SequenceGrant, SequenceNeed, SequenceUse, SequenceWait } from '../../../ports/schema.ts';
import type { NamedSequence } from '../../../sql/scopes/sequences.ts';

export const NO_SEQUENCE: SequenceNeed = {
  sequences: [],
  takesAny: false,
  readsAny: false,
  isExact: false,
  isBulk: false,
};
export const ANY_SEQUENCE: SequenceNeed = { ...NO_SEQUENCE, takesAny: true, isExact: true };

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
  #isCautious = false;
  #cachedSince = performance.now();

  /** True from a loss of values until a commit with values. Statements then take all turns, in case one is unforeseen. */
  get isCautious(): boolean {
    return this.#isCautious;
  }

  /** When the session last had no cached values. */
  get cachedSince(): number {
    return this.#cachedSince;
  }

  get hasDuplicate(): boolean {
    return this.#duplicateIn !== undefined;
  }

  /** Records a unique violation, which a sequence may have caused. */
  duplicateFound(table: TableName): void {
    this.#duplicateIn = table;
  }

  /** Records that a transaction was rolled back because it had used another node's sequence values. */
  valuesLost(): void {
    this.#hasLostValues = this.#isCautious = true;
    this.#cachedSince = performance.now();
  }

  valuesChecked(): void {
    this.#isCautious = false;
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

/** A transaction's turns at its sequences (turns.ts). */
export class SequenceTurnState {
  /** The names and OIDs of the sequences that have got a new key in this transaction. */
  defined: { readonly names: readonly string[]; readonly oids: readonly number[] } | undefined;
  /** Whether a statement may have read a position. */
  hasRead = false;
  #deferred = NO_SEQUENCE;
  /** The turns of the statements that may still be running. */
  readonly #turns: SequenceWait[] = [];
  /** The request of the next statement. */
  #next: { grant?: SequenceGrant } | undefined;

  /** What deferred triggers and cursors need. */
  get deferred(): SequenceNeed {
    return this.#deferred;
  }

  get hasDeferred(): boolean {
    return this.#deferred !== NO_SEQUENCE;
  }

  get state(): 'none' | 'waiting' | 'answered' {
    return this.#next === undefined ? 'none' : this.#next.grant === undefined ? 'waiting' : 'answered';
  }

  get refused(): string | undefined {
    return this.#next?.grant?.refused;
  }

  defer(more: readonly NamedSequence[], takesAny: boolean, readsAny: boolean): void {
    if (more.length === 0 && !takesAny && !readsAny) return;
    const known = this.#deferred;
    const sequences = new Map(known.sequences.map((one) => [one.oid, one]));
    for (const one of more) {
      const first = sequences.get(one.oid) ?? one;
      const isOnlyRead = first.isOnlyRead === true && one.isOnlyRead === true;
      sequences.set(one.oid, { ...first, isRead: first.isRead ?? one.isRead, isOnlyRead });
    }
    this.#deferred = {
      ...ANY_SEQUENCE,
      sequences: [...sequences.values()],
      takesAny: takesAny || known.takesAny,
      readsAny: readsAny || known.readsAny,
    };
  }

  /** Returns true if the answer is known. Otherwise `wake` is called when it is, or the request is void. */
  request(turn: SequenceWait, wake: () => void): boolean {
    const next: { grant?: SequenceGrant } = (this.#next = {});
    const { granted } = turn;
    this.keep(turn);
    if (granted instanceof Promise)
      void granted.then((grant) => {
        if (grant.isVoid !== true) next.grant = grant;
        else if (this.#next === next) this.#next = undefined;
        wake();
      });
    else next.grant = granted;
    return next.grant !== undefined;
  }

  /** Makes sure that a wait ends with the transaction. */
  keep(wait: SequenceWait): void {
    this.#turns.push(wait);
  }

  /** Records that the next statement may run without a turn. */
  needsNone(): void {
    this.#next = { grant: {} };
  }

  willRun(): void {
    this.#next = undefined;
  }

  /** Only deferred triggers take values during PREPARE TRANSACTION. */
  willPrepare(uses?: readonly SequenceUse[]): void {
    if (!this.hasDeferred) this.end(uses);
  }

  statementsEnded(): void {
    if (this.#next === undefined) this.end();
  }

  end(uses?: readonly SequenceUse[]): void {
    this.#next = undefined;
    while (this.#turns.length > 0) this.#turns.pop()?.end(uses);
  }
}
