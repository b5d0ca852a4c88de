-- Event triggers report ATTACH PARTITION and DETACH PARTITION as a change of the parent, like any ALTER TABLE that
-- recurses to all partitions. Checking all of them after each such statement would take quadratic time.

-- @install

-- Returns the only partition that the current statement can have changed, or 0 if it has changed none that is still
-- attached. Returns null if any partition may have changed. `stack` is the event trigger's call stack.
--
-- ATTACH and DETACH cannot be combined with other subcommands, so the beginning of the text identifies them. A text
-- with several statements or with unusual spelling gives null.
CREATE OR REPLACE FUNCTION multimaster.only_changed_partition(stack text) RETURNS oid
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  written text COLLATE "C" := CASE WHEN strpos(stack, E'\n') = 0 THEN current_query_here()
    ELSE substr(stack, strpos(stack, E'\n') + 1) END;
  parts text[] COLLATE "C";
BEGIN
  -- A semicolon is harmless at the end of the query, and before the quote that ends a statement in the stack.
  IF written !~* 'tach\s+partition' OR written ~ ';(?!\s*("|$))' THEN RETURN NULL; END IF;
  parts := regexp_match(written, '^(?:SQL statement ")?\s*alter\s+(table|index)\s+(?:if\s+exists\s+)?(?:only\s+)?'
    '(?:{{simple_name}}\.)?{{simple_name}}\s+(at|de)tach\s+partition\s+'
    '(?:{{simple_name}}\.)?({{simple_name}})(\s+(?:for|default)\M)?', 'i');
  IF parts IS NULL THEN RETURN NULL; END IF;
  IF lower(parts[1]) = 'index' OR lower(parts[2]) = 'de' THEN RETURN 0; END IF;
  IF parts[4] IS NULL THEN RETURN NULL; END IF;
  -- Partitions in different schemas can have the same name.
  RETURN (
    SELECT min(c.oid) FROM pg_class c
    WHERE c.relname = (parse_ident(parts[3]))[1]::name AND c.relispartition
      AND (SELECT i.inhparent FROM pg_inherits i WHERE i.inhrelid = c.oid LIMIT 1)
        = ANY (ARRAY(SELECT d.objid FROM pg_event_trigger_ddl_commands() d))
    HAVING count(*) = 1);
END
$function$;

-- @define simple_name
(?:"[^"\n]+"|[a-z_][a-z0-9_]*)
