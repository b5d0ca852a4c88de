-- The event triggers that capture schema statements for the other nodes.
--
-- The proxy sends a client's top-level schema statement to the other nodes itself. It _announces_ this to the triggers
-- by setting `multimaster.ddl` just before the statement, and the start of the statement clears the setting.
--
-- An unannounced statement runs inside a function, a DO block, a trigger or a query, and its text is taken from the
-- call stack. When the statement has succeeded, the text is inserted into `multimaster.statement` and deleted at once.
-- The decoder finds that row in the WAL, in order with the transaction's other changes (catalog/nested-statement.ts),
-- unless a rollback to a savepoint has discarded it. Only a superuser can write to the table, so other roles cannot
-- forge statements. Statements that affect only temporary objects are not sent.
--
-- `multimaster.ddl_stack` has one letter for each statement in progress:
--
-- - a: announced, or for another reason not to be sent
-- - u: unannounced
-- - e: CREATE EXTENSION or ALTER EXTENSION, or a statement of the extension's script
-- - d: unannounced, and has dropped permanent objects
-- - m: unannounced, and has dropped a mix of permanent and temporary objects; only the permanent part is sent
--
-- The proxy sets `multimaster.of_temporary` if the next statement names only temporary tables.
--
-- A client can also set `multimaster.ddl` and `multimaster.of_temporary`. They are therefore trusted only for a
-- top-level statement, before which the proxy overwrites them. The stack is sealed against tampering
-- (security/seal.sql), and a statement whose stack entry is missing at its end is refused.
--
-- Replay uses session_replication_role = replica, so it captures nothing. Only the ENABLE ALWAYS triggers fire during
-- replay (ddl/replication-setup.sql).

-- @install

CREATE TABLE IF NOT EXISTS multimaster.statement (id uuid PRIMARY KEY, body text NOT NULL);
SELECT multimaster.set_comment('multimaster.statement', NULL,
  'Schema statements inside functions and the like, for a moment, on their way to the other nodes.');

