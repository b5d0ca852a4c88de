// PostgreSQL counts the proxy's own connections against a database's CONNECTION LIMIT. While a client logs in, the
// proxy may therefore replace `datconnlimit` on its server by a negative number that encodes it, so a crash loses
// nothing. The server takes that for no limit, and refuses it in a statement, so no dump restores it in silence.

const LIFT = 1_987_000_000;
/** PostgreSQL's MAX_BACKENDS. No higher limit can be reached. */
const HIGHEST = 262_143;

const isLifted = (column: string): string => `${column} BETWEEN -${LIFT + HIGHEST} AND -${LIFT + 1}`;

/** Returns SQL for the limit that the user has set, given SQL for `datconnlimit`. */
export const ownLimit = (column: string): string =>
  `CASE WHEN ${isLifted(column)} THEN -${LIFT} - ${column} ELSE ${column} END`;

/** Lifts the limit of database $1 if $2 more connections could reach it. Limit 0 keeps its meaning. */
export const LIFT_LIMIT = `UPDATE pg_catalog.pg_database SET datconnlimit = -${LIFT} - datconnlimit
  WHERE datname = $1
    AND datconnlimit BETWEEN 1 AND least(pg_catalog.pg_stat_get_db_numbackends(oid) + $2, ${HIGHEST})`;

/** Restores the limits of all databases but those in the array $1. */
export const RESTORE_LIMITS = `UPDATE pg_catalog.pg_database SET datconnlimit = -${LIFT} - datconnlimit
  WHERE ${isLifted('datconnlimit')} AND datname <> ALL ($1::pg_catalog.name[])`;
