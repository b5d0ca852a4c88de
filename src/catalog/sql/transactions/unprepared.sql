-- Unprepared transactions, called "held" in names. PostgreSQL cannot prepare them, so each stays open in its session
-- until the cluster has decided its outcome (docs/internals/unprepared.md).
--
-- In names, "own kind" means a true temporary object, as opposed to one that temporary/tables.sql emulates.

-- @install

CREATE TABLE IF NOT EXISTS multimaster.held (xid xid8 PRIMARY KEY);
SELECT multimaster.set_comment('multimaster.held', NULL,
  'An unprepared transaction inserts and deletes a row here before its commit.');
CREATE TABLE IF NOT EXISTS multimaster.lent_origin (
  origin text PRIMARY KEY, xid xid8 NOT NULL, before pg_lsn NOT NULL, place pg_lsn NOT NULL);
SELECT multimaster.set_comment('multimaster.lent_origin', NULL,
  'Replication origins under which unprepared transactions are committing.');

CREATE TABLE IF NOT EXISTS multimaster.own_kind ();
SELECT multimaster.set_comment('multimaster.own_kind', NULL,
  'Always empty. Its scan count shows that a transaction may have created a true temporary object.');

-- Records that a statement may create a true temporary object. PostgreSQL refuses to prepare the transaction even if
-- that statement fails or the object already exists, so the record must survive a rollback to a savepoint. The function
-- therefore defines custom settings and scans a table: a rollback neither undefines a setting nor lowers a scan count.
CREATE OR REPLACE FUNCTION multimaster.mark_own_kind() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  PERFORM set_config('multimaster.has_temporary', 'on', false), set_config('multimaster.own_temporary', 'on', false);
  PERFORM FROM multimaster.own_kind;
END
$function$;

-- Returns the reason why PostgreSQL could still refuse the transaction at COMMIT, or null. Such a transaction cannot be
-- committed unprepared, because COMMIT must not fail once the cluster has decided.
CREATE OR REPLACE FUNCTION multimaster.judged_at_commit() RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp {{plan_by_key}} AS $function$
BEGIN
  RETURN CASE
    WHEN current_setting('transaction_isolation') = 'serializable' THEN 'is SERIALIZABLE'
    WHEN EXISTS (
      SELECT FROM pg_cursors
      WHERE is_holdable AND name <> 'multimaster gate'
        AND creation_time >= least(transaction_timestamp(), statement_timestamp_here())
    ) THEN 'has a cursor WITH HOLD'
    WHEN EXISTS (SELECT FROM pg_foreign_table) AND EXISTS (
      SELECT FROM pg_locks l JOIN pg_foreign_table f ON f.ftrelid = l.relation
      WHERE l.pid = pg_backend_pid() AND l.mode = 'RowExclusiveLock'
    ) THEN 'has changed a foreign table'
    -- COMMIT truncates the tables that have ON COMMIT DELETE ROWS, and a foreign key can make that fail. No catalog
    -- shows which tables have that clause, so any temporary table with a foreign key counts.
    WHEN current_setting('multimaster.touches_own', true) = 'on' AND EXISTS (
      SELECT FROM pg_constraint k JOIN pg_class c ON c.oid = k.conrelid
      WHERE k.contype = 'f' AND k.conrelid = ANY ({{temporary_objects_in(pg_class)}}) AND c.relpersistence = 't'
    ) THEN 'has made temporary tables with foreign keys'
  END;
END
$function$;

-- Whether the transaction may have used true temporary objects. The test uses statistics counters, which unlike locks
-- survive the rollback of a subtransaction.
CREATE OR REPLACE FUNCTION multimaster.may_use_own_kind(savepoints boolean) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  -- Creating or dropping any object changes rows of pg_depend.
  RETURN {{changedRows('pg_depend'::regclass)}} > 0 OR current_setting('track_counts') <> 'on'
    OR pg_stat_get_xact_numscans('multimaster.own_kind'::regclass) > 0 OR EXISTS (
    SELECT FROM pg_depend d JOIN pg_class c ON c.oid = d.objid
    WHERE d.refclassid = 'pg_namespace'::regclass AND d.refobjid = pg_my_temp_schema()
      AND d.classid = 'pg_class'::regclass
      AND c.relpersistence = 't' AND (savepoints
        OR pg_stat_get_xact_numscans(c.oid) + pg_stat_get_xact_blocks_fetched(c.oid)
        + pg_stat_get_xact_tuples_inserted(c.oid) > 0 OR multimaster.has_pending_triggers()));
END
$function$;

-- Returns 'held ' if the transaction should be committed unprepared, because it may have used true temporary objects or
-- tables of postgres_fdw. Otherwise returns ''. The trailing space is a separator, because the short probe appends
-- the value of synchronous_commit.
CREATE OR REPLACE FUNCTION multimaster.held_mark(savepoints boolean) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp {{plan_by_key}} AS $function$
BEGIN
  IF NOT {{has_had_true_temporary}} AND NOT {{uses_postgres_fdw}} THEN RETURN ''; END IF;
  IF current_setting('multimaster.touches_own', true) IS DISTINCT FROM 'on' THEN
    IF NOT ({{has_had_true_temporary}} AND multimaster.may_use_own_kind(savepoints)) AND NOT EXISTS (
      SELECT FROM pg_locks l JOIN pg_class c ON c.oid = l.relation
      WHERE l.pid = pg_backend_pid() AND l.locktype = 'relation' AND (c.relpersistence = 't' OR c.relkind = 'f')
    ) THEN RETURN ''; END IF;
  END IF;
  -- judged_at_commit() returns the reason, if any, why an unprepared commit is unsafe. In that case return '', so that
  -- the session tries PREPARE TRANSACTION. That may still succeed, because the tests above can give false positives.
  RETURN CASE WHEN multimaster.judged_at_commit() IS NULL THEN 'held ' ELSE '' END;
