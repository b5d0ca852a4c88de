-- Makes the server of a follower appear to its clients as a hot standby. The proxy marks their sessions with a
-- parameter. A client that changes the mark misleads only itself, because no transaction that wrote can commit.

-- @install

{{keep_original(pg_is_in_recovery, (), boolean PARALLEL SAFE)}}

CREATE OR REPLACE FUNCTION pg_catalog.pg_is_in_recovery() RETURNS boolean PARALLEL SAFE COST 1
RETURN pg_is_in_recovery_here() OR ({{is_client}} AND {{is_on_follower}}) IS TRUE;

-- The probe of a follower (commit/probe.sql). A READ ONLY transaction can write, as with EXPLAIN ANALYZE CREATE TABLE
-- AS, but not without a transaction ID. `cursors` has the format of pending_cursors().
CREATE OR REPLACE FUNCTION multimaster.probe_follower(OUT has_written boolean, OUT cursors text)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  has_written := pg_catalog.pg_current_xact_id_if_assigned_here() IS NOT NULL;
  cursors := ({{new_held_cursors}});
  PERFORM {{end_as_read}};
END
$function$;

-- @grants

GRANT EXECUTE ON FUNCTION multimaster.probe_follower() TO PUBLIC;

-- @uninstall

{{restore_original(pg_is_in_recovery, (), boolean STRICT PARALLEL SAFE)}}

-- @define is_on_follower
pg_catalog.current_setting('{{ON_FOLLOWER}}', true) OPERATOR(pg_catalog.=) 'on'
