-- A change of roles belongs to the whole server, but an absent node gets it from the history of the database in which
-- it was made. DROP DATABASE destroys that history, so it is refused while a node may still need such a change.

-- @install

CREATE TABLE IF NOT EXISTS multimaster.role_change (id uuid PRIMARY KEY, position pg_lsn NOT NULL);
SELECT multimaster.set_comment('multimaster.role_change', NULL,
  'The positions in the WAL of this server at which this database has recently changed roles.');

-- The origin and each voting node call this in a transaction that has changed a shared catalog.
CREATE OR REPLACE FUNCTION multimaster.record_role_change() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF current_setting('transaction_read_only') = 'on' THEN RETURN; END IF;
  INSERT INTO multimaster.role_change VALUES (gen_random_uuid(), pg_current_wal_insert_lsn());
  -- Under an older snapshot, two such deletions could conflict.
  IF {{keeps_snapshot}} THEN RETURN; END IF;
  DELETE FROM multimaster.role_change WHERE id = ANY (ARRAY(
    SELECT c.id FROM multimaster.role_change c WHERE c.position < {{history_begins}} FOR UPDATE SKIP LOCKED));
END
$function$;

-- @export has_kept_role_change
-- Whether the history that this database keeps for absent nodes has a change of roles.
EXISTS (SELECT FROM multimaster.role_change c WHERE c.position >= {{history_begins}})

-- @define history_begins
(SELECT s.restart_lsn FROM pg_replication_slots s
  WHERE s.database = current_database() AND starts_with(s.slot_name, 'pgmm_history_') ORDER BY 1 LIMIT 1)
