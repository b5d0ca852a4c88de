-- The short probe (probe.sql) for a transaction with savepoints.

-- @install

-- Returns the result of probe(), or null in the two cases in which savepoints require the full probe:
--
-- - A statement that was rolled back may have used an object that prevents PREPARE TRANSACTION, and has left no lock.
-- - The query of a cursor WITH HOLD could write at COMMIT. COMMIT first ends the savepoints, which undoes the read-only
--   mode that the probe sets.
CREATE OR REPLACE FUNCTION multimaster.probe_with_savepoints(gid text, looks_after_sequences boolean, confined_to oid[])
RETURNS text LANGUAGE plpgsql AS $function$
BEGIN
  IF {{may_be_unprepared}} THEN RETURN NULL; END IF;
  PERFORM FROM pg_catalog.pg_cursor() c
  WHERE c.is_holdable AND c.creation_time OPERATOR(pg_catalog.>=) pg_catalog.transaction_timestamp();
  IF FOUND THEN RETURN NULL; END IF;
  RETURN multimaster.probe(gid, looks_after_sequences, confined_to);
END
$function$;

-- @grants

GRANT EXECUTE ON FUNCTION multimaster.probe_with_savepoints(text, boolean, oid[]) TO PUBLIC;
