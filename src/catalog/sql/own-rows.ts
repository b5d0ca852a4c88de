/**
 * SQL: whether a row that is visible here was made by a transaction in progress, so by this one, `own`, or a
 * subtransaction of it, which have no lower id. (A frozen row of a former round of ids may look like one; then the
 * answer is yes.)
 */
export const madeByOwn = (xmin: string): string =>
  `(SELECT d.later < 2147483648 AND CASE
      WHEN own + d.later >= pg_snapshot_xmax(pg_current_snapshot())::text::bigint THEN true
      ELSE pg_xact_status((own + d.later)::text::xid8) = 'in progress' END
    FROM (SELECT (${xmin}::text::bigint - own) & 4294967295) d (later))`;
