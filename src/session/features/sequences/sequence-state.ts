import type { SequenceGrant, SequenceTurn } from '../../../ports/schema.ts';
import type { NamedSequence } from '../../../sql/scopes/sequences.ts';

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

/** A transaction's turns at its sequences (sequence-order.ts). */
export class SequenceTurnState {
  /** The sequences that deferred triggers may use. */
  readonly deferred: NamedSequence[] = [];
  /** The turns of the statements that may still be running. */
  readonly #turns: { readonly turn: SequenceTurn; readonly sequences: readonly NamedSequence[] }[] = [];
  /** The request of the next statement. */
  #next: { grant?: SequenceGrant } | undefined;

  get state(): 'none' | 'waiting' | 'answered' {
    return this.#next === undefined ? 'none' : this.#next.grant === undefined ? 'waiting' : 'answered';
  }

  get refused(): string | undefined {
    return this.#next?.grant?.refused;
  }

  has({ oid }: NamedSequence): boolean {
    return this.#turns.some(({ sequences }) => sequences.some((one) => one.oid === oid));
  }

  defer(sequence: NamedSequence): void {
    if (!this.deferred.some(({ oid }) => oid === sequence.oid)) this.deferred.push(sequence);
  }

  async request(turn: SequenceTurn, sequences: readonly NamedSequence[]): Promise<SequenceGrant> {
    const next: { grant?: SequenceGrant } = (this.#next = {});
    this.#turns.push({ turn, sequences });
    return (next.grant = await turn.granted);
  }

  /** Records that the next statement may run without a turn. */
  needsNone(): void {
    this.#next = { grant: { strict: [], refused: undefined } };
  }

  willRun(): void {
    this.#next = undefined;
  }

  /** Only deferred triggers take values during PREPARE TRANSACTION. */
  willPrepare(): void {
    if (this.deferred.length === 0) this.end();
  }

  statementsEnded(): void {
    if (this.#next === undefined) this.end();
  }

  end(): void {
    this.#next = undefined;
    while (this.#turns.length > 0) this.#turns.pop()?.turn.end();
  }
}
