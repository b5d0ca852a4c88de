-- Refuses writes to system catalogs that would not reach the other nodes: writes in a function, in a WITH query or
-- through a view, and pg_import_system_collations(). Such writes are not decoded, and fire no event trigger.
--
-- A direct write is recognized by its lock on the catalog, which lasts until the transaction ends. A few schema
-- statements keep such locks too. The locks held after each schema statement are therefore recorded as _explained_, in
-- `multimaster.locked_catalogs`. Any other lock causes an error before the next schema statement or at COMMIT. To save
-- time, pg_locks is read only if the count of changed catalog rows differs from `multimaster.catalog_rows`.
--
-- If a catalog's lock is already explained, a direct write is recognized in two other ways:
--
-- - UPDATE and DELETE also keep locks on the catalog's indexes, which schema statements do not.
-- - The catalog's count of changed rows has grown. This sign is weaker: a schema statement that was rolled back also
--   raises the count, and TRUNCATE raises the count of pg_class.

-- @install

CREATE TABLE IF NOT EXISTS multimaster.begun ();
SELECT multimaster.set_comment('multimaster.begun', NULL,
  'Always empty. It is read when a schema statement begins, which PostgreSQL counts.');

-- Records the locks on these catalogs as legitimate, so that refuse_catalog_writes() does not mistake them for a
-- client's direct write. The proxy's functions call this when they write to a catalog.
--
-- The locks are recorded in a setting, which RESET ALL clears. If only one catalog is given, it is also locked in ROW
-- SHARE mode, as a mark that survives RESET ALL.
CREATE OR REPLACE FUNCTION multimaster.explain_locks(catalogs regclass[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_by_key}} AS $function$
BEGIN
  PERFORM multimaster.explain_writes(NULL, catalogs);
  IF cardinality(catalogs) = 1 AND has_table_privilege(catalogs[1], 'UPDATE') THEN
    EXECUTE format('LOCK TABLE %s IN ROW SHARE MODE', catalogs[1]);
  END IF;
  PERFORM set_config('multimaster.locked_catalogs',
    ({{explained_locks}} || jsonb_object_agg(l.relation, {{changedRows(c)}}))::text, true)
  FROM unnest(catalogs::oid[]) c,
    LATERAL (SELECT c UNION ALL SELECT i.indexrelid FROM pg_index i WHERE i.indrelid = c) l (relation)
  HAVING count(*) > 0;
END
$function$;

-- Records the transaction's current catalog locks and counts of changed catalog rows as legitimate. From then on,
-- refuse_catalog_writes() objects only to further locks and changes.
CREATE OR REPLACE FUNCTION multimaster.note_catalog_locks() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_by_key}} AS $function$
DECLARE
  changed text := {{all_changed_rows}};
BEGIN
  PERFORM set_config('multimaster.begun', {{statements_begun}}, true),
    set_config('multimaster.dropped_rows', {{dropped_rows}}::text, true);
  IF changed = current_setting('multimaster.catalog_rows', true) AND current_setting('track_counts') = 'on' THEN
    RETURN;
  END IF;
  PERFORM set_config('multimaster.catalog_rows', changed, true);
  -- Record the catalogs that pg_locks shows as locked. After changes to thousands of relations, pg_locks is too large
  -- to read quickly, so the ELSE branch records every catalog that has changed rows.
  IF {{changedRows('pg_class'::regclass)}} < 2000 THEN
    PERFORM set_config('multimaster.locked_catalogs',
      ({{explained_locks}} || jsonb_object_agg(l.relation, {{changedRows(l.catalog)}}))::text, true)
    FROM ({{locked_catalogs}}) l HAVING count(*) > 0;
  ELSE
    PERFORM multimaster.explain_locks(ARRAY(
      SELECT c FROM unnest({{SCHEMA_CATALOGS}}) c WHERE {{changedRows(c)}} > 0)::regclass[]);
  END IF;
END
$function$;

-- Raises an error if the transaction has written directly to a catalog since note_catalog_locks() last ran.
CREATE OR REPLACE FUNCTION multimaster.refuse_catalog_writes() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_by_key}} AS $function$
DECLARE
  is_counted boolean := current_setting('track_counts') = 'on';
  written regclass;
