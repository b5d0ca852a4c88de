-- Refuses writes to system catalogs that the other nodes are not told of: in a function, a WITH query or through a
-- view, and by pg_import_system_collations(). No decoder sees them, and they fire no event trigger.
--
-- Such a write keeps its lock on the catalog until the transaction ends. A few schema statements do so too: so the
-- locks are noted behind each (`multimaster.locked_catalogs`), and any other is refused before the next one and at
-- COMMIT. The locks are read only where the count of changed rows is not `multimaster.catalog_rows` any more.
--
-- In a catalog whose lock is accounted for, a write shows in two ways. UPDATE and DELETE keep locks on its indexes too,
-- which schema statements don't. And its count of changed rows has grown; but so it has by a schema statement that was
-- rolled back, and that of pg_class by TRUNCATE.

-- @install

CREATE TABLE IF NOT EXISTS multimaster.begun ();
COMMENT ON TABLE multimaster.begun
  IS 'Always empty. It is read when a schema statement begins, which PostgreSQL counts.';

-- For the proxy's own functions, when they have written to a catalog. A second lock says so too, in case of RESET ALL.
CREATE OR REPLACE FUNCTION multimaster.explain_locks(catalogs regclass[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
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

CREATE OR REPLACE FUNCTION multimaster.note_catalog_locks() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  changed text := {{all_changed_rows}};
BEGIN
  PERFORM set_config('multimaster.begun', {{statements_begun}}, true),
    set_config('multimaster.dropped_rows', {{dropped_rows}}::text, true);
  IF changed = current_setting('multimaster.catalog_rows', true) AND current_setting('track_counts') = 'on' THEN
    RETURN;
  END IF;
  PERFORM set_config('multimaster.catalog_rows', changed, true);
  -- With more changed rows of pg_class, a transaction has so many locks that reading them all takes too long.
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

CREATE OR REPLACE FUNCTION multimaster.refuse_catalog_writes() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  is_counted boolean := current_setting('track_counts') = 'on';
  written regclass;
BEGIN
  IF is_counted AND {{all_changed_rows}} = coalesce(nullif(current_setting('multimaster.catalog_rows', true), ''), '0')
  THEN RETURN; END IF;
  -- A function in C can drop an object without an event trigger, which leaves only a lock on what is gone. Schema
  -- statements leave such locks too. So either the transaction has run none, or rows were deleted after the last one.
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
          -- RESET ALL has cleared the count.
          WHEN 'AccessShareLock' THEN l.relation = 'multimaster.begun'::regclass
            AND coalesce(current_setting('multimaster.dropped_rows', true), '') = ''
          -- DROP EVENT TRIGGER and CLUSTER fire no event trigger either.
          WHEN 'AccessExclusiveLock' THEN l.classid = 'pg_event_trigger'::regclass
            OR (SELECT i.indisclustered FROM pg_index i WHERE i.indexrelid = l.relation) END) IS NOT TRUE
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
        -- lo_unlink() takes the object's comment along.
        AND (l.catalog <> 'pg_description'::regclass
          OR pg_stat_get_xact_tuples_deleted('pg_largeobject_metadata'::regclass) = 0) END
    AND ({{explained_locks}} ? l.catalog::text OR NOT EXISTS (
      SELECT FROM pg_locks m WHERE m.pid = pg_backend_pid() AND m.relation = l.catalog AND m.mode = 'RowShareLock'))
    -- REASSIGN OWNED keeps the locks of some catalogs that have owners, and the other nodes are told of it
    -- (roles/owners.sql).
    AND NOT (l.relation = l.catalog AND multimaster.owners_changed() AND l.relation <> 'pg_class'::regclass AND EXISTS (
      SELECT FROM pg_attribute a WHERE a.attrelid = l.relation AND a.attname ~ 'owner$'));
  IF FOUND THEN
    RAISE EXCEPTION 'this change of system catalog "%" cannot be repeated on the other nodes', written
      USING ERRCODE = 'feature_not_supported', DETAIL = 'It was made inside a function or another statement.',
        HINT = CASE written WHEN 'pg_collation'::regclass THEN 'Use CREATE COLLATION for each collation that you need.'
          ELSE 'Send the INSERT, UPDATE or DELETE as a statement of its own, with the name of the catalog.' END;
  END IF;
  PERFORM multimaster.note_catalog_locks();
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.on_catalog_locks() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  -- The schema was renamed, which on_own_check() refuses.
  IF to_regnamespace('multimaster') IS NULL THEN RETURN; END IF;
  {{await_moves}}
  IF NOT {{is_client}} THEN RETURN; END IF;
  IF tg_event = 'ddl_command_end' THEN
    PERFORM multimaster.note_catalog_locks();
    RETURN;
  END IF;
  {{begin_statement}}
END
$function$;

-- Like execute_quietly(), for a statement that changes no rows and drops nothing. A change of session_replication_role
-- discards all plans of the session, including those of the event triggers. PostgreSQL 17 has a setting that does not.
CREATE OR REPLACE FUNCTION multimaster.execute_keeping_plans(statement text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF current_setting('event_triggers', true) IS DISTINCT FROM 'on' OR NOT {{is_client}} THEN
    PERFORM multimaster.execute_quietly(statement);
    RETURN;
  END IF;
  {{begin_statement}}
  PERFORM set_config('event_triggers', 'off', true);
  EXECUTE statement;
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
-- The catalogs that the transaction has locked for writing, and the indexes of catalogs.
SELECT l.relation, k.catalog FROM pg_locks l,
  LATERAL (SELECT coalesce((SELECT i.indrelid FROM pg_index i WHERE i.indexrelid = l.relation), l.relation)) k (catalog)
WHERE l.pid = pg_backend_pid() AND l.mode = 'RowExclusiveLock' AND l.relation < 16384
  AND k.catalog = ANY ({{SCHEMA_CATALOGS}})

-- @define explained_locks
-- By the object id of what is locked: how many rows of its catalog were changed when that was accounted for.
coalesce(nullif(current_setting('multimaster.locked_catalogs', true), ''), '{}')::jsonb

-- @define statements_begun
-- Goes up with every schema statement that begins; no rollback takes a count of scans back.
pg_stat_get_xact_numscans('multimaster.begun'::regclass)::text

-- @define has_discarded
-- DISCARD TEMP drops objects without an event trigger, and leaves this lock.
EXISTS (SELECT FROM pg_locks d WHERE d.pid = pg_backend_pid()
  AND d.classid = 'pg_namespace'::regclass AND d.objid = pg_my_temp_schema() AND d.mode = 'AccessExclusiveLock')

-- @define is_client
(current_setting('multimaster.proxy', true) IS NOT DISTINCT FROM 'on')

-- @define begin_statement
-- For PL/pgSQL, before a schema statement. Inside another schema statement the locks may be that one's.
IF coalesce(current_setting('multimaster.ddl_stack', true), '') = '' THEN
  PERFORM multimaster.refuse_catalog_writes();
END IF;
PERFORM FROM multimaster.begun;

-- @define dropped_rows
-- Goes up when an object is dropped.
(pg_stat_get_xact_tuples_deleted('pg_depend'::regclass)
  + pg_stat_get_xact_tuples_deleted('pg_namespace'::regclass))

-- @define has_changed_catalogs
-- Whether it has changed one of the catalogs that hold the schema, or one that unseen-changes.sql checks: by counters,
-- for any search_path.
EXISTS (
  SELECT FROM pg_catalog.unnest({{PROBED_CATALOGS}}) c WHERE {{changedRows(c)}} OPERATOR(pg_catalog.>) 0)
