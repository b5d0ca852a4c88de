-- CHECK constraints, generated columns and index expressions can depend on the settings, search path and role of the
-- session that writes a row. The origin sends this session state, so that the other nodes evaluate those expressions in
-- the same way.
--
-- The setting multimaster.session_told stores the arguments of the transaction's last call of tell_session(), as JSON.
-- It cannot be trusted, because a client can change it.
--
-- In the queries below, 16384 is the first OID of objects that are not built in.

-- @install

-- Returns the row of the query session_dependence for the given tables.
CREATE OR REPLACE FUNCTION multimaster.dependence_of(tables oid[]) RETURNS json
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN (SELECT to_json(d) FROM ({{session_dependence(e.relation = ANY (tables))}}) d);
END
$function$;

-- Returns the types that are not built in, and whose input or constraints the replay of the tables' rows can run: those
-- of the columns, of the referenced tables' columns and of the expressions, with all types that these contain.
CREATE OR REPLACE FUNCTION multimaster.types_used_by(tables oid[]) RETURNS oid[]
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp {{plan_by_key}} AS $function$
DECLARE
  with_parents oid[] := tables || ARRAY(SELECT k.confrelid FROM pg_constraint k WHERE k.conrelid = ANY (tables));
BEGIN
  RETURN ARRAY(
    WITH RECURSIVE used (type) AS (
      SELECT a.atttypid FROM pg_attribute a WHERE a.attrelid = ANY (with_parents) AND a.atttypid >= 16384
      UNION
      SELECT m[1]::oid FROM ({{row_expressions}}) e, regexp_matches(e.content, {{type_field}}, 'g') m
      WHERE e.relation = ANY (tables) AND m[1]::oid >= 16384
      UNION
      SELECT part.type FROM used u, LATERAL (SELECT * FROM pg_type WHERE oid = u.type OFFSET 0) t, LATERAL (
        VALUES (t.typbasetype), (t.typelem)
        UNION ALL SELECT a.atttypid FROM pg_attribute a WHERE a.attrelid = t.typrelid
        UNION ALL SELECT r.rngsubtype FROM pg_range r WHERE r.rngtypid = t.oid
        UNION ALL SELECT r.rngtypid FROM pg_range r WHERE r.rngmultitypid = t.oid
        UNION ALL SELECT m[1]::oid FROM pg_constraint k, regexp_matches(k.conbin::text, {{type_field}}, 'g') m
          WHERE k.contypid = t.oid
      ) part (type) WHERE part.type >= 16384)
    SELECT u.type FROM used u);
END
$function$;

-- Whether an expression of these tables or their ancestors, or of a domain that they use, may depend on the session.
CREATE OR REPLACE FUNCTION multimaster.depends_on_session(tables oid[]) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  relations oid[] := tables || ARRAY(SELECT pg_partition_ancestors(t)::oid FROM unnest(tables) t);
  types oid[] := multimaster.types_used_by(relations) || 0::oid;
BEGIN
  relations := relations || 0::oid;
  RETURN (SELECT d.names IS NOT NULL
    FROM ({{session_dependence(e.relation = ANY (relations) AND e.domain = ANY (types))}}) d);
END
$function$;

-- Sends the session's settings, search path and role in a logical message. The other nodes use them to replay the rows
-- written before the message.
--
-- - "names" lists the settings that are read by constraints, generated columns and indexes. "of_user" is whether any of
--   those expressions reads the current role. Both come from the query session_dependence, and are null if the proxy
--   has not run it since the last schema change.
-- - "path" is the caller's search path. It must be passed in, because this function's SET clause overrides it.
--
-- The roles and the values of the settings are read here rather than passed in, because a client could pass false ones.
CREATE OR REPLACE FUNCTION multimaster.tell_session(names text[], of_user boolean, path name[]) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp {{plan_by_key}}
SET plan_cache_mode = force_generic_plan AS $function$
DECLARE
  tables oid[];
