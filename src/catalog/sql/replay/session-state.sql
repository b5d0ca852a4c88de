-- Leaves in the transaction's WAL what its session is like, for the rows before it: by that the other nodes compute
-- what is computed with a row. `names` and `of_user`: see above; null where nobody has looked since the schema changed.
-- `path`: the schemas that are searched, as this function has a search_path of its own. A client can pass any
-- arguments, so the function reads the roles and the values of settings itself.
--
-- The parameter multimaster.session_told has the arguments of the transaction's last call of
-- multimaster.tell_session(), as JSON. A client can write it. OIDs from 16384 on are not PostgreSQL's own.

-- @install

CREATE OR REPLACE FUNCTION multimaster.tell_session(names text[], of_user boolean, path name[]) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF current_setting('multimaster.checksums', true) <> '' THEN PERFORM multimaster.tell_checksums(); END IF;
  IF names IS NULL THEN
    -- In a migration the schema is always new, and most transactions write no rows.
    IF NOT EXISTS (
      SELECT FROM pg_locks l WHERE l.pid = pg_backend_pid() AND l.mode = 'RowExclusiveLock' AND l.relation >= 16384
        AND NOT EXISTS (SELECT FROM pg_class c
          WHERE c.oid = l.relation AND c.relnamespace = 'multimaster'::regnamespace OFFSET 0)
    ) THEN RETURN NULL; END IF;
    SELECT d.names, d.of_user INTO names, of_user FROM ({{session_dependence(true)}}) d;
    IF names IS NULL THEN RETURN NULL; END IF;
  END IF;
  PERFORM set_config('multimaster.session_told',
    json_build_object('names', names, 'of_user', of_user, 'path', path)::text, true);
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
      -- Searched first where it is not named, so that replay's own statements mean the same.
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

-- @define text_of_any
-- These turn what they are given into text, as COERCEVIAIO does: `text || anynonarray`, and the other way round. A
-- pattern in session_dependence has the same OIDs.
2003, 2004

-- @define clock_functions
-- now() and its relatives give a point in time, which depends on no session.
1299, 2647, 2648, 2649

-- @define text_depends(tree)
-- Whether a tree has a value that is turned into text, or read from it, by settings or the search_path: functions of
-- such types are not immutable, but for bytea's. Those of enums are stable because labels can be renamed, those of
-- domains because of their constraints, which are looked at for themselves. Arrays are like their elements.
EXISTS (
  SELECT FROM pg_catalog.regexp_matches({{tree}}, ':(?:[a-z_]*type(?:id)?|typeId) (\d+)', 'g') m
  JOIN pg_catalog.pg_type a ON a.oid = m[1]::pg_catalog.oid
  JOIN pg_catalog.pg_type t ON t.oid = CASE WHEN a.typcategory = 'A' THEN a.typelem ELSE a.oid END
  JOIN pg_catalog.pg_proc o ON o.oid = t.typoutput JOIN pg_catalog.pg_proc i ON i.oid = t.typinput
  WHERE t.typtype <> 'e' AND (t.oid = 'pg_catalog.bytea'::pg_catalog.regtype OR o.provolatile <> 'i'
    OR i.provolatile <> 'i' AND t.typtype <> 'd')
)

-- @define catalog_row_version(row)
-- Differs between the rows of catalogs, and between the versions of one.
pg_catalog.hashtidextended({{row}}.ctid,
  ({{row}}.tableoid::pg_catalog.int8 << 32) | {{row}}.xmin::pg_catalog.text::pg_catalog.int8)

-- @export row_expressions
-- What is computed with rows. Only `content` takes time to read.
SELECT {{catalog_row_version(k)}} AS version, k.conbin::pg_catalog.text AS content, false AS is_generated
FROM pg_catalog.pg_constraint k
  WHERE k.contype = 'c' AND k.oid >= 16384
    AND k.connamespace <> ALL (SELECT n.oid FROM pg_catalog.pg_namespace n WHERE n.nspname = 'multimaster')
UNION ALL
SELECT {{catalog_row_version(d)}}, d.adbin::pg_catalog.text, true FROM pg_catalog.pg_attrdef d
  WHERE (SELECT a.attgenerated <> '' FROM pg_catalog.pg_attribute a WHERE a.attrelid = d.adrelid AND a.attnum = d.adnum)
UNION ALL
SELECT {{catalog_row_version(i)}}, pg_catalog.concat(i.indexprs::pg_catalog.text, i.indpred::pg_catalog.text), false
FROM pg_catalog.pg_index i
  WHERE i.indexrelid >= 16384 AND (i.indexprs IS NOT NULL OR i.indpred IS NOT NULL)
UNION ALL
SELECT {{catalog_row_version(p)}}, p.partexprs::pg_catalog.text, false FROM pg_catalog.pg_partitioned_table p
WHERE p.partexprs IS NOT NULL

-- @export session_dependence(only)
-- Whether something that is computed with a row (a CHECK, a generated column, an expression or predicate of an index or
-- a partition key, a domain's constraint) may depend on the session that writes it: `names` is null where nothing does,
-- and else has the settings that are asked for by name; `of_user`: current_user or a relative of it is.
--
-- Functions in C that are declared immutable are taken at their word: those of extensions such as citext and PostGIS
-- are everywhere. Others can call what they find by search_path, or turn values into text. pg_settings does not list
-- the settings of applications, so their names are read from the constants in trees, which stand there byte by byte
-- behind the four of their length, and from the text of functions. `only`: a condition on `e`, one of row_expressions.
WITH expression (content, is_generated) AS MATERIALIZED (
  SELECT e.content, e.is_generated FROM ({{row_expressions}}) e WHERE {{only}}
), dependent (content) AS MATERIALIZED (
  -- CURRENT_DATE, CURRENT_USER and so on; all but CURRENT_TIMESTAMP.
  SELECT e.content FROM expression e WHERE e.content ~ '\{SQLVALUEFUNCTION :op ([0-25-9]|1\d) '
    OR e.content ~ '\{COERCEVIAIO |:(funcid|opfuncid) (2003|2004) ' AND {{text_depends(e.content)}} OR EXISTS (
    SELECT FROM pg_catalog.regexp_matches(e.content, ':(?:funcid|opfuncid) (\d+)', 'g') m
    JOIN pg_catalog.pg_proc p ON p.oid = m[1]::pg_catalog.oid JOIN pg_catalog.pg_language l ON l.oid = p.prolang
    WHERE p.provolatile <> 'i' AND p.oid NOT IN ({{text_of_any}}, {{clock_functions}})
      OR l.lanname NOT IN ('c', 'internal') AND p.oid >= 16384
  )
  UNION ALL
  -- Their checksums are told with the session, whatever the function's language.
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
    -- What an expression of the catalog calls by number: current_setting(text) and current_setting(text, boolean).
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
-- Settings of PostgreSQL's that a value can depend on, beyond search_path, and that change nothing in how replay reads
-- the values that it is sent.
'{DateStyle,IntervalStyle,TimeZone,bytea_output,xmlbinary,lc_numeric,lc_time,'
'default_text_search_config,transform_null_equals,application_name}'
