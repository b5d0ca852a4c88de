/**
 * SQL for any search_path: the rows of these relations that the backend has changed, in this transaction or in one
 * whose counts it has not reported yet. A rollback takes nothing back.
 */
export const changedRows = (...relations: readonly (number | string)[]): string =>
  `(${relations
    .flatMap((oid) =>
      ['inserted', 'updated', 'deleted'].map((kind) => `pg_catalog.pg_stat_get_xact_tuples_${kind}(${oid})`),
    )
    .join(' OPERATOR(pg_catalog.+) ')})`;
