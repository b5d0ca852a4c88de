// Each case runs in a schema of its own. `#` stands for that schema's name, and begins the names of its roles.

export const SETUP = `CREATE SCHEMA #; CREATE ROLE #a; CREATE ROLE #b; CREATE ROLE #m;
  GRANT ALL ON SCHEMA # TO #a; GRANT #b TO #m; CREATE TABLE #.t (id int PRIMARY KEY); ALTER TABLE #.t OWNER TO #a`;

const TABLE = 'CREATE TABLE #.x (id int PRIMARY KEY)';
const FUNCTION = 'CREATE FUNCTION #.f() RETURNS int RETURN 1';
const HAS_X = `to_regclass('#.x') IS NOT NULL`;

/** A statement that does nothing on the origin, a change on one peer, and a condition that stays true on the peer. */
export const WITHOUT_EFFECT: readonly (readonly [string, string, string])[] = [
  ['DROP TABLE IF EXISTS #.x', TABLE, HAS_X],
  ['DROP INDEX IF EXISTS #.x', 'CREATE INDEX x ON #.t (id)', HAS_X],
  ['DROP SCHEMA IF EXISTS #x', 'CREATE SCHEMA #x', `to_regnamespace('#x') IS NOT NULL`],
  [
    'DROP TRIGGER IF EXISTS # ON #.t',
    'CREATE TRIGGER # BEFORE UPDATE ON #.t FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger()',
    `EXISTS (SELECT FROM pg_trigger WHERE tgname = '#')`,
  ],
  ['CREATE TABLE IF NOT EXISTS #.t ()', 'DROP TABLE #.t', `to_regclass('#.t') IS NULL`],
  ['DROP OWNED BY #b', `${TABLE}; ALTER TABLE #.x OWNER TO #b`, HAS_X],
  ['GRANT #b TO #m', 'REVOKE #b FROM #m', `NOT pg_has_role('#m', '#b', 'MEMBER')`],
  ['DROP ROLE IF EXISTS #x', 'CREATE ROLE #x', `to_regrole('#x') IS NOT NULL`],
];

const GRANT_ALL = 'GRANT SELECT ON ALL TABLES IN SCHEMA # TO #m';
const GRANTS_X = 'also set privileges on table #.x';

/** A transaction, a change on one peer, and what the replay would then do. */
export const WITH_OTHER_EFFECTS: readonly (readonly [string, string, string])[] = [
  ['DROP TABLE IF EXISTS #.t, #.x', TABLE, 'also drop table #.x'],
  ['SET LOCAL ROLE #a; DROP TABLE IF EXISTS #.t', 'DROP TABLE #.t', 'not drop table #.t'],
  ['DROP SCHEMA # CASCADE', FUNCTION, 'also drop function #.f()'],
  ['DO $$ BEGIN DROP TABLE #.t CASCADE; END $$', 'CREATE VIEW #.x AS TABLE #.t', 'also drop view #.x'],
  ['ALTER TABLE IF EXISTS #.x ADD n int', TABLE, 'also define table #.x'],
  ['ALTER TABLE #.t DROP IF EXISTS n', 'ALTER TABLE #.t ADD n int', 'also drop table column #.t.n'],
  ['CREATE INDEX IF NOT EXISTS x ON #.t (id)', TABLE, 'not define index on #.t'],
  [
    'SET LOCAL search_path = #x, #; CREATE COLLATION c FROM "C"',
    'CREATE SCHEMA #x',
    'also define collation #x.c. The replay would not define collation #.c',
  ],
  [GRANT_ALL, TABLE, GRANTS_X],
  [`SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; ${GRANT_ALL}`, TABLE, GRANTS_X],
  [`DO $$ BEGIN ${GRANT_ALL}; END $$`, TABLE, GRANTS_X],
  [`CREATE PROCEDURE #.p() LANGUAGE sql AS '${GRANT_ALL}'; CALL #.p()`, TABLE, GRANTS_X],
  [`DO $$ BEGIN EXECUTE '${GRANT_ALL}; SELECT ' || repeat(' ', 20000); END $$`, TABLE, GRANTS_X],
  ['GRANT SELECT ON ALL TABLES IN SCHEMA U&"#" TO #m', TABLE, GRANTS_X],
  [
    'ALTER ROLE #a SUPERUSER; SET LOCAL ROLE #a; DROP OWNED BY CURRENT_USER',
    `${TABLE}; GRANT SELECT ON #.x TO #a`,
    GRANTS_X,
  ],
  ['DROP OWNED BY U&"#a"', `${TABLE}; GRANT SELECT ON #.x TO #a`, GRANTS_X],
  ['REVOKE U&"#a", #b FROM #m', 'GRANT #a TO #m', 'also drop membership of #m in #a'],
  [
    'SET LOCAL search_path = #x, #; GRANT SELECT (id) ON t TO #m',
    'CREATE SCHEMA #x CREATE TABLE t (id int)',
    'also set privileges on table #x.t. The replay would not set privileges on table #.t',
  ],
  ['DROP OWNED BY #a', `${TABLE}; GRANT SELECT ON #.x TO #a`, GRANTS_X],
  ['REASSIGN OWNED BY #a TO #b', `${FUNCTION}; ALTER FUNCTION #.f OWNER TO #a`, 'also reassign function #.f()'],
  ['GRANT #a, #b TO #m', 'REVOKE #b FROM #m', 'also add membership of #m in #b'],
  ['REVOKE #a, #b FROM #m', 'GRANT #a TO #m', 'also drop membership of #m in #a'],
  ['DROP ROLE IF EXISTS #m, #x', 'CREATE ROLE #x', 'also drop role #x'],
];

