import { renamesWithoutLock } from '../../sql/renames.ts';

const EXPLAIN = /^explain\b/i;

/** The schema statements of one transaction (ddl.ts). */
export class SchemaChanges {
  #count = 0;
  #renames = false;
  #isLastExplained = false;
  #sharedRows: string | undefined;

  get any(): boolean {
    return this.#count > 0;
  }

  /** True if a statement has renamed an object without locking its users; see sql/renames.ts. */
  get renames(): boolean {
    return this.#renames;
  }

  /** True if the last statement is EXPLAIN ANALYZE, which fires no event trigger for the table that it creates. */
  get isLastExplained(): boolean {
    return this.#isLastExplained;
  }

  /** The value of multimaster.shared_rows() at the last point when no change of a shared object was left to send. */
  get sharedRows(): string | undefined {
    return this.#sharedRows;
  }

  /** Records a statement that is about to be announced. Returns its number, counted from 1. */
  add(statement: string): number {
    this.#renames ||= renamesWithoutLock(statement);
    this.#isLastExplained = EXPLAIN.test(statement);
    return ++this.#count;
  }

  sharedObjectsSent(sharedRows: string | undefined): void {
    this.#sharedRows = sharedRows;
  }
}
