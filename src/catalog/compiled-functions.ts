// PostgreSQL does not keep a function in C from writing, whatever its volatility. These conditions are SQL for a user's
// function `p` in language `l`.

/** Libraries whose functions drop no object, and whose stable functions neither write nor run the caller's SQL. */
const KNOWN_LIBRARIES: readonly string[] = [
  ...['_int', 'bloom', 'btree_gin', 'btree_gist', 'citext', 'cube', 'earthdistance', 'fuzzystrmatch', 'hstore', 'isn'],
  ...['ltree', 'pg_stat_statements', 'pg_trgm', 'pgcrypto', 'seg', 'unaccent', 'uuid-ossp'],
  ...['postgis', 'postgis_raster', 'postgis_sfcgal', 'postgis_topology', 'vector'],
];

/** The map algebra of PostGIS evaluates the caller's expressions. */
export const IS_UNKNOWN_CODE = `(p.probin !~ '^([$]libdir/)?(${KNOWN_LIBRARIES.join('|')})(-[0-9.]+)?$'
  OR p.prosrc ~* '^RASTER_.*mapalgebra' AND p.probin IS NOT NULL)`;

/** A function that returns nothing is called for its effect. */
export const IS_VOLATILE = `(p.provolatile = 'v'
  OR l.lanname IN ('c', 'internal') AND p.prorettype = 'pg_catalog.void'::pg_catalog.regtype)`;

/** Operators are recognized by name, so a doubt about one type's `=` would slow down nearly every statement. */
const OF_OPERATORS_AND_CASTS = `SELECT oprcode::pg_catalog.oid FROM pg_catalog.pg_operator WHERE oid >= 16384
  UNION ALL SELECT castfunc FROM pg_catalog.pg_cast WHERE oid >= 16384`;

/** Built-in functions for XML read views, and are declared stable. */
const WRITING_SYMBOLS = `SELECT b.prosrc FROM pg_catalog.pg_proc b
  WHERE b.oid < 16384 AND (b.provolatile = 'v' OR b.proname ~ '_to_xml')`;

/** Whether a transaction that calls the function must be checked for writes. Bodies in other languages are not read. */
export const MAY_WRITE = `(${IS_VOLATILE} OR CASE l.lanname
  WHEN 'c' THEN ${IS_UNKNOWN_CODE} AND p.oid NOT IN (${OF_OPERATORS_AND_CASTS})
  WHEN 'internal' THEN p.prosrc IN (${WRITING_SYMBOLS}) ELSE false END)`;
