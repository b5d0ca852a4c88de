/** The types and the checks that type-oids.test.ts and type-oids-server.test.ts share. */

/** Statements that the owner of a database may run. */
export const TYPES = [
  `CREATE TYPE mood AS ENUM ('ok', 'sad')`,
  'CREATE DOMAIN positive AS int NOT NULL DEFAULT 1 CHECK (VALUE > 0)',
  `CREATE DOMAIN moods AS mood[] DEFAULT '{ok}' CHECK (VALUE <> '{sad}')`,
  'CREATE TYPE "Pär" AS (m mood, p positive)',
  'CREATE TYPE span AS RANGE (subtype = mood)',
  ...['hstore', 'citext', 'ltree'].map((name) => `CREATE EXTENSION ${name}`),
  `CREATE TABLE stored (
    i citext PRIMARY KEY, m moods, p positive[], c "Pär"[], r span[], mr span_multirange[], h hstore[], l ltree[])`,
  'CREATE INDEX ON stored (m, c, r, mr)',
];

export const INSERT = `INSERT INTO stored VALUES ('A', DEFAULT, '{1}', '{"(sad,2)"}', ARRAY[span('ok', 'sad')],
  ARRAY[span_multirange(span('ok', 'ok'), span('ok', 'sad')), span('ok', 'sad')::span_multirange], '{a=>1}', '{a.b}')`;

/** The names and OIDs of users' types, except for the row types of relations and their arrays. */
export const OIDS = `SELECT t.oid::regtype::text AS name, t.oid FROM pg_type t LEFT JOIN pg_type e ON e.oid = t.typelem
  WHERE t.oid >= 16384 AND t.typnamespace::regnamespace::text !~ '^(pg_|multimaster$)'
    AND NOT EXISTS (SELECT FROM pg_class c WHERE c.oid IN (t.typrelid, e.typrelid) AND c.relkind <> 'c') ORDER BY 1`;

/** Fails if a catalog refers to a missing type, or if amcheck, which must be installed, finds corruption. */
export const CHECK_CATALOGS = `DO $$
DECLARE
  source text;
  missing oid;
BEGIN
  FOR source IN
    SELECT format(CASE WHEN is_array THEN 'SELECT unnest(%I) FROM %s' ELSE 'SELECT %I FROM %s' END, fkcols[1], fktable)
    FROM pg_get_catalog_foreign_keys() WHERE pktable = 'pg_type'::regclass
    UNION ALL
    SELECT format('SELECT %s FROM %s WHERE %s = 1247', replace(attname, 'class', 'obj'), relname, attname)
      || CASE relname WHEN 'pg_shdepend'
        THEN ' AND dbid = (SELECT oid FROM pg_database WHERE datname = current_catalog)' ELSE '' END
    FROM pg_attribute JOIN pg_class c ON c.oid = attrelid WHERE relkind = 'r' AND attname ~ '^(ref)?classo?id$'
    UNION ALL
    SELECT format($q$SELECT (regexp_matches(%I, ':\\w*type\\w* (\\d{5,})', 'gi'))[1]::oid FROM %s$q$, attname, relname)
    FROM pg_attribute JOIN pg_class c ON c.oid = attrelid WHERE relkind = 'r' AND atttypid = 'pg_node_tree'::regtype
  LOOP
    EXECUTE format('SELECT o FROM (%s) s (o) WHERE o <> 0 AND o NOT IN (SELECT oid FROM pg_type)', source) INTO missing;
    IF missing IS NOT NULL THEN RAISE 'type % does not exist: %', missing, source; END IF;
  END LOOP;
  PERFORM bt_index_check(oid, true) FROM pg_class WHERE relkind = 'i' AND relam = 403 AND relpersistence = 'p';
  ASSERT NOT EXISTS (SELECT FROM pg_class c, verify_heapam(c.oid) WHERE relkind = 'r' AND relpersistence = 'p');
END $$`;