END
$function$;

-- Calls mark_own_kind() if a deferred trigger of the transaction may create a temporary table. Always returns null.
CREATE OR REPLACE FUNCTION multimaster.expect_own_kind() RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp {{plan_by_key}} AS $function$
BEGIN
  PERFORM multimaster.mark_own_kind() WHERE EXISTS ({{deferred_temporary_triggers}} AND t.tgrelid = ANY (ARRAY(
    SELECT l.relation FROM pg_locks l WHERE l.pid = pg_backend_pid() AND l.mode = 'RowExclusiveLock')));
  RETURN NULL;
END
$function$;

-- Readies a transaction for an unprepared commit, and returns its ID. All timeouts are disabled, because from here on
-- only the cluster's decision may end the transaction.
CREATE OR REPLACE FUNCTION multimaster.ready_to_hold() RETURNS xid8
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp {{plan_by_key}} AS $function$
DECLARE
  obstacle text := multimaster.judged_at_commit();
BEGIN
  IF obstacle IS NOT NULL THEN
    RAISE EXCEPTION 'a transaction that % cannot be committed on all nodes from here', obstacle
      USING ERRCODE = 'feature_not_supported',
      DETAIL = 'PostgreSQL does not prepare it, and could refuse its COMMIT after the other nodes have committed it.',
      HINT = 'Let the client create its temporary tables and end the transaction.';
  END IF;
  PERFORM set_config('statement_timeout', '0', true), set_config('lock_timeout', '0', true),
    set_config('idle_in_transaction_session_timeout', '0', true);
  IF current_setting('transaction_timeout', true) IS NOT NULL THEN
    PERFORM set_config('transaction_timeout', '0', true);
  END IF;
  IF current_setting('synchronous_commit') = 'off' THEN PERFORM set_config('synchronous_commit', 'local', true); END IF;
  -- PostgreSQL does not stream an open transaction whose last change is incomplete, such as the TOAST rows of a failed
  -- INSERT. Writing a dummy row makes the last change a complete one.
  IF current_setting('transaction_read_only') = 'off' THEN
    INSERT INTO multimaster.held VALUES (pg_current_xact_id_here());
    DELETE FROM multimaster.held WHERE xid = pg_current_xact_id_here();
  END IF;
  RETURN pg_current_xact_id_here();
END
$function$;

-- Emits the logical message that announces an unprepared transaction. The padding makes the transaction large enough
-- for PostgreSQL to stream it to the decoder while it is still open.
CREATE OR REPLACE FUNCTION multimaster.hold(message text) RETURNS pg_lsn
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
  SELECT pg_logical_emit_message(true, '{{HELD_PREFIX}}', message || repeat(repeat(' ', 1024), {{STREAM_FROM_KB}}))
$function$;

-- Releases the committer's replication origin, so that a client's session can commit under it. PostgreSQL lets only one
-- session use a replication origin at a time. Returns a signed token that authorizes the client's session to call
-- take_origin().
CREATE OR REPLACE FUNCTION multimaster.lend_origin(origin text, xid xid8, place pg_lsn) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  PERFORM pg_replication_origin_session_reset(), set_config('synchronous_commit', 'off', true);
  INSERT INTO multimaster.lent_origin
  VALUES (origin, xid, coalesce(pg_replication_origin_progress(origin, false), '0/0'), place);
  RETURN multimaster.seal_of(concat_ws(' ', 'origin for', xid, origin, place));
END
$function$;

-- Makes the session's next commit advance the committer's replication origin to "place". After a crash, that position
-- shows which log entries this node has committed.
CREATE OR REPLACE FUNCTION multimaster.take_origin(origin text, place pg_lsn, at float8, seal text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF seal IS DISTINCT FROM multimaster.seal_of(
    concat_ws(' ', 'origin for', pg_current_xact_id_if_assigned_here(), origin, place))
  THEN
    RAISE EXCEPTION 'permission denied for replication origin "%"', origin USING ERRCODE = 'insufficient_privilege';
  END IF;
  PERFORM pg_replication_origin_session_setup(origin);
  PERFORM pg_replication_origin_xact_setup(place, to_timestamp(at)), {{trace_notify}};
END
$function$;

-- Releases the replication origin after take_origin(), and returns the commit status of the transaction.
--
-- User code that runs on one of the proxy's own connections must not release that connection's replication origin. So
-- the function tests the startup value of multimaster.proxy, which is "on" only in client sessions. set_config() with
-- null returns that value, whatever has been set since.
CREATE OR REPLACE FUNCTION multimaster.release_origin(xid xid8) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF set_config('multimaster.proxy', NULL, true) = 'on' AND pg_replication_origin_session_is_setup() THEN
    PERFORM pg_replication_origin_session_reset();
  END IF;
  RETURN pg_xact_status_here(xid);
END
$function$;

-- @grants

GRANT EXECUTE ON FUNCTION multimaster.held_mark(boolean) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.expect_own_kind() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.ready_to_hold() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.hold(text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.take_origin(text, pg_lsn, float8, text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.release_origin(xid8) TO PUBLIC;

-- @export deferred_temporary_triggers
-- The deferrable triggers `t` whose functions mention temporary objects.
SELECT FROM pg_catalog.pg_trigger t JOIN pg_catalog.pg_proc p ON p.oid = t.tgfoid
WHERE t.tgdeferrable AND NOT t.tgisinternal
  AND p.pronamespace::pg_catalog.regnamespace::pg_catalog.text <> 'multimaster'
  AND p.prosrc ~* '[[:<:]](pg_temp|temp|temporary)[[:>:]]'
