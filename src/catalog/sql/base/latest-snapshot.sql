-- Reads the system catalogs as PostgreSQL itself sees them. Above READ COMMITTED, a query uses the transaction's
-- snapshot, whereas PostgreSQL's own lookups see every committed change. The snapshot lacks newer rows. It also shows
-- two versions of a row that first another transaction and then this one has updated. If both are in one HOT chain, an
-- index scan returns only the older one.
--
-- SQL cannot ask for a new snapshot, but the action of a foreign key takes one, and a STABLE function uses the snapshot
-- of the query that calls it. The query therefore runs in a STABLE trigger of a table to which a DELETE cascades.

-- @install

CREATE OR REPLACE FUNCTION multimaster.on_latest_snapshot() RETURNS trigger
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  answer text;
BEGIN
  EXECUTE multimaster.get_sealed('latest_query', statement_timestamp_here()) INTO answer;
  PERFORM set_config('multimaster.latest_answer', ARRAY[answer]::text, true);
  RETURN NULL;
END
$function$;

DO $do$
BEGIN
  CREATE UNLOGGED TABLE IF NOT EXISTS multimaster.snapshot_request (id uuid PRIMARY KEY);
  CREATE UNLOGGED TABLE IF NOT EXISTS multimaster.snapshot_cascade (
    id uuid REFERENCES multimaster.snapshot_request ON DELETE CASCADE);
  IF NOT EXISTS (
    SELECT FROM pg_trigger WHERE tgrelid = to_regclass('multimaster.snapshot_cascade') AND tgname = 'latest_snapshot'
  ) THEN
    CREATE TRIGGER latest_snapshot BEFORE DELETE ON multimaster.snapshot_cascade
    EXECUTE FUNCTION multimaster.on_latest_snapshot();
  END IF;
END
$do$;

-- Returns the first value of a query, which sees all committed changes and those of this transaction. The query must
-- run no code of users. A VOLATILE function in it returns to the transaction's snapshot, and a read-only transaction
-- cannot leave that snapshot at all.
CREATE OR REPLACE FUNCTION multimaster.ask_latest(query text) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET enable_tidscan = on {{plan_by_key}} AS $function$
DECLARE
  place tid;
  answer text;
BEGIN
  IF NOT {{keeps_snapshot}} OR current_setting('transaction_read_only') = 'on' THEN
    EXECUTE query INTO answer;
    RETURN answer;
  END IF;
  {{begin_rolled_back}}
    PERFORM multimaster.set_sealed('latest_query', statement_timestamp_here(), query),
      set_config('multimaster.latest_answer', '', true), set_config('session_replication_role', 'origin', true);
    -- Fetching the row by its position takes no predicate lock.
    INSERT INTO multimaster.snapshot_request VALUES (gen_random_uuid()) RETURNING ctid INTO place;
    DELETE FROM multimaster.snapshot_request WHERE ctid = place;
    -- The cast fails if the trigger has not fired.
    answer := (current_setting('multimaster.latest_answer')::text[])[1];
    {{end_rolled_back}}
  RETURN answer;
END
$function$;

-- @define keeps_snapshot
-- Whether all queries of the transaction use one snapshot.
(current_setting('transaction_isolation') IN ('repeatable read', 'serializable'))

-- @define newest_version(row)
-- Ends a query for one catalog row. If the snapshot shows two versions of it, this transaction wrote the newer one. A
-- plain LIMIT 1 is enough for a column that never changes.
ORDER BY {{is_own_row({{row}})}} DESC LIMIT 1
