-- Lets a table's owner run ALTER TABLE ... DISABLE TRIGGER ALL and ENABLE TRIGGER ALL. PostgreSQL reserves these
-- statements for superusers if the table has internal triggers, such as the proxy's. So the proxy's triggers are marked
-- as ordinary during the statement. Afterwards they are marked as internal and enabled again.
--
-- PostgreSQL does not tell a ddl_command_start trigger which table is affected, so the name is taken from the
-- statement's text.

-- @install

-- This function must resolve a table name exactly as the client's ALTER TABLE does. It is therefore not SECURITY
-- DEFINER, and does not set search_path.
CREATE OR REPLACE FUNCTION multimaster.on_all_triggers() RETURNS event_trigger
LANGUAGE plpgsql AS $function$
DECLARE
  stack pg_catalog.text;
BEGIN
  IF tg_tag OPERATOR(pg_catalog.<>) 'ALTER TABLE'
    OR pg_catalog.current_setting('multimaster.quiet', true) OPERATOR(pg_catalog.=) 'on'
  THEN
    RETURN;
  END IF;
  IF tg_event OPERATOR(pg_catalog.=) 'ddl_command_end' THEN
    IF pg_catalog.current_setting('multimaster.shown_triggers', true) OPERATOR(pg_catalog.<>) '' THEN
      PERFORM multimaster.hide_own_triggers();
    END IF;
    RETURN;
  END IF;
  GET DIAGNOSTICS stack = PG_CONTEXT;
  stack := pg_catalog.concat(stack, ';', pg_catalog.current_query_here());
  IF stack COLLATE pg_catalog."C" OPERATOR(pg_catalog.!~~*) '%trigger%' THEN RETURN; END IF;
  PERFORM multimaster.show_own_triggers(pg_catalog.to_regclass(m[1]))
  FROM pg_catalog.regexp_matches(stack, $pattern${{all_triggers_pattern}}$pattern$, 'gi') m;
END
$function$;

-- Clears tgisinternal on the proxy's triggers of a table, so that PostgreSQL treats them as ordinary triggers.
-- hide_own_triggers() sets the flag again.
CREATE OR REPLACE FUNCTION multimaster.show_own_triggers(relation regclass) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF {{is_superuser_session}}
    -- A session that bypasses the proxy must not be able to disable the guard.
    OR multimaster.is_origin() AND current_setting('multimaster.proxy', true) IS DISTINCT FROM 'on'
    OR NOT EXISTS (SELECT FROM pg_class c JOIN pg_trigger t ON t.tgrelid = c.oid
      WHERE c.oid = relation AND {{is_own_trigger}} AND t.tgisinternal
        AND pg_has_role(session_user, c.relowner, 'MEMBER'))
  THEN RETURN; END IF;
  -- The user's statement will take the same lock. Taking it now prevents concurrent changes of these pg_trigger rows.
  EXECUTE format('LOCK TABLE ONLY %s IN SHARE ROW EXCLUSIVE MODE', relation);
  UPDATE pg_trigger t SET tgisinternal = false WHERE t.tgrelid = relation AND {{is_own_trigger}};
  PERFORM multimaster.explain_locks('{pg_trigger}'),
    set_config('multimaster.shown_triggers',
      concat_ws(',', nullif(current_setting('multimaster.shown_triggers', true), ''), relation::oid), true);
END
$function$;

-- Undoes show_own_triggers(): marks the proxy's triggers as internal again, and enables them. Enabling those that
-- also fire in a replay is left to fix_generated() and fix_corrections().
CREATE OR REPLACE FUNCTION multimaster.hide_own_triggers() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  UPDATE pg_trigger t SET tgisinternal = true,
    tgenabled = CASE WHEN {{adds_checksums}} OR {{writes_corrections}} THEN t.tgenabled ELSE 'O' END
  WHERE t.tgrelid = ANY (string_to_array(current_setting('multimaster.shown_triggers'), ',')::oid[])
    AND {{is_own_trigger}} AND NOT t.tgisinternal;
  PERFORM multimaster.explain_locks('{pg_trigger}'), set_config('multimaster.shown_triggers', '', true);
END
$function$;

-- @grants

-- The event trigger calls these as the statement's role.
GRANT EXECUTE ON FUNCTION multimaster.show_own_triggers(regclass) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.hide_own_triggers() TO PUBLIC;

-- @export drop_own_triggers
-- A query for the statements that drop the proxy's triggers from users' tables. DROP SCHEMA ... CASCADE would drop them
-- too, but would lock all those tables at once.
SELECT format('DROP TRIGGER %I ON %s', t.tgname, t.tgrelid::regclass)
FROM pg_trigger t WHERE {{is_own_trigger}} AND t.tgparentid = 0

-- @define is_own_trigger
({{adds_checksums}} OR {{checks_exactness}} OR {{writes_corrections}} OR {{is_guard}})

-- @define identifier_pattern
(?:"(?:[^"]|"")+"|[[:alpha:]_][\w$]*)

-- @define qualified_name_pattern
{{identifier_pattern}}(?:\s*\.\s*{{identifier_pattern}})?

-- @define all_triggers_pattern
-- A regular expression that matches ALTER TABLE ... ENABLE or DISABLE TRIGGER ALL, and captures the table's name.
\malter\s+table\s+(?:if\s+exists\s+)?(?:only\s+)?({{qualified_name_pattern}})[^;]*able\s+trigger\s+all\M