/** Transactions for which versions of PostgreSQL, or the origin and its peers, write different catalog rows. */
export const WITH_SAME_EFFECTS: readonly string[] = [
  `CREATE TABLE #.p (id int, n serial, g int GENERATED ALWAYS AS (id) STORED CHECK (g > 0)) PARTITION BY LIST (id);
   CREATE TABLE #.p1 PARTITION OF #.p DEFAULT; ALTER TABLE #.p ADD PRIMARY KEY (id); CREATE INDEX ON #.p (n);
   ALTER TABLE #.p ALTER n DROP NOT NULL, ALTER n DROP DEFAULT; ALTER TABLE #.p ALTER n SET NOT NULL;
   ALTER TABLE #.p ADD FOREIGN KEY (id) REFERENCES #.t; ALTER TABLE #.p ALTER n TYPE bigint;
   ALTER TABLE #.p ALTER g DROP EXPRESSION; ALTER TABLE #.p DETACH PARTITION #.p1; ALTER TABLE #.p1 DROP n;
   CREATE VIEW #.v AS TABLE #.t; CREATE OR REPLACE VIEW #.v AS SELECT *, 1 FROM #.t; DROP TABLE #.t, #.p CASCADE`,
  `CREATE TYPE #.r AS RANGE (subtype = int); CREATE DOMAIN #.d AS int NOT NULL; ALTER DOMAIN #.d DROP NOT NULL;
   CREATE TYPE #.c AS (a int, b #.d); ALTER TYPE #.c DROP ATTRIBUTE a; ALTER TYPE #.r OWNER TO #a;
   CREATE FUNCTION #.f(json) RETURNS int RETURN 1; GRANT ALL ON ALL FUNCTIONS IN SCHEMA # TO #a;
   ALTER TABLE #.t ALTER id ADD GENERATED ALWAYS AS IDENTITY, ADD g int GENERATED ALWAYS AS (id) STORED;
   ALTER DEFAULT PRIVILEGES IN SCHEMA # GRANT ALL ON TABLES TO #a; GRANT ALL ON ALL TABLES IN SCHEMA # TO #m;
   REASSIGN OWNED BY #a TO #b; DROP OWNED BY #a, #b, #m; DROP SCHEMA # CASCADE`,
  `CREATE EXTENSION pg_buffercache SCHEMA #; GRANT ALL ON ALL FUNCTIONS IN SCHEMA # TO #a;
   DROP EXTENSION pg_buffercache; CREATE EXTENSION pg_buffercache SCHEMA #; DROP SCHEMA # CASCADE`,
  `ALTER ROLE #a CREATEROLE; SET LOCAL ROLE #a; CREATE ROLE #x; GRANT #x TO CURRENT_USER, #m; REVOKE #x FROM #m;
   DROP ROLE #x`,
  `SET LOCAL ROLE #a; CREATE DOMAIN #.d AS int; CREATE FUNCTION #.f() RETURNS int RETURN 1;
   CREATE TEMP TABLE #temp (d #.d, n int DEFAULT #.f() CHECK (n > #.f())); SELECT 1 AS n INTO #.x;
   DO $$ BEGIN CREATE TABLE #.y AS TABLE #temp; CREATE TABLE #.z (LIKE #temp); GRANT ALL ON #.z TO #m; END $$;
   SAVEPOINT s; DROP TABLE #.t; ROLLBACK TO s; DROP FUNCTION #.f CASCADE; DROP DOMAIN #.d CASCADE;
   RESET ROLE; REASSIGN OWNED BY #a TO #b; DROP OWNED BY #b`,
  `SET LOCAL search_path = #; CREATE FOREIGN DATA WRAPPER #; CREATE SERVER # FOREIGN DATA WRAPPER #;
   CREATE USER MAPPING FOR #a SERVER #; CREATE FOREIGN TABLE "F ""t" (n int NOT NULL) SERVER #;
   GRANT ALL ON "F ""t", T TO #b; DO $$ BEGIN REVOKE ALL ON "F ""t" FROM #b; END $$;
   CREATE OPERATOR === (function = int4eq, leftarg = int, rightarg = int); CREATE TYPE e AS ENUM ('a');
   CREATE OPERATOR CLASS c FOR TYPE int USING hash AS OPERATOR 1 ===, FUNCTION 1 hashint4(int);
   ALTER OPERATOR FAMILY c USING hash ADD FUNCTION 1 hashint8(bigint); CREATE CAST (e AS json) WITH INOUT;
   CREATE AGGREGATE total(int) (sfunc = int4pl, stype = int); ALTER TYPE e ADD VALUE 'b';
   CREATE TEXT SEARCH CONFIGURATION words (copy = simple); ALTER TEXT SEARCH CONFIGURATION words DROP MAPPING FOR url;
   CREATE PUBLICATION # FOR TABLE t; ALTER PUBLICATION # SET TABLES IN SCHEMA #; ALTER TABLE t ADD e e, ADD "json" int;
   CREATE POLICY p ON t TO #b USING (e = 'a'); CREATE RULE r AS ON DELETE TO t WHERE old.e = 'a' DO NOTHING;
   CREATE STATISTICS s ON id, e FROM t; CREATE MATERIALIZED VIEW m AS TABLE t; REFRESH MATERIALIZED VIEW m;
   CREATE SEQUENCE q; COMMENT ON COLUMN t.json IS 'c'; ALTER INDEX t_pkey RENAME TO k;
   CREATE TABLE child () INHERITS (t); ALTER TABLE t DROP CONSTRAINT k; CREATE UNIQUE INDEX k ON t (json);
   ALTER TABLE t ADD PRIMARY KEY USING INDEX k; ALTER TABLE t RENAME id TO n;
   DROP TYPE e CASCADE; DROP OWNED BY #b; DROP FOREIGN DATA WRAPPER # CASCADE; DROP SCHEMA # CASCADE`,
  `SET LOCAL search_path = #; CREATE TABLE p (id int NOT NULL, n int DEFAULT 1) PARTITION BY LIST (id);
   CREATE TABLE p1 PARTITION OF p DEFAULT; ALTER TABLE p ALTER id ADD GENERATED BY DEFAULT AS IDENTITY;
   CREATE TRIGGER g BEFORE UPDATE ON p FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger();
   ALTER TABLE p ALTER id DROP IDENTITY; ALTER TABLE p DETACH PARTITION p1; ALTER TABLE p ATTACH PARTITION p1 DEFAULT;
   CREATE TYPE c AS (n int); CREATE TABLE typed OF c; ALTER TYPE c ADD ATTRIBUTE m int CASCADE;
   SET LOCAL ROLE #a; CREATE TYPE r AS RANGE (subtype = int); CREATE TYPE d AS (r r); CREATE DOMAIN o AS r NOT NULL;
   CREATE TABLE s (n serial); RESET ROLE; REASSIGN OWNED BY #a TO #b; DROP OWNED BY #a, #b`,
];
