-- Keeps other sessions from the rows of an emulated temporary table (tables.sql). PostgreSQL does that only for true
-- temporary tables. Superusers, and members of pg_read_all_data and pg_write_all_data, can use every temporary schema.
--
-- - The table has a statistics object on a call of an immutable function. PostgreSQL evaluates that call whenever it
--   plans a scan of the table, for every role, and the function fails in other sessions.
-- - A trigger does the same for INSERT, COPY FROM and TRUNCATE, which plan no scan.
-- - The event triggers refuse another session's schema statements.
-- - The wrapper of setval() refuses another session's sequence.
-- - COPY TO and the other uses of a sequence run no code that SQL could supply, so the proxy checks the names in the
--   statement (sql/temporary/other-sessions.ts).
-- - Another session's ANALYZE cannot be made to skip the table, so pg_stats and its relatives omit it. Autovacuum is
--   off, as for a true temporary table.
--
-- Row security would not stop superusers or roles with BYPASSRLS, and would take COPY FROM from the table's session.

-- @install

CREATE OR REPLACE FUNCTION multimaster.on_private_write() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  {{refuse_other_session}}
END
$function$;

-- Fails if another session plans a query of the table. ANALYZE, CLUSTER and REINDEX of a whole database also make the
-- call, and must succeed. They hold none of the locks that a query takes.
--
-- The function has no SET clause, which would slow down the queries of the table's own session.
CREATE OR REPLACE FUNCTION multimaster.keep_private(temporary_schema oid, private_table oid) RETURNS boolean
LANGUAGE plpgsql IMMUTABLE AS $function$
BEGIN
  IF temporary_schema OPERATOR(pg_catalog.=) pg_catalog.pg_my_temp_schema() THEN RETURN true; END IF;
  IF EXISTS (
    SELECT FROM pg_catalog.pg_locks l
    WHERE l.pid OPERATOR(pg_catalog.=) pg_catalog.pg_backend_pid() AND l.relation OPERATOR(pg_catalog.=) private_table
      AND l.mode OPERATOR(pg_catalog.=) ANY ('{AccessShareLock,RowShareLock,RowExclusiveLock}'::pg_catalog.text[])
  ) THEN
    {{refuse_other_session}}
  END IF;
  RETURN true;
END
$function$;

-- How many triggers make_private() has created in this transaction. They are not deferred, so the probe ignores them.
CREATE OR REPLACE FUNCTION multimaster.private_tables() RETURNS bigint
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN ('0' || multimaster.get_sealed('private_tables', transaction_timestamp()))::bigint;
END
$function$;

-- Protects a new table. The session's temporary schema must be renamed; see enter_temporary_schema().
CREATE OR REPLACE FUNCTION multimaster.make_private(relation regclass) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF (pg_identify_object('pg_class'::regclass, relation, 0)).schema
    IS DISTINCT FROM pg_my_temp_schema()::regnamespace::text
  THEN
    RAISE insufficient_privilege USING MESSAGE = format('%s is not a temporary table of this session', relation);
  END IF;
  PERFORM multimaster.execute_keeping_plans(format(
    'CREATE STATISTICS %1$s.multimaster_private_%4$s ON (multimaster.keep_private(%3$L, %4$L)) FROM %2$s; '
    'ALTER STATISTICS %1$s.multimaster_private_%4$s SET STATISTICS 0; '
    'CREATE TRIGGER multimaster_private BEFORE INSERT OR TRUNCATE ON %2$s '
    'WHEN (pg_my_temp_schema() <> %3$L) EXECUTE FUNCTION multimaster.on_private_write(); '
    'ALTER TABLE %2$s SET (autovacuum_enabled = off)',
    pg_my_temp_schema()::regnamespace, relation, pg_my_temp_schema(), relation::oid));
  PERFORM multimaster.set_sealed('private_tables', transaction_timestamp(), (multimaster.private_tables() + 1)::text);
END
$function$;

-- Drops the copy of that statistics object which the current CREATE TABLE has made by LIKE ... INCLUDING STATISTICS.
CREATE OR REPLACE FUNCTION multimaster.drop_copied_privacy() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_once}} AS $function$
DECLARE
  made record;
BEGIN
  FOR made IN SELECT * FROM pg_event_trigger_ddl_commands() c WHERE c.classid = 'pg_statistic_ext'::regclass LOOP
    CONTINUE WHEN NOT EXISTS (
      SELECT FROM (SELECT x.* FROM pg_depend x WHERE x.classid = made.classid AND x.objid = made.objid OFFSET 0) d
      WHERE d.refclassid = 'pg_proc'::regclass AND d.refobjid = 'multimaster.keep_private'::regproc);
    -- No event trigger may fire, because on_ddl_caller() would record this function's role as that of CREATE TABLE.
    PERFORM multimaster.execute_quietly('DROP STATISTICS ' || made.object_identity);
  END LOOP;
END
$function$;

