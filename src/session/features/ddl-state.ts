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

  /** True if a statement has renamed a schema, a role or an enum label. Such a rename waits for no writer. */
  get renames(): boolean {
    return this.#renames;
  }

  /** True if the last statement is EXPLAIN ANALYZE, which fires no event trigger for the table that it creates. */
  get isLastExplained(): boolean {
    return this.#isLastExplained;
  }

  /**
   * The count of changed rows in shared catalogs, such as pg_authid, up to which the changes have been sent to the
   * other nodes. A higher result of multimaster.shared_rows() means that there is more to send.
   */
  get sharedRows(): string | undefined {
    return this.#sharedRows;
  }

  /** Records a schema statement that is about to run. Returns its number in the transaction, counted from 1. */
  add(statement: string): number {
    this.#renames ||= renamesWithoutLock(statement);
    this.#isLastExplained = EXPLAIN.test(statement);
    return ++this.#count;
  }

  sharedObjectsSent(sharedRows: string | undefined): void {
    this.#sharedRows = sharedRows;
  }
}
