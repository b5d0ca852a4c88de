import { ArrayText } from '../bulk/array-text.ts';
import { rowsWithout } from '../bulk/many-rows.ts';
import { MIN_BATCH_ROWS } from '../bulk/sink.ts';
import { constant, type PlacedForeignKey } from './placed-foreign-key.ts';
import type { TableSink } from '../roles/role-batch.ts';
import type { TableStatements } from '../rows/statements.ts';
import { needsOwner } from '../roles/table-access.ts';

/**
 * A query that tests whether an UPDATE changes a foreign key, which logical decoding does not show. It compares the new
 * value with the stored row, so it must run before the UPDATE. It need not run immediately before: if another change of
 * the row is replayed in between, that change gets its own foreign key check.
 */
export interface KeyComparison {
  /** The row's key, and then the values of the foreign key. */
  readonly values: readonly (Buffer | null)[];
  /** `isNew` is set to true unless the stored row already has these foreign key values. */
  readonly check: { isNew: boolean };
}

/** Sends the queries that test whether UPDATEs change this foreign key. They neither read nor lock the parent table. */
export function sendComparisons(
  sink: TableSink,
  table: TableStatements,
  placed: PlacedForeignKey,
  comparisons: readonly KeyComparison[],
): void {
  const ownerParses = placed.hasGenerated && needsOwner(table.info.access);
  if (comparisons.length < MIN_BATCH_ROWS || ownerParses) {
    for (const { values, check } of comparisons) {
      const onRows = (rows: number): void => {
        check.isNew ||= rows === 0;
      };
      if (ownerParses) sink.once(table.rowWithSql(placed, values.map(constant)), [], onRows);
      else sink.prepared(table.rowWith(placed, values), onRows);
    }
    return;
  }
  const arrays = comparisons[0].values.map(() => new ArrayText());
  for (const { values } of comparisons) for (const [at, value] of values.entries()) arrays[at].value(value);
  const parameters = [...arrays.map((array) => array.take()), Buffer.from(`{${[...comparisons.keys()].join()}}`)];
  const sql = rowsWithout(table, placed);
  sink.ask({ key: sql, sql, parameters }, (numbers) => {
    const changed = new Set(numbers);
    for (const [at, { check }] of comparisons.entries()) check.isNew ||= changed.has(at);
  });
}
