-- Replicates the changes that a function or DO block makes to users' event triggers. CREATE, ALTER and DROP EVENT
-- TRIGGER fire no event trigger, so the proxy cannot capture these statements. Instead it sends the resulting
-- definitions to the other nodes, together with the changes of roles (roles/shared-objects.sql). In the functions
-- below, `known` lists the objects in their committed state, without this transaction's changes.

-- @install

-- Returns the event triggers that the transaction has created, altered or dropped, or null. Dropped triggers are found
-- by the lock that DROP keeps.
CREATE OR REPLACE FUNCTION multimaster.changed_event_triggers() RETURNS oid[]
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
  SELECT array_agg(c.oid) FROM (
    SELECT e.oid FROM pg_event_trigger e WHERE {{is_own_row(e)}}
    UNION SELECT l.objid FROM pg_locks l
    WHERE l.pid = pg_backend_pid() AND l.locktype = 'object' AND l.classid = 'pg_event_trigger'::regclass
      AND l.mode = 'AccessExclusiveLock'
  ) c
  WHERE pg_stat_get_xact_tuples_inserted('pg_event_trigger'::regclass)
    + pg_stat_get_xact_tuples_updated('pg_event_trigger'::regclass)
    + pg_stat_get_xact_tuples_deleted('pg_event_trigger'::regclass) > 0 OR current_setting('track_counts') <> 'on'
$function$;

-- Returns the name of a user's event trigger that a statement with this tag would fire, or null. REINDEX fires event
-- triggers from PostgreSQL 17 on.
CREATE OR REPLACE FUNCTION multimaster.event_trigger_for(tag text) RETURNS name
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
  SELECT e.evtname FROM pg_event_trigger e
  WHERE e.evtname NOT IN ({{TRIGGER_NAMES}}) AND e.evtenabled = 'O' AND coalesce(tag = ANY (e.evttags), true)
    AND (e.evtevent LIKE 'ddl_command%' OR e.evtevent = 'sql_drop' AND tag = 'DROP INDEX')
    AND (tag <> 'REINDEX' OR current_setting('server_version_num')::int >= 170000)
    AND current_setting('session_replication_role') <> 'replica'
  ORDER BY 1 LIMIT 1
$function$;

-- Sends statements that reproduce the transaction's changes of event triggers on the other nodes.
CREATE OR REPLACE FUNCTION multimaster.tell_event_triggers(known jsonb) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  changed oid[] := multimaster.changed_event_triggers();
  former name[] := ARRAY(
    SELECT k.value FROM jsonb_each_text(known -> 'event triggers') k WHERE k.key::oid = ANY (changed));
  functions text[];
  one record;
BEGIN
  IF changed IS NULL THEN RETURN; END IF;
  -- Without `known`, the name of a dropped trigger is lost. The next statement may drop the trigger's function, so the
  -- other nodes identify the trigger by a function that the origin no longer has.
  IF known IS NULL AND NOT changed <@ ARRAY(SELECT e.oid FROM pg_event_trigger e) THEN
    functions := ARRAY(SELECT {{qualified_function}} FROM pg_proc p WHERE p.prorettype = 'event_trigger'::regtype);
  END IF;
  IF former && ARRAY[{{TRIGGER_NAMES}}]::name[] THEN PERFORM multimaster.refuse_own('ALTER EVENT TRIGGER'); END IF;
  PERFORM multimaster.run_on_others(format('DO %L',
    format($gone$
{{drop_missing_event_triggers}}$gone$, ARRAY(SELECT e.evtname FROM pg_event_trigger e), former, functions)));
  FOR one IN
    SELECT e.*, {{is_extension_trigger}} AS is_member,
      CASE WHEN e.evtenabled IN ('O', 'A') THEN 'ENABLE' ELSE 'DISABLE' END AS clause
    FROM pg_event_trigger e WHERE e.oid = ANY (changed) ORDER BY e.oid
  LOOP
    IF one.evtname IN ({{TRIGGER_NAMES}}) THEN PERFORM multimaster.refuse_own('ALTER EVENT TRIGGER'); END IF;
    IF one.evtevent = 'login' AND one.clause = 'ENABLE' THEN
      RAISE EXCEPTION 'event triggers on login are not supported' USING ERRCODE = 'feature_not_supported',
        HINT = 'Their writes would reach only one node.';
    END IF;
    IF one.evtenabled IN ('A', 'R') THEN
      EXECUTE format('ALTER EVENT TRIGGER %I %s', one.evtname, one.clause);
      {{keptAsNotice(one.evtname, one.clause)}};
    END IF;
    IF NOT one.is_member THEN
      PERFORM multimaster.run_on_others(format('DROP EVENT TRIGGER IF EXISTS %1$I; '
        'CREATE EVENT TRIGGER %1$I ON %2$I %3$s EXECUTE FUNCTION %4$s; COMMENT ON EVENT TRIGGER %1$I IS %5$L',
        one.evtname, one.evtevent,
        (SELECT 'WHEN TAG IN (' || string_agg(quote_literal(t), ', ') || ')' FROM unnest(one.evttags) t),
        one.evtfoid::regprocedure, obj_description(one.oid, 'pg_event_trigger')));
    END IF;
    PERFORM multimaster.run_on_others(format('ALTER EVENT TRIGGER %1$I %2$s; ALTER EVENT TRIGGER %1$I OWNER TO %3$I',
      one.evtname, one.clause, pg_get_userbyid(one.evtowner)));
  END LOOP;
END
$function$;

-- @grants

GRANT EXECUTE ON FUNCTION multimaster.event_trigger_for(text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.changed_event_triggers() TO PUBLIC;

-- @define is_extension_trigger
-- Whether event trigger `e` belongs to an extension. The extension's script creates such a trigger on every node.
EXISTS (
  SELECT FROM pg_depend m WHERE m.classid = 'pg_event_trigger'::regclass AND m.objid = e.oid AND m.deptype = 'e')

-- @define qualified_function
(pg_identify_object(p.tableoid, p.oid, 0)).identity

-- @define drop_missing_event_triggers
-- A PL/pgSQL block that the other nodes run to drop the event triggers that the origin no longer has. It is a format()
-- string with three arguments: the names of the origin's current triggers, the former names of the triggers that the
-- transaction has changed, and null or the origin's functions for event triggers.
--
-- A trigger that the transaction both created and dropped is in neither list. The block finds it by testing whether its
-- `xmin` is a transaction in progress. That test is unreliable for frozen rows, but a trigger that the origin lacks is
-- too recent to be frozen. is_own_row() would be exact, but nodes with an older release do not have it.
DECLARE
  gone name;
BEGIN
  FOR gone IN
    SELECT e.evtname FROM pg_event_trigger e, CAST(pg_current_xact_id()::text AS bigint) own
    WHERE NOT {{is_extension_trigger}} AND CASE
      WHEN e.evtname = ANY (%L::name[]) THEN false
      WHEN e.evtname = ANY (%L::name[]) THEN true
      WHEN (SELECT {{qualified_function}} FROM pg_proc p WHERE p.oid = e.evtfoid) <> ALL (%L::text[]) THEN true
      WHEN age(e.xmin) <= age(pg_current_xact_id()::xid)
        THEN pg_xact_status({{full_xid(e.xmin, own)}}::text::xid8) = 'in progress' END
  LOOP
    EXECUTE 'DROP EVENT TRIGGER ' || quote_ident(gone);
  END LOOP;
END
