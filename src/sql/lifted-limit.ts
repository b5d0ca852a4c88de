// PostgreSQL counts the proxy's own connections against a database's CONNECTION LIMIT. While a client logs in, the
// proxy may therefore add a constant to `datconnlimit` on its server. The value itself shows that it is lifted, so a
// crash loses nothing.

const LIFT = 1_987_000_000;
/** PostgreSQL's MAX_BACKENDS. No higher limit can be reached. */
const HIGHEST = 262_143;

const isLifted = (column: string): string => `${column} BETWEEN ${LIFT + 1} AND ${LIFT + HIGHEST}`;

/** Returns SQL for the limit that the user has set, given SQL for `datconnlimit`. */
export const ownLimit = (column: string): string =>
  `CASE WHEN ${isLifted(column)} THEN ${column} - ${LIFT} ELSE ${column} END`;

/** Lifts the limit of database $1 if $2 more connections could reach it. Limit 0 keeps its meaning. */
export const LIFT_LIMIT = `UPDATE pg_catalog.pg_database SET datconnlimit = datconnlimit + ${LIFT}
  WHERE datname = $1
    AND datconnlimit BETWEEN 1 AND least(pg_catalog.pg_stat_get_db_numbackends(oid) + $2, ${HIGHEST})`;

/** Restores the limits of all databases but those in the array $1. */
export const RESTORE_LIMITS = `UPDATE pg_catalog.pg_database SET datconnlimit = datconnlimit - ${LIFT}
  WHERE ${isLifted('datconnlimit')} AND datname <> ALL ($1::pg_catalog.name[])`;