BEGIN
  IF current_setting('multimaster.checksums', true) <> '' THEN PERFORM multimaster.tell_checksums(); END IF;
  -- Null names are stored as null, so that the final check also examines the tables that deferred triggers write.
  PERFORM set_config('multimaster.session_told',
    json_build_object('names', names, 'of_user', of_user, 'path', path)::text, true);
  IF names IS NULL THEN
    -- The proxy has no up-to-date result of the query session_dependence, so the query must run here. It is skipped if
    -- no user table was written, which is true of most transactions in a series of schema changes.
    SELECT array_agg(l.relation) INTO tables FROM pg_locks l WHERE {{is_in_use(l)}}
    HAVING bool_or(CASE WHEN l.mode = 'RowExclusiveLock' AND l.relation >= 16384 THEN NOT EXISTS (
      SELECT FROM pg_class c
      WHERE c.oid = l.relation AND (c.relnamespace = 'multimaster'::regnamespace OR c.relkind = 'S') OFFSET 0) END);
    IF NOT FOUND THEN RETURN NULL; END IF;
    tables := tables || ARRAY(SELECT pg_partition_ancestors(t)::oid FROM unnest(tables) t) || 0::oid;
    SELECT d.names, d.of_user INTO names, of_user
    FROM json_to_record(multimaster.ask_latest(format('SELECT multimaster.dependence_of(%L)', tables))::json)
      d (names text[], of_user boolean);
    IF names IS NULL THEN RETURN NULL; END IF;
  END IF;
  PERFORM pg_logical_emit_message(true, 'pgmm:session', multimaster.to_utf8(json_build_object(
    'settings', (
      SELECT json_object_agg(s.name, current_setting(s.name, true))
      FROM (
        SELECT unnest({{value_settings}}::text[])
        UNION SELECT n FROM unnest(names) given, lower(given COLLATE "C") n
        WHERE n LIKE '%.%' AND n NOT LIKE 'multimaster.%'
      ) s (name)
      WHERE current_setting(s.name, true) IS NOT NULL
    ),
    'path', (SELECT coalesce(string_agg(quote_ident(p.schema), ', ' ORDER BY p.n), '')
      FROM unnest(path) WITH ORDINALITY p (schema, n)
      -- Leaving pg_catalog out makes PostgreSQL search it first, so no user object can hide a built-in name.
      WHERE p.schema <> 'pg_catalog' AND p.schema NOT LIKE 'pg\_temp%'),
    'writer', {{outer_role}},
    'role', CASE WHEN of_user THEN {{outer_role}} END,
    'sessionRole', CASE WHEN of_user THEN session_user END
  )::text));
  RETURN NULL;
END
$function$;

-- @grants

-- Every session calls this at COMMIT.
GRANT EXECUTE ON FUNCTION multimaster.tell_session(text[], boolean, name[]) TO PUBLIC;

-- @define text_concat_functions
-- The OIDs of the functions behind `text || anynonarray` and `anynonarray || text`. They convert their argument to
-- text, as a COERCEVIAIO node does. The same OIDs are hard-coded in a regular expression in the query
-- session_dependence.
2003, 2004

-- @define clock_functions
-- The OIDs of now(), transaction_timestamp(), statement_timestamp() and clock_timestamp(). These functions are not
-- immutable, but no setting affects their results.
1299, 2647, 2648, 2649

-- @define type_field
-- A pattern for the fields of an expression tree that have the OID of a type.
':(?:[a-z_]*type(?:id)?|typeId) (\d+)'