-- Fails if a schema's name or a search path names the temporary schema of another session. The check is of the text,
-- because a table could appear there between the check and the client's statement.
CREATE OR REPLACE FUNCTION multimaster.refuse_other_temporary(schemas text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF EXISTS (
    SELECT FROM regexp_matches(lower(schemas COLLATE "C"), '\mpg_temp_\d+\M', 'g') m
    -- enter_temporary_schema() may have given the session's own schema a prefix.
    WHERE pg_my_temp_schema()::regnamespace::text NOT IN (m[1], 'pgmm_' || m[1])
  ) THEN
    {{refuse_other_session}}
  END IF;
END
$function$;

-- Fails if the running schema statement may name an object in the temporary schema of another session. At its start,
-- PostgreSQL reveals only the text.
CREATE OR REPLACE FUNCTION multimaster.refuse_naming_other_temporary(search_path text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  called text;
BEGIN
  GET DIAGNOSTICS called = PG_CONTEXT;
  IF concat(search_path, current_query_here(), called) !~* 'pg_temp_' THEN RETURN; END IF;
  PERFORM multimaster.refuse_other_temporary(search_path);
  PERFORM multimaster.refuse_other_temporary(m[1])
  FROM regexp_matches(concat(current_query_here(), ' ', called), '\m(pg_temp_\d+)"?\s*\.', 'gi') m;
END
$function$;

-- Fails if the finished schema statement has changed a temporary object of another session, or has attached an object,
-- such as a child table, to a temporary relation of another session.
CREATE OR REPLACE FUNCTION multimaster.refuse_changing_other_temporary() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_once}} AS $function$
BEGIN
  PERFORM multimaster.refuse_other_temporary(m[1])
  FROM pg_event_trigger_ddl_commands() c, LATERAL (
    SELECT c.object_identity
    UNION ALL SELECT (pg_identify_object(d.refclassid, d.refobjid, 0)).identity
    FROM (SELECT x.* FROM pg_depend x WHERE x.classid = c.classid AND x.objid = c.objid OFFSET 0) d
    WHERE d.refclassid = 'pg_class'::regclass
  ) o (identity), regexp_matches(o.identity, '^pg_temp_\d+(?=\.)') m;
END
$function$;

-- A prepared transaction that has read one of the views cannot end during the installation, so it must not be awaited.
DO $do$
DECLARE
  one record;
BEGIN
  FOR one IN {{statistics_views}} WHERE strpos(definition, '{{is_not_of_other_session}}') = 0 LOOP
    IF EXISTS (
      SELECT FROM pg_locks l JOIN pg_database d ON d.oid = l.database
      WHERE l.relation = one.name AND l.pid IS NULL AND d.datname = current_database()
    ) THEN
      RAISE WARNING '% still shows the temporary tables of other sessions, because a prepared transaction uses it',
        one.name;
    ELSE
      EXECUTE format('CREATE OR REPLACE VIEW %s WITH (security_barrier) AS %s %s {{is_not_of_other_session}}',
        one.name, one.definition, CASE WHEN one.definition ~ '\n  WHERE ' THEN 'AND' ELSE 'WHERE' END);
    END IF;
  END LOOP;
END
$do$;

-- @grants

GRANT EXECUTE ON FUNCTION multimaster.keep_private(oid, oid) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.make_private(regclass) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.refuse_other_temporary(text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.refuse_naming_other_temporary(text) TO PUBLIC;

-- @uninstall

DO $do$
DECLARE
  one record;
BEGIN
  FOR one IN {{statistics_views}} WHERE strpos(definition, '{{is_not_of_other_session}}') > 0 LOOP
    EXECUTE format('CREATE OR REPLACE VIEW %s WITH (security_barrier) AS %s', one.name,
      regexp_replace(replace(one.definition, '{{is_not_of_other_session}}', ''), '(AND|WHERE) $', ''));
  END LOOP;
END
$do$;

-- @define statistics_views
-- A query for the views that show the values which ANALYZE has sampled. Each calls the table's pg_class row `c`.
SELECT name, definition FROM unnest('{pg_stats,pg_stats_ext,pg_stats_ext_exprs}'::regclass[]) name,
  rtrim(pg_get_viewdef(name, true), ';') definition

-- @define is_not_of_other_session
NOT pg_is_other_temp_schema(c.relnamespace)

-- @define refuse_other_temporary_at_start
-- PL/pgSQL for an event trigger that runs with the client's search path. It covers the statements for which
-- refuse_changing_other_temporary() does not suffice:
--
-- - ALTER TABLE and CREATE INDEX can show rows, as in an error message, before they finish.
-- - PostgreSQL does not report the objects of DROP, GRANT and REVOKE. These must not remove the table's protection, nor
--   be sent to the other nodes, where the schema's name belongs to an unrelated session.
IF tg_event OPERATOR(pg_catalog.=) 'ddl_command_start' AND (
    tg_tag OPERATOR(pg_catalog.~) '^(ALTER TABLE|CREATE INDEX|DROP TRIGGER|DROP STATISTICS|GRANT|REVOKE)$'
    OR tg_tag OPERATOR(pg_catalog.^@) 'DROP '
      AND pg_catalog.current_setting('multimaster.ddl', true) OPERATOR(pg_catalog.<>) '')
  THEN
    PERFORM multimaster.refuse_naming_other_temporary(pg_catalog.current_setting('search_path'));
  END IF;

-- @define keep_sequence_private(sequence)
IF pg_catalog.pg_is_other_temp_schema(pg_catalog.to_regnamespace(
    (pg_catalog.pg_identify_object('pg_catalog.pg_class'::pg_catalog.regclass, {{sequence}}, 0)).schema))
  THEN
    {{refuse_other_session}}
  END IF;

-- @define refuse_other_session
RAISE feature_not_supported USING MESSAGE = 'cannot access temporary tables of other sessions';
