-- ALTER SYSTEM and pg_reload_conf() for all nodes (docs/internals/settings.md).

-- @install

-- The latest change of each setting. Replicated transactions write the rows, and only in the first database.
-- `arguments` is a JSON array, or null after RESET. The row with an empty name stands for the latest reload.
CREATE TABLE IF NOT EXISTS multimaster.server_setting (name text PRIMARY KEY, arguments text, change text NOT NULL);
SELECT multimaster.set_comment('multimaster.server_setting', NULL, 'The changes of ALTER SYSTEM through a proxy.');

-- The changes that this server has stored. The rows are local. Those of another node have come with a copy of its data,
-- which does not include its configuration files.
CREATE TABLE IF NOT EXISTS multimaster.stored_setting (
  name text PRIMARY KEY, change text NOT NULL, node integer NOT NULL);

CREATE OR REPLACE FUNCTION multimaster.record_settings(id text, names text[], argument_lists text[]) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
  INSERT INTO multimaster.server_setting SELECT c.*, id FROM unnest(names, argument_lists) c
  ON CONFLICT (name) DO UPDATE SET arguments = excluded.arguments, change = excluded.change
$function$;

CREATE OR REPLACE FUNCTION multimaster.reload_request(state jsonb, unused boolean) RETURNS jsonb
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF NOT has_function_privilege('pg_catalog.pg_reload_conf()', 'EXECUTE') THEN
    RAISE insufficient_privilege USING MESSAGE = 'permission denied for function pg_reload_conf';
  END IF;
  RETURN '{"action": "reload"}';
END
$function$;

-- As in multimaster.ask_nodes(), the aggregate keeps a caller from skipping the check.
CREATE OR REPLACE AGGREGATE multimaster.ask_reload(boolean) (
  STYPE = jsonb, SFUNC = multimaster.reload_request, FINALFUNC = multimaster.send_activity_request);

-- A failure is only a warning, because the reload of this server may be what repairs the node.
CREATE OR REPLACE FUNCTION multimaster.reload_nodes() RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  failure text;
BEGIN
  IF NOT {{is_client}} THEN RETURN true; END IF;
  BEGIN
    failure := (SELECT multimaster.ask_reload(true)) #>> '{error,message}';
  EXCEPTION WHEN object_not_in_prerequisite_state THEN
    failure := 'the proxy did not answer';
  END;
  IF failure IS NOT NULL THEN
    RAISE WARNING 'could not reload the configuration of all nodes: %', failure
      USING HINT = 'This node reloads its own. Call the function again, or on a direct connection to each server.';
  END IF;
  RETURN true;
END
$function$;

-- The planner inlines this body, and the call inside it reaches the C function. The privileges stay as they are.
CREATE OR REPLACE FUNCTION pg_catalog.pg_reload_conf() RETURNS boolean COST 1
RETURN CASE WHEN multimaster.reload_nodes() THEN pg_reload_conf() END;

-- @grants

GRANT EXECUTE ON FUNCTION multimaster.ask_reload(boolean) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.reload_nodes() TO PUBLIC;

-- @uninstall

DO $do$
BEGIN
  IF to_regproc('multimaster.reload_nodes') IS NULL THEN RETURN; END IF;
  CREATE OR REPLACE FUNCTION pg_catalog.pg_reload_conf() RETURNS boolean STRICT PARALLEL SAFE
    LANGUAGE internal AS 'pg_reload_conf';
END
$do$;
