-- Lists the C functions that may write to catalogs (catalog/compiled-functions.ts). No index of pg_proc finds them, and
-- COMMIT must not scan that catalog. An event trigger adds new functions, and the proxy corrects the list at startup.

-- @install

DO $do$
BEGIN
  IF to_regclass('multimaster.unknown_code') IS NOT NULL THEN RETURN; END IF;
  -- Without a key, an insert never waits for another transaction.
  CREATE TABLE multimaster.unknown_code (function oid NOT NULL);
  ALTER TABLE multimaster.unknown_code REPLICA IDENTITY FULL;
END
$do$;
SELECT multimaster.set_comment('multimaster.unknown_code', NULL,
  'The C functions of libraries that the proxy does not know. Some may have been dropped.');

-- Adds the function that the current schema statement has created or replaced, if its library is unknown.
CREATE OR REPLACE FUNCTION multimaster.record_unknown_code() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_once}} AS $function$
DECLARE
  created oid[] := ARRAY(SELECT c.objid FROM pg_event_trigger_ddl_commands() c WHERE c.classid = 'pg_proc'::regclass);
  one oid;
BEGIN
  FOR one IN SELECT p.oid FROM pg_proc p WHERE p.oid = ANY (created) AND {{IS_UNKNOWN_CODE}} LOOP
    INSERT INTO multimaster.unknown_code VALUES (one);
  END LOOP;
END
$function$;

-- Whether the transaction may have called a listed function, including one that it has dropped since.
CREATE OR REPLACE FUNCTION multimaster.has_unknown_code() RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET enable_seqscan = on AS $function$
BEGIN
  RETURN EXISTS (
    SELECT FROM multimaster.unknown_code u
    WHERE pg_function_is_visible(u.function) IS NOT NULL OR pg_stat_get_xact_tuples_deleted('pg_proc'::regclass) > 0);
END
$function$;

-- @export list_unknown_code
-- Makes the list exact. A copy or an upgrade of the database creates functions without firing the event trigger.
WITH actual AS (SELECT p.oid FROM pg_proc p WHERE p.oid >= 16384 AND {{IS_UNKNOWN_CODE}}),
  dropped AS (DELETE FROM multimaster.unknown_code u WHERE u.function NOT IN (TABLE actual))
INSERT INTO multimaster.unknown_code TABLE actual EXCEPT TABLE multimaster.unknown_code