CREATE OR REPLACE FUNCTION multimaster.refuse_nested(tag text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  PERFORM multimaster.refuse_bypass(tag);
  RAISE EXCEPTION '% is not supported here', tag
    USING ERRCODE = '0A000', DETAIL = 'It cannot be replicated, because it bypassed the proxy or its text is unknown.',
      HINT = 'Send it through the proxy as a separate statement.';
END
$function$;

-- Stores the roles and settings of a schema statement in `multimaster.ddl_caller`, if the event triggers have to send
-- that statement to the other nodes. To see the caller's values, this function must have neither SECURITY DEFINER nor a
-- SET clause. It fires immediately before the trigger that reads the setting, and so overwrites any forged value.
CREATE OR REPLACE FUNCTION multimaster.on_ddl_caller() RETURNS event_trigger
LANGUAGE plpgsql AS $function$
BEGIN
  {{refuse_other_temporary_at_start}}
  IF tg_event OPERATOR(pg_catalog.=) 'ddl_command_start' AND {{runs_extension_script}}
    OR tg_event OPERATOR(pg_catalog.<>) 'ddl_command_start' AND {{is_unannounced}}
  THEN
    PERFORM pg_catalog.set_config('multimaster.ddl_caller', pg_catalog.jsonb_build_object(
      'role', current_user, 'sessionRole', session_user, 'settings', (
        SELECT pg_catalog.jsonb_object_agg(name, setting)
        FROM pg_catalog.unnest('{{STATEMENT_SETTINGS}}'::pg_catalog.text[]) name,
          pg_catalog.current_setting(name, true) setting
        WHERE setting IS NOT NULL
      ) OPERATOR(pg_catalog.||) '{{IN_BLOCKS}}'::pg_catalog.jsonb)::pg_catalog.text, true);
  END IF;
END
$function$;

-- Sends a statement to the other nodes. The row is deleted at once, but the decoder finds the insert in the WAL.
CREATE OR REPLACE FUNCTION multimaster.write_statement(body jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  told uuid := gen_random_uuid();
BEGIN
  -- The proxies check the other limits (sql/schema/size-limit.ts) at COMMIT.
  IF coalesce(octet_length(body ->> 'source'), octet_length(body ->> 'stack') - length('SQL statement ""'))
    > {{MAX_SCHEMA_BYTES}}
  THEN
    RAISE EXCEPTION 'schema statement exceeds the limit of % MB', {{MAX_SCHEMA_BYTES}} >> 20 USING ERRCODE = '54000',
      HINT = 'Divide it into several statements, and load rows with INSERT or COPY.';
  END IF;
  PERFORM multimaster.note_roles((body - 'settings')::text);
  INSERT INTO multimaster.statement VALUES (told, body);
  DELETE FROM multimaster.statement WHERE id = told;
END
$function$;

-- Sends a schema statement to the other nodes. This is for statements that the proxy has not sent itself, typically
-- those inside a function. The message contains the first frame of the call stack (call-stack.sql). If its SQL has
-- several statements, each gets its own message, with a number that says which statement to replay.
-- `callers` is the part of the stack after that frame.
CREATE OR REPLACE FUNCTION multimaster.tell_statement(tag text, stack text, callers text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  called text := substr(stack, strpos(stack, E'\n') + 1);
  body jsonb := current_setting('multimaster.ddl_caller')::jsonb || jsonb_build_object('tag', tag, 'stack', called);
  sources text[];
  texts jsonb := coalesce(nullif(multimaster.get_sealed('ddl_texts', transaction_timestamp()), ''), '{}')::jsonb;
  -- Used instead of `body` when the SQL to send is generated from the catalogs. Such SQL must be replayed with
  -- standard_conforming_strings on, whatever the session's setting.
  described jsonb := jsonb_set(body, '{settings,standard_conforming_strings}', '"on"');
BEGIN
  IF current_setting('multimaster.proxy', true) IS DISTINCT FROM 'on' THEN
    PERFORM multimaster.refuse_nested(tag);
  END IF;
  -- Send changed roles first, because the statement may name a role that the same function has created.
  IF multimaster.changed_shared_objects(NULL) THEN PERFORM multimaster.tell_shared_objects(); END IF;
  IF tag = 'IMPORT FOREIGN SCHEMA' THEN
    PERFORM multimaster.write_statement(described || jsonb_build_object('number', 0,
      'stack', format('SQL statement "%s"', multimaster.describe_foreign_table(c.objid))))
    FROM pg_event_trigger_ddl_commands() c WHERE c.command_tag = 'CREATE FOREIGN TABLE';
    RETURN;
  END IF;
  IF called ~ '^SQL function "[^\n]*" statement \d+(\n|$)' THEN
    SELECT array_agg(DISTINCT p.prosrc) INTO sources FROM pg_proc p JOIN pg_language l ON l.oid = p.prolang
    WHERE l.lanname = 'sql' AND p.proname = substring(called FROM '^SQL function "([^\n]*)" statement');
  END IF;
  -- The other nodes cannot run CREATE TABLE ... (LIKE a temporary table), so send the definition of the new table. A
  -- call stack of one line means a top-level statement. That must be such a LIKE too, because the proxy itself sends
  -- every other top-level CREATE TABLE.
  IF tag = 'CREATE TABLE' AND (strpos(stack, E'\n') = 0 OR multimaster.copies_temporary(concat(called, sources[1])))
  THEN
    PERFORM multimaster.write_statement(
      described || jsonb_build_object('number', 0, 'stack', format('SQL statement "%s"', p.statement)))
    FROM multimaster.describe_with_parts(
      (SELECT c.objid FROM pg_event_trigger_ddl_commands() c WHERE c.command_tag = 'CREATE TABLE')) p ORDER BY p.step;
    RETURN;
  END IF;
  IF tag IN ('CREATE TABLE AS', 'SELECT INTO') THEN
    SELECT described || jsonb_build_object('stack', format('SQL statement "%s"', multimaster.describe_table(c.objid)))
    INTO body
    FROM pg_event_trigger_ddl_commands() c WHERE c.classid = 'pg_class'::regclass AND c.object_type = 'table';
  ELSIF strpos(stack, E'\n') = 0 THEN
    PERFORM multimaster.refuse_nested(tag);
  ELSIF cardinality(sources) = 1 THEN
    body := body || jsonb_build_object('source', sources[1], 'stack', split_part(called, E'\n', 1));
  ELSIF called ~ '^SQL statement "' THEN
    body := body || jsonb_build_object('stack',
      multimaster.statement_frame(tag, called, callers, body #>> '{settings,standard_conforming_strings}' = 'on'));
  ELSE
    PERFORM multimaster.refuse_nested(tag);
  END IF;
  -- Event triggers do not report the objects of GRANT and REVOKE. Send the names of temporary relations along, so that
  -- replay can skip a statement about them.
  IF tag IN ('GRANT', 'REVOKE') THEN
    body := body || jsonb_build_object('temporary', multimaster.temporary_names(concat(called, sources[1])));
  END IF;
  IF tag IN ('ALTER TABLE', 'ALTER DOMAIN') THEN
    body := body || jsonb_build_object('custom',
      multimaster.custom_settings(coalesce(body ->> 'source', body ->> 'stack'), '{}'));
  END IF;
  IF tag ~ '^(CREATE|ALTER) .*TABLE$' AND concat(called, sources[1]) ~* 'partition' THEN
    -- Replay substitutes this partition bound into the client's SQL, so backslashes must be doubled if the client has
    -- standard_conforming_strings off.
    body := body || jsonb_build_object('bound', replace(multimaster.new_bound(tag), chr(92),
      repeat(chr(92), CASE body #>> '{settings,standard_conforming_strings}' WHEN 'off' THEN 2 ELSE 1 END)));
  END IF;
  PERFORM multimaster.write_statement(body || jsonb_build_object('number', coalesce((texts -> md5(called))::int, 0)));
  -- A statement about an extension is sent at its start, and so has no effects yet.
  IF tag !~ '^(CREATE|ALTER) EXTENSION$' THEN PERFORM multimaster.send_effects({{last_effects}}); END IF;
END
$function$;

-- At the start of a schema statement, decides whether the event triggers must send it to the other nodes. The decision
-- is pushed onto `multimaster.ddl_stack` as a letter: u (send), a (do not send) or e (extension script).
CREATE OR REPLACE FUNCTION multimaster.on_ddl_start() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lc_messages = 'C' AS $function$
DECLARE
  stack text := multimaster.get_sealed('ddl_stack', statement_timestamp_here());
  state text := 'u';
  called text;
  context text := '';
  is_nested boolean;
  of_temporary text;
BEGIN
  {{return_if_unobserved}}
  GET DIAGNOSTICS called = PG_CONTEXT;
  is_nested := {{is_nested}};
  IF NOT is_nested THEN of_temporary := current_setting('multimaster.of_temporary', true); END IF;
  IF tg_tag = 'CREATE VIEW' THEN PERFORM multimaster.allow_in_view_workshop(true); END IF;
  IF is_nested AND called ~* '{{creates_temporary}}' THEN PERFORM multimaster.mark_own_kind(); END IF;
  IF tg_tag = 'IMPORT FOREIGN SCHEMA' THEN PERFORM set_config('multimaster.touches_own', 'on', true); END IF;
  IF NOT is_nested AND current_setting('multimaster.ddl', true) <> '' THEN
    PERFORM set_config('multimaster.ddl', '', true);
    state := CASE WHEN {{runs_extension_script}} THEN 'e' ELSE 'a' END;
  ELSIF right(stack, 1) = 'e' THEN
    state := 'e';
  ELSIF NOT multimaster.is_active() OR tg_tag IN ('REINDEX', 'CLUSTER', 'VACUUM', 'ANALYZE') THEN
    state := 'a';
  -- Do not send a statement that names only temporary tables. Event triggers do not report the tables of these
  -- commands, so the proxy passes that fact in multimaster.of_temporary.
  ELSIF tg_tag IN ('GRANT', 'REVOKE', 'DROP STATISTICS', 'DROP RULE') AND of_temporary = 'on' THEN
    state := 'a';
  ELSIF tg_tag IN ('GRANT', 'REVOKE', 'DROP STATISTICS') AND of_temporary = 'some' THEN
    RAISE EXCEPTION 'temporary and permanent tables cannot be named by one % here', tg_tag
      USING ERRCODE = '0A000', DETAIL = 'The other nodes have no such temporary objects.', HINT = 'Use two statements.';
  ELSE
    PERFORM multimaster.tell_owners();
    -- Record which functions depend on temporary tables. After the statement, the catalogs no longer show that.
    IF tg_tag ~ '^(CREATE|DROP) (FUNCTION|PROCEDURE|ROUTINE)$' AND pg_my_temp_schema() <> 0 THEN
      PERFORM multimaster.set_sealed('created_functions', statement_timestamp_here(), {{created_functions}});
      PERFORM multimaster.set_sealed('passing_functions', statement_timestamp_here(),
        ARRAY(SELECT p.function FROM multimaster.passing_functions() p)::text);
    END IF;
    -- Save the call stack, because later checks search it for the statement's text (running_text in second-run.sql).
    -- The first line is omitted, as it describes this function.
    context := coalesce(substring(called FROM '\n.*'), '');
    IF {{runs_extension_script}} THEN
      state := 'e';
      {{send_current_statement}}
    END IF;
  END IF;
  PERFORM set_config('multimaster.of_temporary', '', true);
  PERFORM set_config('multimaster.ddl_context', context, true);
  PERFORM multimaster.set_sealed('ddl_stack', statement_timestamp_here(), stack || state);
END
$function$;

-- Sends a finished schema statement to the other nodes, unless the proxy has sent it already. This trigger must fire
-- before users' event triggers: those may run statements that depend on this one, and must be replayed after it.
CREATE OR REPLACE FUNCTION multimaster.on_ddl_statement() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lc_messages = 'C'
{{plan_once}} AS $function$
DECLARE
  state text;
  called text;
BEGIN
  {{return_if_unobserved}}
  -- The statement has renamed schema multimaster. Leave it to on_own_check() to raise the error.
  IF to_regnamespace('multimaster') IS NULL THEN RETURN; END IF;
  state := right(multimaster.get_sealed('ddl_stack', statement_timestamp_here()), 1);
  IF state = 'e' THEN RETURN; END IF;
  PERFORM multimaster.refuse_changing_other_temporary();
  {{refuse_outdated_snapshot(ARRAY(
    SELECT c.objid FROM pg_event_trigger_ddl_commands() c
    WHERE (c.classid = 'pg_class'::regclass OR tg_tag = 'ALTER DOMAIN') AND c.schema_name <> 'pg_temp'))}}
  GET DIAGNOSTICS called = PG_CONTEXT;
  IF tg_tag = 'CREATE VIEW' THEN PERFORM multimaster.allow_in_view_workshop(false); END IF;
  IF tg_tag = 'CREATE TABLE'
    AND (pg_stat_get_xact_tuples_inserted('pg_statistic_ext'::regclass) > 0 OR current_setting('track_counts') <> 'on')
  THEN
    PERFORM multimaster.drop_copied_privacy();
  END IF;
  IF state IN ('a', '') THEN
    -- A function that the statement called may have tampered with `multimaster.ddl_stack` to keep the statement from
    -- being replicated. Refuse the statement if its entry is missing, or if it is nested but marked 'a' (already sent).
    -- The listed commands can lose their entry legitimately: by committing internally, or by a RESET ALL in an
    -- extension's script.
    IF (CASE WHEN {{is_nested}} THEN tg_tag <> 'REINDEX'
      ELSE state = '' AND NOT tg_tag ~ '^((CREATE|DROP) INDEX|ALTER TABLE|REINDEX|(CREATE|ALTER) EXTENSION)$' END)
    THEN
      IF multimaster.is_active() THEN PERFORM multimaster.refuse_nested(tg_tag); END IF;
    END IF;
    IF tg_tag IN ('CREATE VIEW', 'CREATE FUNCTION', 'CREATE PROCEDURE') AND pg_my_temp_schema() <> 0 THEN
      IF multimaster.is_active() THEN PERFORM multimaster.refuse_turning_temporary('{}'); END IF;
    END IF;
    RETURN;
  END IF;
  IF tg_tag IN ('CREATE FUNCTION', 'CREATE PROCEDURE', 'CREATE RULE') AND {{is_client}} THEN
    PERFORM multimaster.refuse_stored_notify();
  END IF;
  -- A concurrent refresh uses true temporary tables internally, which prevents PREPARE TRANSACTION. No event trigger
  -- fires for those tables, so record their use here.
  IF tg_tag = 'REFRESH MATERIALIZED VIEW' AND called ~* '\mconcurrently\M|\nSQL function' THEN
    PERFORM multimaster.mark_own_kind();
  END IF;
  IF tg_tag IN ('CREATE VIEW', 'CREATE MATERIALIZED VIEW') THEN
    PERFORM multimaster.place_view(c.objid) FROM pg_event_trigger_ddl_commands() c
    WHERE c.object_type IN ('view', 'materialized view');
  END IF;
  IF state = 'm' THEN
    PERFORM multimaster.tell_statement(tg_tag,
      format(E'\nSQL statement "%s"', current_setting('multimaster.dropped')), '');
  -- DROP OWNED is always sent, because it also revokes privileges, which event triggers do not report.
  ELSIF state = 'd' OR tg_tag = 'DROP OWNED' OR EXISTS (
    SELECT FROM pg_event_trigger_ddl_commands() c
    WHERE lower(c.object_type) <> 'large object' AND NOT multimaster.is_temporary(c.classid, c.objid, c.schema_name)
  ) THEN
    {{send_current_statement}}
  ELSIF EXISTS (SELECT FROM pg_event_trigger_ddl_commands() c WHERE lower(c.object_type) = 'large object') THEN
    PERFORM multimaster.note_large_object(tg_tag, c.objid) FROM pg_event_trigger_ddl_commands() c;
  ELSE
    -- A routine that was replaced instead of created exists on the other nodes, unless it was local before.
    IF tg_tag IN ('CREATE FUNCTION', 'CREATE PROCEDURE')
      AND multimaster.get_sealed('created_functions', statement_timestamp_here()) IN ('', {{created_functions}})
    THEN
      PERFORM multimaster.refuse_turning_temporary({{former_passing_functions}})
      FROM pg_event_trigger_ddl_commands() c WHERE c.schema_name <> 'pg_temp';
    END IF;
    PERFORM set_config('multimaster.has_temporary', 'on', false), multimaster.report_temporary_locking(tg_tag);
    IF tg_tag IN ('CREATE TABLE AS', 'SELECT INTO', 'ALTER TABLE', 'CREATE INDEX') THEN
      {{mark_unattributed_changes}}
    END IF;
    {{mark_calling_object}}
    IF EXISTS (
      SELECT FROM pg_event_trigger_ddl_commands() c
        LEFT JOIN pg_class r ON c.classid = 'pg_class'::regclass AND r.oid = c.objid
      WHERE c.schema_name = 'pg_temp' AND coalesce(r.relpersistence, 't') = 't'
        -- Ignore the temporary functions that the proxy emulates, because they do not prevent PREPARE TRANSACTION.
        AND called !~ 'multimaster\.create_temporary_function'
    ) THEN
      -- The object is a true temporary object, so the transaction cannot be prepared (transactions/unprepared.sql).
      PERFORM multimaster.mark_own_kind(), set_config('multimaster.touches_own', 'on', true);
    END IF;
    PERFORM multimaster.refuse_mixed(c.objid) FROM pg_event_trigger_ddl_commands() c
    WHERE c.classid = 'pg_class'::regclass;
  END IF;
  PERFORM multimaster.count_statement(called);
END
$function$;

-- Counts how many schema statements the transaction has run from one multi-statement string, such as the argument of
-- EXECUTE. Replay receives the whole string, and uses the count to pick the right statement. A rollback to a savepoint
-- restores the earlier count.
CREATE OR REPLACE FUNCTION multimaster.count_statement(stack text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  called text := substr(stack, strpos(stack, E'\n') + 1);
  texts jsonb;
BEGIN
  IF called !~ '^SQL statement "[^;]*;\s*[^\s"]' THEN RETURN; END IF;
  texts := coalesce(nullif(multimaster.get_sealed('ddl_texts', transaction_timestamp()), ''), '{}')::jsonb;
  texts := texts || jsonb_build_object(md5(called), coalesce((texts -> md5(called))::int, 0) + 1);
  PERFORM multimaster.set_sealed('ddl_texts', transaction_timestamp(), texts::text);
END
$function$;

-- Pops the finished statement from `multimaster.ddl_stack`. Also sends the origin's value of each column or domain
-- default that the other nodes could evaluate differently.
CREATE OR REPLACE FUNCTION multimaster.on_ddl_check() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp {{plan_once}} AS $function$
DECLARE
  stack text := multimaster.get_sealed('ddl_stack', statement_timestamp_here());
  relation oid;
  called text;
BEGIN
  {{return_if_unobserved}}
  PERFORM multimaster.note_owners();
  -- A statement that commits internally, such as CREATE INDEX CONCURRENTLY, loses the stack at that commit. It always
  -- runs at top level, so no outer statement's entry is lost.
  IF stack = '' THEN RETURN; END IF;
  PERFORM multimaster.set_sealed('ddl_stack', statement_timestamp_here(), left(stack, -1));
  IF tg_tag = 'ALTER TABLE' THEN
    GET DIAGNOSTICS called = PG_CONTEXT;
    FOR relation IN
      SELECT DISTINCT c.objid FROM pg_event_trigger_ddl_commands() c
      WHERE c.classid = 'pg_class'::regclass AND c.object_type = 'table' AND c.schema_name <> 'pg_temp'
    LOOP
      PERFORM multimaster.check_stored_defaults(coalesce(multimaster.only_changed_partition(called), relation));
    END LOOP;
  ELSIF tg_tag = 'ALTER TYPE' THEN
    PERFORM multimaster.check_stored_defaults(typed.objid) FROM pg_event_trigger_ddl_commands() c, LATERAL (
      SELECT d.objid FROM pg_depend d
      WHERE d.refclassid = 'pg_type'::regclass
        AND d.refobjid = (SELECT t.reltype FROM pg_class t WHERE t.oid = c.objid LIMIT 1)
        AND d.classid = 'pg_class'::regclass AND d.objsubid = 0
        AND d.refobjid = (SELECT r.reloftype FROM pg_class r WHERE r.oid = d.objid {{newest_version(r)}}) OFFSET 0
    ) typed
    WHERE c.object_type = 'composite type';
  ELSIF tg_tag IN ('CREATE DOMAIN', 'ALTER DOMAIN') THEN
    PERFORM multimaster.check_domain_default(c.objid::regtype) FROM pg_event_trigger_ddl_commands() c
    WHERE c.classid = 'pg_type'::regclass;
  ELSIF tg_tag IN ('CREATE EXTENSION', 'ALTER EXTENSION') THEN
    PERFORM multimaster.refuse_firing_on_replay(tg_tag);
    -- Mark the end of the extension's script in the WAL. The proxy emits the same message after a top-level statement,
    -- but cannot do so for a statement inside a function. A script can itself contain ALTER EXTENSION.
    IF right(stack, 2) <> 'ee' THEN
      PERFORM pg_logical_emit_message(true, 'pgmm:end', '');
      PERFORM multimaster.send_script_rows();
    END IF;
  END IF;
END
$function$;

-- Records in `multimaster.ddl_stack` what a statement has dropped: d for permanent objects, or m for a mix of permanent
-- and temporary objects. Applies only to statements that the proxy has not already sent to the other nodes.
CREATE OR REPLACE FUNCTION multimaster.on_drop_check() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  stack text := multimaster.get_sealed('ddl_stack', statement_timestamp_here());
  permanent text;
  has_temporary boolean;
  passing oid[] := {{former_passing_functions}};
BEGIN
  IF pg_my_temp_schema() <> 0 THEN
    -- If a temporary object was dropped, lock the temporary schema as a marker. parking_obstacle() finds that lock, and
    -- a client's PREPARE TRANSACTION is then refused, as on a single server.
    PERFORM pg_get_object_address('schema', ARRAY[pg_my_temp_schema()::regnamespace::text], '{}')
    FROM pg_event_trigger_dropped_objects() d WHERE d.is_temporary LIMIT 1;
  END IF;
  IF right(stack, 1) <> 'u' THEN RETURN; END IF;
  SELECT string_agg(d.object_identity, ', ') FILTER (WHERE NOT t.passes), bool_or(t.passes)
  INTO permanent, has_temporary
  FROM pg_event_trigger_dropped_objects() d, LATERAL (SELECT d.is_temporary OR d.classid = 'pg_proc'::regclass
    AND d.objid = ANY (passing)) t (passes)
  WHERE d.original;
  IF has_temporary AND tg_tag !~ '^DROP (TABLE|VIEW|SEQUENCE|INDEX|TRIGGER|POLICY)$' THEN
    PERFORM set_config('multimaster.touches_own', 'on', true);
  END IF;
  IF permanent IS NULL THEN RETURN; END IF;
  -- The other nodes lack the temporary objects, so they get a DROP that lists only the permanent ones. DROP OWNED lists
  -- no objects, so it is sent unchanged.
  IF has_temporary AND tg_tag <> 'DROP OWNED' THEN
    PERFORM set_config('multimaster.dropped',
      concat(tg_tag, ' ', permanent, CASE WHEN current_query_here() ~* '\mcascade\M' THEN ' CASCADE' END), true);
    stack := left(stack, -1) || 'm';
  ELSE
    stack := left(stack, -1) || 'd';
  END IF;
  PERFORM multimaster.set_sealed('ddl_stack', statement_timestamp_here(), stack);
END
$function$;

-- @define former_passing_functions
coalesce(nullif(multimaster.get_sealed('passing_functions', statement_timestamp_here()), ''), '{}')::oid[]

-- @define created_functions
pg_stat_get_xact_tuples_inserted('pg_proc'::regclass)::text

-- @define is_unannounced
-- Whether the event triggers must send the current statement to the other nodes, because the proxy has not done so.
pg_catalog."right"(pg_catalog.current_setting('multimaster.ddl_stack', true), 1) OPERATOR(pg_catalog.~) '[udm]'

-- @define runs_extension_script
-- Whether the command may run an extension's script. The event triggers send such a command to the other nodes when it
-- starts, whereas they send other commands when those have finished.
tg_tag OPERATOR(pg_catalog.~) '^(CREATE|ALTER) EXTENSION$'

-- @define is_nested
-- Whether the statement runs inside a function or a script, according to the event trigger's call stack, `called`.
called ~ '^[^\n]*\n(?!unnamed portal |portal ")'

-- @define creates_temporary
-- A pattern that finds CREATE TEMPORARY in a call stack. It misses SQL functions, whose text is not in the stack.
\mcreate\s+(or\s+replace\s+)?((global|local)\s+)?temp(orary)?\M
