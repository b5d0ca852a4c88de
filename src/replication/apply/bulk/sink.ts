import type { RowChange } from '../../pgoutput/tuples.ts';
import type { Statement, TableStatements } from '../rows/statements.ts';

/** Receives the statements that batches produce, in execution order. */
export interface BulkSink {
  /** Applies a single change with a statement of its own. */
  one(table: TableStatements, change: RowChange): void;
  /**
   * Runs a statement that must change exactly `rows` rows. `allRows` is true if it may have to scan the whole table.
   */
  many(table: TableStatements, statement: Statement, rows: number, allRows: boolean): void;
  copy(table: TableStatements, data: Buffer): void;
}

/** Buffered changes of one table that can be applied together. */
export interface ChangeBatch {
  readonly table: TableStatements;
  /** The approximate size of the buffered changes, in bytes. */
  readonly size: number;
  /** Passes all buffered changes to the sink. */
  flush(): void;
}

/** The minimum number of similar changes for which one combined statement is faster than a statement for each. */
export const MIN_BATCH_ROWS = 16;
