-- Replays a _refill_, which replaces all rows of a relation (ddl/rows.sql).
--
-- On a single server, logical decoding shows nothing for a table rewrite or a refresh of a materialized view. A refill
-- must likewise be hidden if an outside consumer has a slot. The relation is then marked as the target of a rewrite
-- (relrewrite), whose changes no output plugin sees, and is emptied by DELETE. Nodes that catch up from this node still
-- need the rows, so end_refill() logs them in the form in which the origin sent them.
--
-- A slot that is created concurrently waits for this transaction, and so never decodes it.

-- @install

-- Empties a relation, and hides its changes from logical decoding until end_refill(). Returns false if there is no
-- outside consumer. The caller should then use TRUNCATE, which is faster.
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
  -- A table that this transaction has created is not hidden, because a single server decodes CREATE TABLE AS too.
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
  -- The checksums are saved and restored, because send_rows() would add the inserted rows to them a second time.
  checksums text := coalesce(current_setting('multimaster.checksums', true), '');
BEGIN
  UPDATE pg_class SET relrewrite = 0 WHERE oid = relation AND relrewrite <> 0;
  IF NOT FOUND THEN RETURN; END IF;
  PERFORM multimaster.send_rows(relation);
  PERFORM set_config('multimaster.checksums', checksums, true);
  -- send_rows() can run code of the table's owner, which may have taken advisory locks.
  PERFORM pg_advisory_unlock_all();
END
$function$;