BEGIN
  IF is_counted AND {{all_changed_rows}} = coalesce(nullif(current_setting('multimaster.catalog_rows', true), ''), '0')
  THEN RETURN; END IF;
  {{mark_unattributed_changes}}
  IF pg_my_temp_schema() <> 0 THEN
    IF {{has_discarded}} THEN PERFORM multimaster.explain_writes('0/0', NULL); END IF;
  END IF;
  -- Refuse the transaction if a C function has dropped an object without firing an event trigger. The only trace is a
  -- lock on an object that no longer exists. DROP statements leave such locks too, so the check applies only if the
  -- transaction has run no schema statement, or if catalog rows were deleted after its last schema statement.
  -- The audit is more exact, but does not see a transaction that appears to have changed only temporary tables.
  IF (CASE WHEN current_setting('multimaster.dropped_rows', true) <> ''
    THEN {{dropped_rows}}::text <> current_setting('multimaster.dropped_rows', true)
      AND {{statements_begun}} = current_setting('multimaster.begun', true)
    ELSE {{dropped_rows}} > 0 OR NOT is_counted END) AND {{is_client}}
  THEN
    IF (
      SELECT bool_or(l.mode = 'AccessExclusiveLock' AND CASE
          WHEN l.locktype = 'relation' THEN pg_table_is_visible(l.relation) IS NULL
          WHEN l.classid = ANY ({{SCHEMA_CATALOGS}}) THEN pg_describe_object(l.classid, l.objid, 0) IS NULL END)
        AND bool_or(CASE l.mode
          -- Raise no error if a schema statement may have dropped the object. The lock on multimaster.begun shows that
          -- such a statement has run. The empty setting shows that RESET ALL has erased the count of its drops.
          WHEN 'AccessShareLock' THEN l.relation = 'multimaster.begun'::regclass
            AND coalesce(current_setting('multimaster.dropped_rows', true), '') = ''
          -- Raise no error after DROP EVENT TRIGGER or CLUSTER, which legitimately drop objects without firing an event
          -- trigger.
          WHEN 'AccessExclusiveLock' THEN l.classid = 'pg_event_trigger'::regclass
            OR (SELECT bool_or(i.indisclustered) FROM pg_index i WHERE i.indexrelid = l.relation) END) IS NOT TRUE
      FROM pg_locks l WHERE l.pid = pg_backend_pid() AND l.locktype IN ('relation', 'object')
    ) AND NOT {{has_discarded}}
      AND EXISTS (SELECT FROM pg_proc p WHERE p.oid >= 16384 AND {{IS_UNKNOWN_CODE}})
    THEN
      RAISE feature_not_supported USING MESSAGE = 'a function cannot drop an object without a schema statement',
        DETAIL = 'The other nodes would keep the object.', HINT = 'Use a DROP statement.';
    END IF;
  END IF;
  SELECT l.catalog INTO written
  FROM ({{locked_catalogs}}) l, LATERAL (SELECT ({{explained_locks}} -> l.relation::text)::bigint) e (rows)
  WHERE CASE WHEN e.rows IS NULL
    THEN {{changedRows(l.catalog)}} > coalesce(({{explained_locks}} -> l.catalog::text)::bigint, 0) OR NOT is_counted
      ELSE l.relation = l.catalog AND {{changedRows(l.catalog)}} > e.rows AND l.catalog <> 'pg_class'::regclass
        AND {{statements_begun}} = current_setting('multimaster.begun', true)
        AND (l.catalog <> 'pg_depend'::regclass OR NOT {{has_discarded}})
        -- Renumbering a type or rewriting a table locks catalogs that CLUSTER, DISCARD TEMP and statements about event
        -- triggers then change without firing an event trigger. Neither locks an index, so a direct UPDATE or DELETE is
        -- still recognized.
        AND (NOT EXISTS (
            SELECT FROM pg_index i WHERE i.indrelid = l.catalog AND {{explained_locks}} ? i.indexrelid::text)
          AND (current_setting('multimaster.repeated_writes', true) <> ''
            AND {{dropped_rows}}::text <> current_setting('multimaster.dropped_rows', true)
            OR l.catalog = 'pg_depend'::regclass AND multimaster.changed_event_triggers() IS NOT NULL)) IS NOT TRUE
        -- Ignore changes of pg_description after lo_unlink(), which deletes the comment of the large object there.
        AND (l.catalog <> 'pg_description'::regclass
          OR pg_stat_get_xact_tuples_deleted('pg_largeobject_metadata'::regclass) = 0) END
    AND ({{explained_locks}} ? l.catalog::text OR NOT EXISTS (
      SELECT FROM pg_locks m WHERE m.pid = pg_backend_pid() AND m.relation = l.catalog AND m.mode = 'RowShareLock'))
    -- REASSIGN OWNED keeps its locks on some catalogs that have an owner column. It is allowed, because
    -- roles/owners.sql sends its changes to the other nodes.
    AND NOT (l.relation = l.catalog AND multimaster.owners_changed() AND l.relation <> 'pg_class'::regclass AND EXISTS (
      SELECT FROM pg_attribute a WHERE a.attrelid = l.relation AND a.attname ~ 'owner$'));
  IF FOUND THEN
    -- A cached plan may lock no index, which would let a retry pass.
    DISCARD PLANS;
    RAISE EXCEPTION 'this change of system catalog "%" cannot be repeated on the other nodes', written
      USING ERRCODE = 'feature_not_supported', DETAIL = 'It was made inside a function or another statement.',
        HINT = CASE written WHEN 'pg_collation'::regclass THEN 'Use CREATE COLLATION for each collation that you need.'
          ELSE 'Send the INSERT, UPDATE or DELETE as a statement of its own, with the name of the catalog.' END;
  END IF;
  PERFORM multimaster.note_catalog_locks();
END
$function$;

