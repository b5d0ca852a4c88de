-- The final check ("last look" in SQL names) repeats the probe's checks after deferred triggers have run.
--
-- Deferred triggers run inside PREPARE TRANSACTION, which is after the probe. SET CONSTRAINTS could fire them earlier,
-- but it would also make constraints immediate, and the triggers' own writes may need them deferred. The session
-- therefore queues a deferred trigger of its own after the user's triggers. If those triggers wrote anything, they may
-- have queued further triggers, so the proxy's trigger queues itself again. When it finds no new writes, it runs the
-- checks.
--
-- Writes are detected by the transaction's command counter, which is read from the `cmin` of a new row.

-- @install

DO $do$
BEGIN
  IF to_regclass('multimaster.last_look') IS NULL THEN
    CREATE UNLOGGED TABLE multimaster.last_look (
      command bigint, has_written boolean, catalog_rows text, shared_rows bigint);
    COMMENT ON TABLE multimaster.last_look
      IS 'Has a row for a moment, whose trigger fires behind the deferred ones of a transaction.';
  END IF;
END
$do$;

-- Inserts a row into multimaster.last_look, deletes it, and returns the command ID of the insert. Unless `look.command`
-- is null, the insert queues the deferred trigger that runs the final check. Sequential scans are disabled, because
-- they would make SERIALIZABLE transactions conflict.
CREATE OR REPLACE FUNCTION multimaster.write_last_look(look multimaster.last_look) RETURNS bigint
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET session_replication_role = origin SET enable_seqscan = off
SET jit = off AS $function$
DECLARE
  written record;
BEGIN
  INSERT INTO multimaster.last_look VALUES (look.*) RETURNING ctid AS place, cmin::text::bigint AS command INTO written;
  DELETE FROM multimaster.last_look WHERE ctid = written.place;
  RETURN written.command;
END
$function$;

-- Queues the final check if a deferred trigger may be pending, and returns null if none can be. The caller passes
-- `is_known` as true if it knows that the database has deferrable triggers, which saves a search of pg_locks.
CREATE OR REPLACE FUNCTION multimaster.look_last(is_known boolean) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp {{plan_by_key}} AS $function$
DECLARE
  look multimaster.last_look;
BEGIN
  IF current_setting('transaction_read_only') = 'on' THEN RETURN NULL; END IF;
  -- Above READ COMMITTED, the snapshot may not show a trigger that is pending.
  IF NOT is_known AND current_setting('transaction_isolation') = 'read committed' THEN
    IF NOT {{may_have_deferred_events}} THEN RETURN NULL; END IF;
  END IF;
  SET CONSTRAINTS multimaster.multimaster_last_look DEFERRED;
  PERFORM multimaster.write_last_look((multimaster.write_last_look(look), false, {{catalog_rows}},
    CASE WHEN current_setting('track_counts') = 'on' THEN multimaster.shared_rows() END));
  RETURN 'queued';
END
$function$;

-- The deferred trigger that runs the final check.
CREATE OR REPLACE FUNCTION multimaster.on_last_look() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  command bigint := multimaster.write_last_look(NULL);
  obstacle text;
BEGIN
  -- Our own two calls of write_last_look() account for four command IDs since `new.command`: an insert and a delete
  -- each. A larger difference means that another trigger has written rows, which may have queued further triggers.
  -- Queue this check again, so that it runs after them.
  IF command > new.command + 4 THEN
    PERFORM multimaster.write_last_look((command, true, new.catalog_rows, new.shared_rows));
    RETURN NULL;
  END IF;
  IF current_setting('multimaster.parks', true) = 'on' THEN
    obstacle := multimaster.parking_obstacle(false);
    IF obstacle IS NOT NULL THEN RAISE feature_not_supported USING MESSAGE = obstacle; END IF;
  END IF;
  PERFORM multimaster.refuse_late_locks();
  IF NOT new.has_written THEN RETURN NULL; END IF;
  IF {{catalog_rows}} = new.catalog_rows AND current_setting('track_counts') = 'on' THEN
    {{refuse_long_rows}}
  ELSIF multimaster.unseen_change(new.shared_rows) = 'shared objects' THEN
    RAISE EXCEPTION 'roles, databases and other objects of the whole server cannot be changed by a deferred trigger'
      USING ERRCODE = 'feature_not_supported', HINT = 'Run SET CONSTRAINTS ALL IMMEDIATE before COMMIT.';
  END IF;
  IF current_setting('multimaster.checksums', true) <> '' THEN PERFORM multimaster.tell_checksums(); END IF;
  -- If the session's roles and settings were sent to the other nodes, send them again. Such a message applies only to
  -- the rows before it, so the earlier one does not cover the rows that deferred triggers have written.
  IF current_setting('multimaster.session_told', true) <> '' THEN
    PERFORM multimaster.tell_session(t.names, t.of_user, t.path)
    FROM json_to_record(current_setting('multimaster.session_told')::json)
      t (names text[], of_user boolean, path name[]);
  END IF;
  PERFORM set_config('{{LATE_SEQUENCES}}',
    concat(multimaster.unclaimed_sequences(), ';', multimaster.used_positions(NULL)), false);
  RETURN NULL;
END
$function$;

DO $do$
BEGIN
  IF NOT EXISTS (SELECT FROM pg_trigger t WHERE t.tgrelid = 'multimaster.last_look'::regclass AND t.tgdeferrable) THEN
    CREATE CONSTRAINT TRIGGER multimaster_last_look AFTER INSERT ON multimaster.last_look INITIALLY DEFERRED
    FOR EACH ROW WHEN (new.command IS NOT NULL) EXECUTE FUNCTION multimaster.on_last_look();
  END IF;
END
$do$;

-- @grants

-- Any session may call this at COMMIT.
GRANT EXECUTE ON FUNCTION multimaster.look_last(boolean) TO PUBLIC;

-- @export defers_triggers
-- Whether the database has a deferrable user-defined trigger.
EXISTS (SELECT FROM pg_catalog.pg_trigger t
  WHERE t.tgdeferrable AND NOT t.tgisinternal AND NOT {{is_final_check}})

-- @define may_have_deferred_events
-- Whether a table that the transaction may have written has a deferrable user-defined trigger.
EXISTS (SELECT FROM pg_trigger t
  WHERE t.tgrelid = ANY ({{relations_in_use}}) AND t.tgdeferrable AND NOT t.tgisinternal AND NOT {{is_final_check}})

-- @define catalog_rows
concat_ws(' ', {{all_changed_rows}}, {{unseen_rows(+)}})
