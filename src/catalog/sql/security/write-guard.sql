-- `guard: on`: ordinary roles and background workers can't write straight on this server.
-- Every session of the proxy carries a setting
-- (session/frontend/startup.ts); a trigger per statement on every permanent table looks for it, and so do the event
-- triggers. Its WHEN clause is all that a statement through the proxy pays for. Replay runs under
-- session_replication_role = replica and pays nothing.
--
-- The triggers are marked as internal, as those of foreign keys are: they are this node's own affair, so neither dumps
-- nor `\d` show them, and nobody but a superuser switches them off.
--
-- This guards against accidents: who gives his session the setting by hand gets what he asked for.

-- @install

CREATE TABLE IF NOT EXISTS multimaster.guard (
  only_row boolean PRIMARY KEY DEFAULT true CHECK (only_row),
  proxy text NOT NULL
);
COMMENT ON TABLE multimaster.guard IS 'Has a row while the guard is on: where the proxy of this server is.';

-- Where to go instead; null when this session may write here.
CREATE OR REPLACE FUNCTION multimaster.way_through_proxy() RETURNS text
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
  SELECT g.proxy FROM multimaster.guard g
  WHERE current_setting('multimaster.proxy', true) IS DISTINCT FROM 'on' AND multimaster.is_active()
    -- A superuser may repair a node by hand. Work that starts inside the server has nobody to see a warning.
    AND (NOT {{is_superuser_session}} OR current_setting('application_name') = 'pg_cron'
      OR (SELECT a.backend_type <> 'client backend' FROM pg_stat_get_activity(pg_backend_pid()) a))
$function$;

CREATE OR REPLACE FUNCTION multimaster.refuse_bypass(what text) RETURNS void
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  proxy text := multimaster.way_through_proxy();
BEGIN
  IF proxy IS NULL THEN RETURN; END IF;
  RAISE EXCEPTION 'cannot execute % while bypassing the proxy', what USING ERRCODE = 'read_only_sql_transaction',
    DETAIL = format(
      'Database "%s" belongs to a cluster, and a direct write to this server would be missing on the other nodes.',
      current_database()),
    HINT = format('Connect to the proxy: %s.', proxy);
END
$function$;

-- Security definer: called with the privileges of whoever changes the table.
CREATE OR REPLACE FUNCTION multimaster.on_bypass() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  PERFORM multimaster.refuse_bypass(format('%s on "%s"', tg_op, tg_table_name));
  RETURN NULL;
END
$function$;

-- Every schema statement asks for the tables that it concerns: that must not take longer the more there are.
CREATE OR REPLACE FUNCTION multimaster.unguarded(only_this regclass DEFAULT NULL) RETURNS SETOF regclass
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
  SELECT c.oid::regclass FROM pg_class c WHERE c.oid = only_this AND {{is_unguarded}}
  UNION ALL
  SELECT c.oid::regclass FROM pg_class c WHERE only_this IS NULL AND {{is_unguarded}}
$function$;

-- Puts the trigger on a table, or takes it off. False when somebody uses the table: it must not be waited for for long,
-- as others would wait behind.
CREATE OR REPLACE FUNCTION multimaster.fix_guard(relation regclass) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '200ms' AS $function$
BEGIN
  IF NOT EXISTS (SELECT FROM multimaster.unguarded(relation)) THEN RETURN true; END IF;
  -- Only here, as the end of such a block takes the longer the more locks the transaction holds.
  BEGIN
    IF NOT EXISTS (SELECT FROM multimaster.guard) THEN
      {{drop_triggers({{is_guard}})}}
      RETURN true;
    END IF;
    -- The rows of an unlogged table are each node's own.
    IF relation = {{cron_history}} THEN
      PERFORM multimaster.execute_quietly(format('ALTER TABLE %s SET UNLOGGED', relation));
      RETURN true;
    END IF;
    PERFORM multimaster.execute_keeping_plans(format(
      'CREATE TRIGGER %I BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON %s FOR EACH STATEMENT '
      'WHEN (pg_catalog.current_setting(''multimaster.proxy'', true) IS DISTINCT FROM ''on'') '
      'EXECUTE FUNCTION multimaster.on_bypass()', {{free_trigger_name(multimaster_guard)}}, relation));
    UPDATE pg_trigger t SET tgisinternal = true WHERE t.tgrelid = relation AND {{is_guard}};
    PERFORM multimaster.explain_locks('{pg_trigger}');
    RETURN true;
  EXCEPTION WHEN lock_not_available THEN
    RETURN false;
  END;
END
$function$;

-- @define is_unguarded
-- Whether a table `c` has no trigger while the guard is on, or has one while it is off.
c.relkind IN ('r', 'p') AND c.relpersistence = 'p' AND c.oid >= 16384
  AND c.relnamespace NOT IN ('multimaster'::regnamespace, 'pg_catalog'::regnamespace,
    'information_schema'::regnamespace)
  AND EXISTS (SELECT FROM multimaster.guard)
    <> EXISTS (SELECT FROM pg_trigger t WHERE t.tgrelid = c.oid AND {{is_guard}})