-- Before each schema statement of a client, refuses any direct catalog write that the transaction has made so far.
-- After the statement, records that the statement's catalog locks are legitimate.
CREATE OR REPLACE FUNCTION multimaster.on_catalog_locks() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  -- The statement has renamed schema multimaster. Leave it to on_own_check() to raise the error.
  IF to_regnamespace('multimaster') IS NULL THEN RETURN; END IF;
  {{await_moves}}
  IF tg_event = 'ddl_command_end' AND tg_tag IN ('CREATE FUNCTION', 'CREATE PROCEDURE') THEN
    PERFORM multimaster.record_unknown_code();
  END IF;
  {{share_built_in_privileges}}
  {{track_effects}}
  IF NOT {{is_client}} THEN RETURN; END IF;
  IF tg_event = 'ddl_command_start' THEN
    {{begin_statement}}
  ELSE
    {{end_statement}}
  END IF;
  {{track_written_rows}}
  IF tg_event = 'ddl_command_end' THEN PERFORM multimaster.note_catalog_locks(); END IF;
END
$function$;

-- Runs a statement without firing event triggers. The statement must change no rows and drop no permanent
-- object. It must call no code of users, and must lock each relation that it alters.
--
-- From PostgreSQL 17 on, this function turns off event_triggers, which keeps the session's cached plans. Older
-- versions use triggers/unobserved.sql. The last resort, execute_quietly(), changes session_replication_role, which
-- discards all plans, including those of the event triggers.
CREATE OR REPLACE FUNCTION multimaster.execute_keeping_plans(statement text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF current_setting('event_triggers', true) IS NULL AND {{is_client}} THEN
    IF multimaster.execute_unobserved(statement) THEN RETURN; END IF;
  END IF;
  IF current_setting('event_triggers', true) IS DISTINCT FROM 'on' OR NOT {{is_client}} THEN
    PERFORM multimaster.execute_quietly(statement);
    RETURN;
  END IF;
  {{begin_statement}}
  PERFORM set_config('event_triggers', 'off', true);
  {{begin_locked_writes}}
  EXECUTE statement;
  {{end_locked_writes}}
  {{end_statement}}
  PERFORM set_config('event_triggers', 'on', true), multimaster.note_catalog_locks();
END
$function$;

-- @grants

-- Every session calls these at COMMIT and around a schema statement.
GRANT EXECUTE ON FUNCTION multimaster.explain_locks(regclass[]) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.note_catalog_locks() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.refuse_catalog_writes() TO PUBLIC;

-- @define all_changed_rows
(SELECT sum({{changedRows(c)}})::text FROM unnest({{SCHEMA_CATALOGS}}) c)

-- @define locked_catalogs
-- The catalogs and catalog indexes that the transaction has locked for writing.
SELECT l.relation, k.catalog FROM pg_locks l,
  LATERAL (SELECT coalesce((SELECT i.indrelid FROM pg_index i WHERE i.indexrelid = l.relation LIMIT 1), l.relation))
    k (catalog)
WHERE l.pid = pg_backend_pid() AND l.mode = 'RowExclusiveLock' AND l.relation < 16384
  AND k.catalog = ANY ({{SCHEMA_CATALOGS}})

-- @define explained_locks
-- The catalog locks that are known not to come from a client's direct write, as a JSON object. Each key is the OID of a
-- catalog or its index. The value is the catalog's count of changed rows when the lock was recorded.
coalesce(nullif(current_setting('multimaster.locked_catalogs', true), ''), '{}')::jsonb

-- @define statements_begun
-- A counter of the schema statements that have begun. It is a table's scan count, so a rollback does not undo it.
pg_stat_get_xact_numscans('multimaster.begun'::regclass)::text

-- @define has_discarded
-- Whether the transaction has run DISCARD TEMP, which drops objects without firing an event trigger. The command is
-- recognized by its lock on the temporary schema.
EXISTS (SELECT FROM pg_locks d WHERE d.pid = pg_backend_pid()
  AND d.classid = 'pg_namespace'::regclass AND d.objid = pg_my_temp_schema() AND d.mode = 'AccessExclusiveLock')

-- @define is_client
(current_setting('multimaster.proxy', true) IS NOT DISTINCT FROM 'on')

-- @define begin_statement
-- PL/pgSQL that checks for direct catalog writes before a schema statement, and counts the statement. The check is
-- skipped inside another schema statement, because it would mistake the outer statement's locks for direct writes.
IF coalesce(current_setting('multimaster.ddl_stack', true), '') = '' THEN
  PERFORM multimaster.refuse_catalog_writes();
END IF;
PERFORM FROM multimaster.begun;
{{push_statement_start}}

-- @define dropped_rows
-- A counter that increases whenever an object is dropped.
(pg_stat_get_xact_tuples_deleted('pg_depend'::regclass)
  + pg_stat_get_xact_tuples_deleted('pg_namespace'::regclass))

-- @define has_changed_catalogs
-- Whether the statistics counters show a change in the catalogs of schema objects, large objects, or shared objects
-- such as roles. Works with any search_path.
EXISTS (
  SELECT FROM pg_catalog.unnest({{PROBED_CATALOGS}}) c WHERE {{changedRows(c)}} OPERATOR(pg_catalog.>) 0)
