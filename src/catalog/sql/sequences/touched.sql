-- Finds the sequences that a transaction has used, at a cost that does not grow with the number of sequences.

-- @install

-- Returns the sequences that the transaction has used although they are newer than its snapshot.
CREATE OR REPLACE FUNCTION multimaster.invisible_sequences() RETURNS oid[]
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_once}} AS $function$
BEGIN
  RETURN ARRAY(
    SELECT l.relation FROM pg_locks l
    WHERE l.pid = pg_backend_pid() AND l.mode = 'RowExclusiveLock' AND l.relation >= 16384
      AND CASE WHEN NOT EXISTS (SELECT FROM pg_class c WHERE c.oid = l.relation OFFSET 0)
        THEN (pg_identify_object('pg_class'::regclass, l.relation, 0)).type = 'sequence' END
    ORDER BY 1);
END
$function$;

-- Returns the sequences that the transaction may have used, in the order of their OIDs.
--
-- They are found by the backend's statistics counters. Taking a cached value changes no counter, so sequences with a
-- cache are also found by their locks. Once pg_sequence exceeds 128 kB, it is faster to examine only the relations
-- that the transaction has locked. nextval() and setval() keep their lock even after a rollback to a savepoint.
CREATE OR REPLACE FUNCTION multimaster.touched_sequences() RETURNS oid[]
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  newer oid[] := CASE WHEN {{keeps_snapshot}} THEN multimaster.invisible_sequences() END;
BEGIN
  IF pg_relation_size('pg_sequence') <= 131072 THEN
    RETURN ARRAY(SELECT s.seqrelid FROM pg_sequence s WHERE {{is_touched}} ORDER BY s.seqrelid) || newer;
  END IF;
  RETURN ARRAY(
    SELECT DISTINCT s.seqrelid
    FROM pg_locks own, LATERAL (SELECT * FROM pg_sequence WHERE seqrelid = own.relation OFFSET 0) s
    WHERE own.pid = pg_backend_pid() AND ({{is_touched}}) ORDER BY s.seqrelid) || newer;
END
$function$;

-- @define is_touched
-- Whether the transaction may have used sequence `s`, a row of pg_sequence.
pg_stat_get_xact_blocks_fetched(s.seqrelid) > 0
  OR (s.seqcache > 1 OR (SELECT current_setting('track_counts') <> 'on')) AND s.seqrelid IN (
    SELECT l.relation FROM pg_locks l WHERE l.pid = pg_backend_pid() AND l.mode = 'RowExclusiveLock')
