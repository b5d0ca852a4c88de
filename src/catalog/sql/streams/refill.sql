-- Replays a _refill_: the replacement of all rows of a relation after a table rewrite or a refresh of a materialized
-- view (ddl/rows.sql).
--
-- On a single server, logical decoding shows no rows for those operations. So if a consumer other than the proxy has a
-- slot, the refill must be hidden too. The relation is then emptied by DELETE and filled while pg_class.relrewrite is
-- set, which hides its changes from all output plugins. Nodes that catch up from this node still need the rows, so
-- end_refill() logs them in the form in which the origin sent them.
--
-- A slot that is created concurrently waits for this transaction, and so never decodes it.

-- @install

-- Empties a relation, and hides its changes from logical decoding until end_refill(). Does nothing and returns false if
-- only the proxy has slots in this database. The caller should then use TRUNCATE, which is faster.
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
  -- If this transaction created the table, leave its rows visible to logical decoding. On a single server, a consumer
  -- would also receive the rows of CREATE TABLE AS.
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
  -- Save the checksums of generated columns (replay/generated-columns.sql), to restore them after send_rows(). They
  -- already cover the inserted rows, and send_rows() adds those rows again.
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

-- Makes the new rows of a materialized view visible to all snapshots, as they are on the origin. Otherwise the view
-- would be empty for an older snapshot. Only REFRESH can freeze the rows, so the view's query is replaced for a moment
-- by one that reads the view itself.
--
-- The owner runs REFRESH, because an index can call a user's function. Before PostgreSQL 17, that function can depend
-- on `path`, which is the search path of the client's role `writer`.
CREATE OR REPLACE FUNCTION multimaster.freeze_view(view regclass, path text, writer name) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET multimaster.quiet = on {{plan_by_default}} AS $function$
DECLARE
  class pg_class := (SELECT c FROM pg_class c WHERE c.oid = view);
  owner name := pg_get_userbyid(class.relowner);
  rule pg_rewrite := (SELECT r FROM pg_rewrite r WHERE r.ev_class = view AND r.ev_type = '1');
  query text := format('multimaster.%I', 'query of ' || view::oid);
  alias name := 'frozen ' || view::oid;
  statement text := format('REFRESH MATERIALIZED VIEW multimaster.%I', alias);
BEGIN
  IF pg_relation_size(view) = 0 THEN RETURN; END IF;
  EXECUTE format('CREATE VIEW %s AS TABLE %s', query, view);
  UPDATE pg_rewrite SET ev_action = (SELECT r.ev_action FROM pg_rewrite r WHERE r.ev_class = query::regclass)
  WHERE oid = rule.oid;
  -- The owner may lack privileges on the view or on its schema. The update also makes this session read the new rule.
  UPDATE pg_class SET relacl = NULL, relnamespace = 'multimaster'::regnamespace, relname = alias WHERE oid = view;
  PERFORM multimaster.replay_as(owner, ARRAY[statement], path, writer, owner, NULL, NULL, NULL);
  UPDATE pg_rewrite SET ev_action = rule.ev_action WHERE oid = rule.oid;
  UPDATE pg_class SET relacl = class.relacl, relnamespace = class.relnamespace, relname = class.relname
  WHERE oid = view;
  EXECUTE format('DROP VIEW %s', query);
END
$function$;
