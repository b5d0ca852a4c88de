-- With `guard: on`, no session can write directly to this server, bypassing the proxy. A superuser who repairs this
-- node by hand sets multimaster.guard to off. So do the proxy's own connections (postgres/own-session.ts).
--
-- Every session of the proxy has the setting multimaster.proxy (session/frontend/startup.ts). A statement-level trigger
-- on every permanent table tests that setting, and so do the event triggers. For a statement through the proxy, the
-- only overhead is the trigger's WHEN clause. Replay has none, because it runs with session_replication_role = replica.
--
-- The triggers are local to this node, and are marked as internal like those of foreign keys. Neither dumps nor `\d`
-- show them, and only a superuser can disable them.
--
-- The guard prevents accidents only. A user can bypass it deliberately by setting multimaster.proxy.

-- @install

CREATE TABLE IF NOT EXISTS multimaster.guard (
  only_row boolean PRIMARY KEY DEFAULT true CHECK (only_row),
  proxy text NOT NULL
);
SELECT multimaster.set_comment('multimaster.guard', NULL,
  'Has a row with the address of the proxy while the guard is on.');

-- Returns the address of the proxy if the guard refuses this session's writes, and otherwise null.
CREATE OR REPLACE FUNCTION multimaster.way_through_proxy() RETURNS text
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
  SELECT g.proxy FROM multimaster.guard g
  WHERE current_setting('multimaster.proxy', true) IS DISTINCT FROM 'on' AND multimaster.is_active()
    AND (lower(current_setting('multimaster.guard', true)) IN ('off', 'false', 'no', '0') AND {{may_pass_guard}})
      IS NOT TRUE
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
    HINT = format('Connect to the proxy: %s.%s%s', proxy, (
      SELECT ' To repair this node alone, see docs/how-to/guard.md.' WHERE {{may_pass_guard}}), (
      SELECT ' If this is a restored backup or a promoted standby, "pgmm leave --copy" makes it an ordinary server.'
      WHERE NOT EXISTS (SELECT FROM pg_replication_slots s WHERE starts_with(s.slot_name, 'pgmm_'))));
END
$function$;

-- The guard's trigger function. It is SECURITY DEFINER because ordinary roles lack the privilege to execute
-- refuse_bypass().
CREATE OR REPLACE FUNCTION multimaster.on_bypass() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  PERFORM multimaster.refuse_bypass(format('%s on "%s"', tg_op, tg_table_name));
  RETURN NULL;
END
$function$;

-- Called by the wrapper of setval(). A sequence that is set back on one server would return its values again. nextval()
-- needs no guard, because it only skips values, and each COMMIT checks that no other node has taken the same ones.
CREATE OR REPLACE FUNCTION multimaster.refuse_direct_setval(sequence regclass) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
  SELECT multimaster.refuse_bypass(format('setval() on "%s"', c.relname)) FROM pg_class c
  WHERE c.oid = sequence AND c.relkind = 'S' AND c.relpersistence = 'p'
    AND current_setting('session_replication_role') <> 'replica'
$function$;

-- Returns the tables whose guard trigger must be created or dropped. "only_this" limits the check to one table. Every
-- schema statement uses that form, so it has a separate query whose cost does not grow with the number of tables.
CREATE OR REPLACE FUNCTION multimaster.unguarded(only_this regclass DEFAULT NULL) RETURNS SETOF regclass
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF only_this IS NULL THEN
    RETURN QUERY SELECT c.oid::regclass FROM pg_class c WHERE {{needs_guard_change}};
  ELSE
    RETURN QUERY SELECT c.oid::regclass FROM pg_class c WHERE c.oid = only_this AND {{needs_guard_change}};
  END IF;
END
$function$;

-- Creates or drops the guard trigger of a table. Returns false if the table is in use. The lock timeout is short,
-- because other sessions would queue behind the lock request.
CREATE OR REPLACE FUNCTION multimaster.fix_guard(relation regclass) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '200ms' AS $function$
BEGIN
  IF NOT EXISTS (SELECT FROM multimaster.unguarded(relation)) THEN RETURN true; END IF;
  -- This block has an EXCEPTION clause, so it runs in a subtransaction. Ending a subtransaction is slow if the
  -- transaction holds many locks. The test above is outside the block to avoid that cost when there is nothing to do.
  BEGIN
    IF NOT EXISTS (SELECT FROM multimaster.guard) THEN
      {{drop_triggers({{is_guard}})}}
      RETURN true;
    END IF;
    -- pg_cron writes its history directly on each server. An unlogged table is not replicated, and needs no guard.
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

-- @grants

GRANT EXECUTE ON FUNCTION multimaster.refuse_direct_setval(regclass) TO PUBLIC;

-- @define guard_setval
-- PL/pgSQL for the wrapper of setval(). That wrapper can outlive the proxy's schema, whose name any role may then take.
-- So it first looks for the proxy's event triggers, which only a superuser can create.
IF coalesce(pg_catalog.current_setting('multimaster.proxy', true), '') OPERATOR(pg_catalog.<>) 'on' THEN
  IF EXISTS (SELECT FROM pg_catalog.pg_event_trigger e
    WHERE e.evtname OPERATOR(pg_catalog.=) ANY (ARRAY[{{TRIGGER_NAMES}}]::pg_catalog.name[]))
  THEN
    PERFORM multimaster.refuse_direct_setval($1);
  END IF;
END IF;

-- @define may_pass_guard
-- Whether multimaster.guard has an effect in this session. It has none in pg_cron and in background workers, which run
-- unattended, and could inherit the setting from their role or their server.
{{is_superuser_session}} AND current_setting('application_name') <> 'pg_cron'
  AND (SELECT a.backend_type = 'client backend' FROM pg_stat_get_activity(pg_backend_pid()) a)

-- @define needs_guard_change
-- Whether table `c` lacks the guard trigger while the guard is on, or has it while the guard is off.
c.relkind IN ('r', 'p') AND c.relpersistence = 'p' AND c.oid >= 16384
  AND c.relnamespace NOT IN ('multimaster'::regnamespace, 'pg_catalog'::regnamespace,
    'information_schema'::regnamespace)
  AND EXISTS (SELECT FROM multimaster.guard)
    <> EXISTS (SELECT FROM pg_trigger t WHERE t.tgrelid = c.oid AND {{is_guard}} OFFSET 0)
