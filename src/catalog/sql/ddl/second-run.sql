-- Handles schema statements whose replay on another node would have a different result than on the origin:
--
-- - Rows and defaults are sent after the statement (rewrite.sql and stored-defaults.sql).
-- - Partition bounds are sent with the statement (sql/schema/partition-bounds.ts).
-- - All other cases are refused.

-- @install

-- Returns the FOR VALUES clause of the partition that the current statement has created or attached.
CREATE OR REPLACE FUNCTION multimaster.new_bound(tag text) RETURNS text
LANGUAGE sql SET search_path = pg_catalog, pg_temp SET datestyle = ISO SET extra_float_digits = 3 AS $function$
  SELECT pg_get_expr(c.relpartbound, c.oid) FROM pg_class c WHERE c.oid = (
    -- OFFSET 0 forces the subquery to sort its rows before the outer WHERE filters them. That costly filter then sees
    -- the newest rows first, and stops at the first match.
    SELECT p.inhrelid FROM (
      SELECT x.tableoid, x.ctid, x.xmin, x.inhrelid, x.cmin::text::bigint AS command
      FROM pg_event_trigger_ddl_commands() d, LATERAL (
        SELECT tableoid, ctid, xmin, cmin, inhrelid FROM pg_inherits WHERE tag = 'ALTER TABLE' AND inhparent = d.objid
        UNION ALL
        SELECT tableoid, ctid, xmin, cmin, inhrelid FROM pg_inherits WHERE tag <> 'ALTER TABLE' AND inhrelid = d.objid
        OFFSET 0) x
      WHERE d.object_type IN ('table', 'foreign table') ORDER BY command DESC OFFSET 0
    ) p WHERE {{is_own_row(p)}} ORDER BY p.command DESC LIMIT 1)
  {{newest_version(c)}}
$function$;

-- Returns the definitions that this transaction has stored for an object, except for column and domain defaults.
CREATE OR REPLACE FUNCTION multimaster.new_definitions(object oid) RETURNS SETOF text
LANGUAGE sql SET search_path = pg_catalog, pg_temp SET datestyle = ISO AS $function$
  SELECT pg_get_ruledef(x.oid) FROM pg_rewrite x WHERE object IN (x.oid, x.ev_class) AND {{is_own_row(x)}}
  UNION ALL SELECT pg_get_constraintdef(x.oid) FROM pg_constraint x
  WHERE object IN (x.conrelid, x.contypid) AND {{is_own_row(x)}}
  UNION ALL SELECT pg_get_indexdef(x.indexrelid) FROM pg_index x WHERE x.indexrelid = object AND {{is_own_row(x)}}
  UNION ALL SELECT pg_get_triggerdef(x.oid) FROM pg_trigger x WHERE x.oid = object AND {{is_own_row(x)}}
  UNION ALL SELECT concat(pg_get_expr(x.polqual, x.polrelid), pg_get_expr(x.polwithcheck, x.polrelid))
    FROM pg_policy x WHERE x.oid = object AND {{is_own_row(x)}}
  UNION ALL SELECT concat(pg_get_function_arguments(x.oid), pg_get_function_sqlbody(x.oid))
    FROM pg_proc x WHERE x.oid = object AND {{is_own_row(x)}}
  UNION ALL SELECT pg_get_expr(x.adbin, x.adrelid)
  FROM pg_attrdef x JOIN pg_attribute a ON a.attrelid = x.adrelid AND a.attnum = x.adnum
    WHERE x.adrelid = object AND a.attgenerated <> '' AND {{is_own_row(x)}}
$function$;

-- Refuses a statement that wrote rows during a table rewrite, or that stored 'now' or a similar literal in a
-- definition. This trigger must fire before users' event triggers, or their writes would be blamed on the rewrite.
CREATE OR REPLACE FUNCTION multimaster.on_second_run() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp {{plan_once}} AS $function$
DECLARE
  before text := current_setting('multimaster.rows_before', true);
  written text := {{running_text}};
BEGIN
  {{return_if_unobserved}}
  IF before <> '' THEN
    PERFORM set_config('multimaster.rows_before', '', true);
    IF before <> {{rows_written_so_far}} THEN
      RAISE EXCEPTION 'a table cannot be rewritten by a function that writes rows or large objects'
        USING ERRCODE = 'feature_not_supported',
        DETAIL = 'The other nodes would write them again.',
        HINT = 'Add the column without a default, and fill it by UPDATE.';
    END IF;
  END IF;
  IF written !~* '[''{[(,]\s*(now|today|tomorrow|yesterday)\M(?!\s*\()' THEN RETURN; END IF;
  -- Search the stored definitions for a current date or time that is not in the statement's text. Such a value shows
  -- that PostgreSQL has converted a literal such as 'now' to a constant.
  IF multimaster.is_active() AND EXISTS (
    SELECT FROM pg_event_trigger_ddl_commands() c, multimaster.new_definitions(c.objid) definition,
      (SELECT to_char(current_date + days, 'YYYY-MM-DD') FROM generate_series(-1, 1) days
        UNION ALL SELECT localtime::text) m (moment)
    WHERE NOT c.in_extension AND NOT multimaster.is_temporary(c.classid, c.objid, c.schema_name)
      AND strpos(definition, m.moment) > 0 AND strpos(written, m.moment) = 0
  ) THEN
    RAISE EXCEPTION '''now'', ''today'' and the like are not supported as constants of a definition'
      USING ERRCODE = 'feature_not_supported',
      DETAIL = 'They denote the time of the statement, which differs between nodes.',
      HINT = 'Write the date itself, or now() or current_date for the moment of each use.';
  END IF;
END
$function$;

-- @define running_text
-- The client's query, followed by the call stack if the schema statement runs inside a function.
concat(current_query_here(), current_setting('multimaster.ddl_context', true))

-- @define rows_written_so_far
-- The number of this backend's writes to users' tables and large objects, according to its unflushed statistics.
(SELECT (sum({{changedRows(c.oid)}}) + {{LARGE_OBJECT_ROWS}})::text FROM pg_class c
  WHERE c.oid >= 16384 AND c.relkind = 'r' AND c.relnamespace NOT IN ('multimaster'::regnamespace, pg_my_temp_schema()))
