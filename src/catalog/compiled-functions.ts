// SQL conditions that classify functions written in C. PostgreSQL does not prevent such a function from writing,
// whatever its declared volatility. In each condition, `p` is a row of pg_proc and `l` is its row of pg_language.

/** Libraries whose functions drop no object, and whose stable functions neither write nor run the caller's SQL. */
const KNOWN_LIBRARIES: readonly string[] = [
  ...['_int', 'bloom', 'btree_gin', 'btree_gist', 'citext', 'cube', 'earthdistance', 'fuzzystrmatch', 'hstore', 'isn'],
  ...['ltree', 'pg_stat_statements', 'pg_trgm', 'pgcrypto', 'seg', 'unaccent', 'uuid-ossp'],
  ...['postgis', 'postgis_raster', 'postgis_sfcgal', 'postgis_topology', 'vector'],
];

/**
 * Whether the function is in a library that is not known to be safe. The map algebra functions of PostGIS count as
 * unknown, because they evaluate the caller's expressions.
 */
export const IS_UNKNOWN_CODE = `(p.probin !~ '^([$]libdir/)?(${KNOWN_LIBRARIES.join('|')})(-[0-9.]+)?$'
  OR p.prosrc ~* '^RASTER_.*mapalgebra' AND p.probin IS NOT NULL)`;

/** Further libraries whose functions only compute or inspect. */
const INSPECTING_LIBRARIES: readonly string[] = [
  ...['amcheck', 'pageinspect', 'pg_freespacemap', 'pgrowlocks', 'pgstattuple', 'pg_walinspect', 'sslinfo'],
  ...['address_standardizer', 'tablefunc'],
];

/** Whether the function leaves no state in its session. catalog/model/session-effects.ts has the exceptions. */
export const KEEPS_NO_STATE = `(NOT ${IS_UNKNOWN_CODE}
  OR p.probin ~ '^([$]libdir/)?(${INSPECTING_LIBRARIES.join('|')})(-[0-9.]+)?$')`;

/** Whether the function is volatile. A C function that returns void counts too: it is called for its side effect. */
export const IS_VOLATILE = `(p.provolatile = 'v'
  OR l.lanname IN ('c', 'internal') AND p.prorettype = 'pg_catalog.void'::pg_catalog.regtype)`;

/**
 * The functions that implement user-defined operators and casts. Their declared volatility is trusted even if their
 * library is not in KNOWN_LIBRARIES. The proxy recognizes operators by name alone, so distrusting one type's `=` would
 * slow down nearly every statement.
 */
export const OPERATOR_AND_CAST_FUNCTIONS = `
  SELECT oprcode::pg_catalog.oid FROM pg_catalog.pg_operator WHERE oid >= 16384
  UNION ALL SELECT castfunc FROM pg_catalog.pg_cast WHERE oid >= 16384`;

/**
 * The C symbols of the built-in functions that may write. The *_to_xml functions are declared stable, but they read
 * views, which can call any function. The symbols of the advisory lock functions are missing, because the proxy gives
 * those functions SQL bodies.
 */
const WRITING_SYMBOLS = `SELECT b.prosrc FROM pg_catalog.pg_proc b
  WHERE b.oid < 16384 AND (b.provolatile = 'v' OR b.proname ~ '_to_xml')`;

/**
 * Whether a transaction that calls the function must be checked for writes. For languages other than `c` and
 * `internal`, only the declared volatility is considered, not the body.
 */
export const MAY_WRITE = `(${IS_VOLATILE} OR CASE l.lanname
  WHEN 'c' THEN ${IS_UNKNOWN_CODE} AND p.oid NOT IN (${OPERATOR_AND_CAST_FUNCTIONS})
  WHEN 'internal' THEN p.prosrc IN (${WRITING_SYMBOLS}) OR p.prosrc ~ '_advisory_' ELSE false END)`;
