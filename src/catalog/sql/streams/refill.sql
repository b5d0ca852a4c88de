-- Replay of "these are now all the rows of this relation" (ddl/rows.sql). One server sends a consumer of its changes
-- nothing for a rewritten table or a refreshed view. So where such a consumer has a slot, the relation is marked as the
-- target of a rewrite, which no output plugin sees, and emptied by DELETE. Nodes that catch up from this one get the
-- rows in the form that the origin has sent. A slot that is created later waits for this transaction.

-- @install

-- Returns false if the caller should use TRUNCATE, which is faster.
CREATE OR REPLACE FUNCTION multimaster.begin_refill(relation regclass, is_view boolean) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  view text := format('multimaster.%I', 'old rows of ' || relation::oid);
  owner name;
BEGIN
  IF NOT EXISTS (
    SELECT FROM pg_replication_slots s WHERE s.database = current_database() AND NOT starts_with(s.slot_name, 'pgmm_')
  ) THEN RETURN false; END IF;
  EXECUTE format('LOCK TABLE ONLY %s IN ACCESS EXCLUSIVE MODE', relation);
  -- One server does send the rows of CREATE TABLE AS.
  IF NOT is_view AND pg_relation_size(relation) = 0 AND EXISTS (
    SELECT FROM pg_attribute a WHERE a.attrelid = relation AND a.attnum = -1 AND {{is_own_row(a)}}
  ) THEN RETURN true; END IF;
  UPDATE pg_class SET relrewrite = oid, relispopulated = true WHERE oid = relation;
  owner := multimaster.role_to_read(relation);
  IF owner IS NULL THEN
    EXECUTE format('DELETE FROM ONLY %s', relation);
  ELSE
    PERFORM multimaster.create_owner_view(view, relation, owner);
    PERFORM multimaster.run_as(owner, ARRAY['DELETE FROM ' || view]);
    PERFORM multimaster.execute_quietly('DROP VIEW ' || view);
  END IF;
  RETURN true;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.end_refill(relation regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  -- The inserts have counted the rows already.
  checksums text := coalesce(current_setting('multimaster.checksums', true), '');
BEGIN
  UPDATE pg_class SET relrewrite = 0 WHERE oid = relation AND relrewrite <> 0;
  IF NOT FOUND THEN RETURN; END IF;
  PERFORM multimaster.send_rows(relation);
  PERFORM set_config('multimaster.checksums', checksums, true);
  -- The owner's code may have taken some.
  PERFORM pg_advisory_unlock_all();
END
$function$;
