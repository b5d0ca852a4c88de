-- A statement on a temporary table needs no scope of the write lease, unless the table has a trigger, a default or the
-- like that may lock permanent rows (docs/internals/scopes.md). The session does not see the schema statements inside
-- functions, so an event trigger reports such definitions to it. The session then also searches for locks at COMMIT.

-- @install

-- Sends a notice to the session if the current schema statement, which concerns only temporary objects, may make their
-- use lock permanent rows. The level is INFO, which client_min_messages cannot suppress.
CREATE OR REPLACE FUNCTION multimaster.report_temporary_locking(tag text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  trees text[];
BEGIN
  IF NOT {{is_client}} THEN RETURN; END IF;
  IF tag !~ '^(CREATE|ALTER) (TRIGGER|RULE|POLICY|VIEW|DOMAIN|FOREIGN TABLE|FUNCTION|PROCEDURE)$' THEN
    trees := ARRAY(
      SELECT e.tree FROM pg_event_trigger_ddl_commands() c, LATERAL (
        SELECT d.adbin::text FROM pg_attrdef d WHERE d.adrelid = c.objid
        UNION ALL SELECT k.conbin::text FROM pg_constraint k WHERE k.conrelid = c.objid
        UNION ALL SELECT (SELECT t.typdefaultbin::text FROM pg_type t WHERE t.oid = a.atttypid)
        FROM pg_attribute a WHERE a.attrelid = c.objid OFFSET 0
      ) e (tree) WHERE e.tree IS NOT NULL);
    IF trees = '{}' THEN RETURN; END IF;
    IF NOT EXISTS (
      SELECT FROM regexp_matches(trees::text, ':(?:op)?funcid (\d+)', 'g') m JOIN pg_proc p ON p.oid = m[1]::oid
      WHERE {{is_user_function}} OR p.provolatile = 'v' AND p.proname !~ '{{FRESH_FUNCTIONS}}'
    ) THEN RETURN; END IF;
  END IF;
  RAISE INFO 'a temporary object may lock permanent rows' USING ERRCODE = '{{TEMPORARY_LOCKING_NOTICE}}';
END
$function$;
