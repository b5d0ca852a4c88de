-- Refuses a schema statement that checks or indexes existing rows with a function that writes rows. Every node runs the
-- statement, so the other nodes would repeat the writes in addition to replaying them.

-- @install

CREATE OR REPLACE FUNCTION multimaster.on_writing_function() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp {{plan_once}} AS $function$
DECLARE
  made record;
  trees text[];
  writer text;
BEGIN
  {{return_if_unobserved}}
  IF tg_tag NOT IN ('ALTER TABLE', 'CREATE INDEX', 'ALTER DOMAIN') THEN RETURN; END IF;
  FOR made IN
    SELECT DISTINCT coalesce((SELECT i.indrelid FROM pg_index i
      WHERE c.classid = 'pg_class'::regclass AND i.indexrelid = c.objid LIMIT 1), c.objid) AS oid
    FROM pg_event_trigger_ddl_commands() c
    WHERE c.classid IN ('pg_class'::regclass, 'pg_type'::regclass) AND c.schema_name <> 'pg_temp' AND NOT c.in_extension
  LOOP
    CONTINUE WHEN tg_tag <> 'ALTER DOMAIN' AND NOT EXISTS (
      SELECT FROM pg_class c WHERE c.oid = made.oid AND c.relpersistence = 'p' AND c.relkind IN ('r', 'p', 'm')
        AND (c.relhassubclass OR pg_relation_size(c.oid) > 0));
    trees := ARRAY(
      SELECT e.tree FROM (
        SELECT k.conbin::text FROM pg_constraint k
        WHERE (k.conrelid = made.oid OR k.contypid = made.oid) AND k.convalidated AND {{is_own_row(k)}}
        UNION ALL {{computed_with(made.oid)}}
      ) e (tree) WHERE strpos(e.tree, 'funcid ') > 0);
    CONTINUE WHEN trees = '{}';
    writer := {{writer_among(SELECT unnest(trees))}};
    IF writer IS NOT NULL AND multimaster.is_active() THEN
      RAISE EXCEPTION 'existing rows cannot be checked or indexed by function %, which writes rows', writer
        USING ERRCODE = 'feature_not_supported', DETAIL = '{{WRITER_DETAIL}}',
          HINT = '{{WRITER_HINT}} A CHECK of a table can be added NOT VALID.';
    END IF;
  END LOOP;
END
$function$;

-- @define write_pattern
-- A pattern that finds a data-modifying statement in a function's source, including in dynamic SQL.
\m(insert\s+into|delete\s+from|merge\s+into|truncate\s|update\s[^;]*\mset\M)

-- @define call_pattern
-- A pattern that finds a possible function call: a name followed by an opening parenthesis.
([[:alpha:]_][[:alnum:]_$]*)"?\s*\(

-- @define function_body
-- The source of function `p`, without comments.
pg_catalog.regexp_replace(coalesce(pg_catalog.pg_get_function_sqlbody(p.oid), p.prosrc),
  '--[^\n]*|/\*([^*]|\*+[^*/])*\*+/', ' ', 'g')

-- @export writer_among(trees)
-- The name of a row-writing function that the given expressions call, directly or indirectly, or null if there is none.
-- Replay would repeat the writes of such a function. `trees` is a query that returns the expression trees.
--
-- Only a VOLATILE function can write, but any function can call it. Calls and writes are found by searching the source.
(
  WITH RECURSIVE reached (oid) AS (
    SELECT m[1]::pg_catalog.oid FROM ({{trees}}) e (tree),
      pg_catalog.regexp_matches(e.tree::pg_catalog.text, ':(?:op)?funcid ([0-9]{5,})', 'g') m
    UNION
    SELECT called.oid FROM reached r, LATERAL (
      SELECT c.oid FROM pg_catalog.pg_proc p,
        pg_catalog.regexp_matches({{function_body}}, '{{call_pattern}}', 'g') m, LATERAL (
        SELECT c.oid FROM pg_catalog.pg_proc c
        WHERE c.proname IN (m[1]::pg_catalog.name, pg_catalog.lower(m[1])::pg_catalog.name) AND c.oid >= 16384
        OFFSET 0) c
      WHERE p.oid = r.oid AND p.probin IS NULL OFFSET 0) called
  )
  SELECT pg_catalog.min((
    SELECT p.oid::pg_catalog.regprocedure::pg_catalog.text FROM pg_catalog.pg_proc p
    WHERE p.oid = r.oid AND p.oid >= 16384 AND p.provolatile = 'v' AND p.probin IS NULL
      AND {{function_body}} ~* '{{write_pattern}}' LIMIT 1
  )) FROM reached r)

-- @export checks_of(table)
-- A query for the expression trees of a table's CHECK constraints. `table` is an OID.
SELECT k.conbin FROM pg_catalog.pg_constraint k WHERE k.conrelid = {{table}} AND k.contype = 'c'

-- @export computed_with(table)
-- A query for the expression trees of a table's indexes, generated columns and domain constraints. Like CHECK
-- constraints (see checks_of), these are evaluated whenever a row is written.
SELECT pg_catalog.unnest(ARRAY[i.indexprs::pg_catalog.text, i.indpred::pg_catalog.text])
FROM pg_catalog.pg_index i WHERE i.indrelid = {{table}}
UNION ALL
SELECT d.adbin::pg_catalog.text FROM pg_catalog.pg_attrdef d
JOIN pg_catalog.pg_attribute a ON a.attrelid = d.adrelid AND a.attnum = d.adnum
WHERE d.adrelid = {{table}} AND a.attgenerated <> ''
UNION ALL
SELECT k.conbin::pg_catalog.text FROM pg_catalog.pg_constraint k WHERE k.contypid = ANY (ARRAY(
  WITH RECURSIVE part (oid) AS (
    SELECT a.atttypid FROM pg_catalog.pg_attribute a WHERE a.attrelid = {{table}} AND a.atttypid >= 16384
    UNION
    SELECT inside.oid FROM part, LATERAL (
      SELECT pg_catalog.unnest(ARRAY[t.typbasetype, t.typelem] || ARRAY(
        SELECT a.atttypid FROM pg_catalog.pg_attribute a WHERE a.attrelid = t.typrelid))
      FROM pg_catalog.pg_type t WHERE t.oid = part.oid
    ) inside (oid) WHERE inside.oid >= 16384
  ) SELECT part.oid FROM part))