-- @define text_uses_settings(tree)
-- Whether an expression tree uses a type whose conversion to or from text depends on settings or on search_path. An
-- array is treated as its element type. A type counts if its input or output function is not immutable, with three
-- exceptions:
--
-- - bytea counts although its functions are immutable, because its output depends on a setting.
-- - An enum does not count. Its functions are STABLE only because labels can be renamed.
-- - A domain's input function does not count. It is STABLE only because of the domain's constraints, which are examined
--   separately.
EXISTS (
  SELECT FROM pg_catalog.regexp_matches({{tree}}, {{type_field}}, 'g') m
  JOIN pg_catalog.pg_type a ON a.oid = m[1]::pg_catalog.oid
  JOIN pg_catalog.pg_type t ON t.oid = CASE WHEN a.typcategory = 'A' THEN a.typelem ELSE a.oid END
  JOIN pg_catalog.pg_proc o ON o.oid = t.typoutput JOIN pg_catalog.pg_proc i ON i.oid = t.typinput
  WHERE t.typtype <> 'e' AND (t.oid = 'pg_catalog.bytea'::pg_catalog.regtype OR o.provolatile <> 'i'
    OR i.provolatile <> 'i' AND t.typtype <> 'd')
)

-- @define catalog_row_version(row)
-- A hash that identifies one version of one catalog row.
pg_catalog.hashtidextended({{row}}.ctid,
  ({{row}}.tableoid::pg_catalog.int8 << 32) | {{row}}.xmin::pg_catalog.text::pg_catalog.int8)

-- @export row_expressions
-- A query for the expressions that are evaluated when a row is written: CHECK constraints of tables and domains,
-- generated columns, index expressions and predicates, and partition keys. Only the column `content` is costly to read.
-- `relation` is 0 for the constraint of a domain, and `domain` for all others. The casts of OIDs keep the planner from
-- choosing an index on the OID instead of the index on the relation.
SELECT {{catalog_row_version(k)}} AS version, k.conbin::pg_catalog.text AS content, false AS is_generated,
  k.conrelid AS relation, k.contypid AS domain
FROM pg_catalog.pg_constraint k
  WHERE k.contype = 'c' AND k.oid::pg_catalog.int8 >= 16384
    AND k.connamespace <> ALL (SELECT n.oid FROM pg_catalog.pg_namespace n WHERE n.nspname = 'multimaster')
UNION ALL
SELECT {{catalog_row_version(d)}}, d.adbin::pg_catalog.text, true, d.adrelid, 0::pg_catalog.oid
FROM pg_catalog.pg_attrdef d
  WHERE (SELECT a.attgenerated <> '' FROM pg_catalog.pg_attribute a WHERE a.attrelid = d.adrelid AND a.attnum = d.adnum)
UNION ALL
SELECT {{catalog_row_version(i)}}, pg_catalog.concat(i.indexprs::pg_catalog.text, i.indpred::pg_catalog.text), false,
  i.indrelid, 0::pg_catalog.oid
FROM pg_catalog.pg_index i
  WHERE i.indexrelid::pg_catalog.int8 >= 16384 AND (i.indexprs IS NOT NULL OR i.indpred IS NOT NULL)
UNION ALL
SELECT {{catalog_row_version(p)}}, p.partexprs::pg_catalog.text, false, p.partrelid, 0::pg_catalog.oid
FROM pg_catalog.pg_partitioned_table p WHERE p.partexprs IS NOT NULL

