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

  /**
   * True if a statement has renamed a schema, a role or an enum label. Unlike the rename of a table, this does not wait
   * for concurrent writers to finish.
   */
  get renames(): boolean {
    return this.#renames;
  }

  /** True if the last statement is EXPLAIN ANALYZE, which fires no event trigger for the table that it creates. */
  get isLastExplained(): boolean {
    return this.#isLastExplained;
  }

  /**
   * How many row changes in shared catalogs, such as pg_authid, have already been sent to the other nodes. If
   * multimaster.shared_rows() returns a higher count, there is more to send.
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