-- @export session_dependence(only)
-- A query that finds out whether any of row_expressions may depend on the session that writes the row. `only` is a
-- condition on `e` that selects the expressions to examine. The result columns are:
--
-- - `names`: null if no expression depends on the session, and otherwise the settings that are read by name.
-- - `of_user`: whether current_user, session_user or a synonym is used.
--
-- C functions that are declared immutable are trusted, because those of extensions such as citext and PostGIS are very
-- common. Other user-defined functions can resolve names by search_path, or convert values to text.
--
-- pg_settings does not list custom settings, so their names are taken from the source of functions and from the text
-- constants in expression trees. A tree shows a constant as a list of bytes, of which the first four are the length.
WITH expression (content, is_generated) AS MATERIALIZED (
  SELECT e.content, e.is_generated FROM ({{row_expressions}}) e WHERE {{only}}
), dependent (content) AS MATERIALIZED (
  -- The first pattern matches CURRENT_DATE, CURRENT_USER and similar keywords, except CURRENT_TIMESTAMP.
  SELECT e.content FROM expression e WHERE e.content ~ '\{SQLVALUEFUNCTION :op ([0-25-9]|1\d) '
    OR e.content ~ '\{COERCEVIAIO |:(funcid|opfuncid) (2003|2004) ' AND {{text_uses_settings(e.content)}} OR EXISTS (
    SELECT FROM pg_catalog.regexp_matches(e.content, ':(?:funcid|opfuncid) (\d+)', 'g') m
    JOIN pg_catalog.pg_proc p ON p.oid = m[1]::pg_catalog.oid JOIN pg_catalog.pg_language l ON l.oid = p.prolang
    WHERE p.provolatile <> 'i' AND p.oid NOT IN ({{text_concat_functions}}, {{clock_functions}})
      OR l.lanname NOT IN ('c', 'internal') AND p.oid >= 16384
  )
  UNION ALL
  -- Also include the generated columns that have a checksum. They need a call of tell_session(), because that function
  -- sends the checksums.
  SELECT g.content FROM expression g WHERE CASE WHEN g.is_generated THEN {{calls_user_function(g.content)}} END
), body (content, tree) AS MATERIALIZED (
  SELECT p.prosrc, p.prosqlbody::pg_catalog.text FROM pg_catalog.pg_proc p
    JOIN pg_catalog.pg_namespace n ON n.oid = p.pronamespace JOIN pg_catalog.pg_language l ON l.oid = p.prolang
    WHERE p.oid >= 16384 AND n.nspname NOT IN ('multimaster', 'information_schema')
      AND l.lanname NOT IN ('c', 'internal')
      AND NOT (n.nspname = 'pg_catalog' AND p.proname ~ '^pg_(notify$|logical_emit_message)')
      AND EXISTS (SELECT FROM dependent)
), tree (content) AS (
  SELECT content FROM dependent UNION ALL SELECT b.tree FROM body b WHERE b.tree IS NOT NULL
), name (setting) AS (
  SELECT (SELECT pg_catalog.string_agg(pg_catalog.chr(b.code::pg_catalog.int4), '' ORDER BY b.n)
      FROM pg_catalog.regexp_split_to_table(pg_catalog.btrim(m[1]), ' ') WITH ORDINALITY b (code, n)
      WHERE b.n > 4 AND b.code::pg_catalog.int4 BETWEEN 33 AND 126)
    FROM tree t, pg_catalog.regexp_matches(t.content, ':consttype 25 [^{}]*:constvalue \d+ \[([-\d ]+)\]', 'g') m
    -- These are the OIDs of current_setting(text) and current_setting(text, boolean).
    WHERE t.content ~ ':funcid (2077|3294) '
  UNION
  SELECT m[1] FROM body b, pg_catalog.regexp_matches(b.content, 'current_setting\s*\(\s*''([^'']+)''', 'gi') m
)
SELECT CASE WHEN EXISTS (SELECT FROM dependent) THEN
    ARRAY(SELECT pg_catalog.lower(n.setting) FROM name n
      WHERE n.setting ~ '^[A-Za-z_][\w$.]*$' ORDER BY 1) END AS names,
  EXISTS (SELECT FROM tree t WHERE t.content ~ '\{SQLVALUEFUNCTION :op (9|10|11|12) ')
    OR EXISTS (SELECT FROM body b WHERE b.content ~* '\m(current_user|session_user|current_role|user)\M') AS of_user

-- @define value_settings
-- The built-in settings that are sent for replay, in addition to search_path. Each can affect the result of an
-- expression, and none changes how replay parses the values that it receives.
'{DateStyle,IntervalStyle,TimeZone,bytea_output,xmlbinary,lc_numeric,lc_time,'
'default_text_search_config,transform_null_equals,application_name}'
