-- The ENABLE ALWAYS event triggers, which maintain replica identities and sequences on the origin and during replay.

-- @install

-- After a schema statement, sets up replication for the tables and sequences that it has created or altered. This
-- trigger also fires during replay.
CREATE OR REPLACE FUNCTION multimaster.on_ddl_end() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp {{plan_once}} AS $function$
DECLARE
  touched record;
  names jsonb;
  called text;
  only_partition oid;
BEGIN
  {{return_if_unobserved}}
  -- Wait for the writers first, because their replays need the lock that is taken next.
  IF tg_tag IN ('ALTER SCHEMA', 'ALTER TYPE', 'ALTER TABLE') THEN PERFORM multimaster.protect_stored_names(); END IF;
  IF tg_tag ~ '^(CREATE FUNCTION|ALTER (FUNCTION|ROUTINE|TEXT SEARCH))' THEN
    PERFORM multimaster.protect_expressions();
  END IF;
  -- These statements can rename a schema or type, or add a user's expression to a table. Take a lock that keeps them
  -- from overlapping with a replay that relies on the old state. Do so before the early return below, or any role could
  -- skip the lock by setting multimaster.quiet.
  IF tg_tag IN ('CREATE INDEX', 'CREATE STATISTICS', 'ALTER SCHEMA', 'ALTER TYPE', 'ALTER EXTENSION') THEN
    PERFORM multimaster.exclude_lockers(tg_tag);
  END IF;
  IF current_setting('multimaster.quiet', true) = 'on' THEN
    IF NOT multimaster.is_origin() THEN RETURN; END IF;
    -- Any role can set multimaster.quiet, so outside replica mode it is honored only for temporary objects.
    IF NOT EXISTS (
      SELECT FROM pg_event_trigger_ddl_commands() c
      WHERE NOT multimaster.is_temporary(c.classid, c.objid, c.schema_name)
    ) THEN RETURN; END IF;
  END IF;
  IF NOT multimaster.is_active() THEN RETURN; END IF;
  -- In replica mode, refuse a client's statement that the proxy has not sent to the other nodes itself. The event
  -- triggers that would send it do not fire in that mode.
  IF NOT multimaster.is_origin() AND current_setting('multimaster.proxy', true) = 'on'
    AND coalesce(current_setting('multimaster.ddl', true), '') = ''
  THEN
    PERFORM multimaster.refuse_nested(tg_tag);
  END IF;
  IF tg_tag IN ('ALTER TABLE', 'ALTER INDEX') THEN
    GET DIAGNOSTICS called = PG_CONTEXT;
    only_partition := multimaster.only_changed_partition(called);
  ELSIF tg_tag IN ('CREATE TYPE', 'CREATE DOMAIN')
    OR tg_tag ~ '^CREATE .*(TABLE|VIEW|SCHEMA)' AND current_setting('multimaster.script_types', true) <> ''
  THEN
    PERFORM multimaster.adopt_script_type();
  ELSIF tg_tag = 'ALTER TYPE' THEN
    PERFORM multimaster.allow_new_enum_values(), multimaster.record_altered_enum();
  ELSIF tg_tag IN ('CREATE TRIGGER', 'ALTER TRIGGER') THEN
    PERFORM multimaster.keep_corrections_last(t.tgrelid)
    FROM pg_event_trigger_ddl_commands() c, {{row_with_oid(pg_trigger, c.objid)}} t
    WHERE c.classid = 'pg_trigger'::regclass;
  END IF;
  -- On the origin, refuse unsupported objects, and send the other nodes the object names that PostgreSQL has generated.
  -- Skip this inside an extension's script ('e' on the stack), which names its objects explicitly.
  IF multimaster.is_origin() AND right(current_setting('multimaster.ddl_stack', true), 1) IS DISTINCT FROM 'e' THEN
    IF {{has_had_temporary}} THEN
      PERFORM multimaster.refuse_temporary_parent(r.oid) FROM pg_event_trigger_ddl_commands() c,
        LATERAL (SELECT x.tableoid, x.* FROM pg_class x WHERE x.oid = c.objid OFFSET 0) r
      WHERE c.classid = r.tableoid AND r.relkind = 'r' AND r.relnamespace <> pg_my_temp_schema();
      PERFORM multimaster.refuse_temporary_use();
    END IF;
    IF tg_tag LIKE 'CREATE %' THEN PERFORM multimaster.refuse_repack(); END IF;
    names := multimaster.names_made(only_partition);
    IF names IS NOT NULL THEN
      PERFORM pg_logical_emit_message(true, 'pgmm:names', multimaster.to_utf8(names::text));
    END IF;
  END IF;
  IF tg_tag ~ '^ALTER .*(TABLE|VIEW)$' THEN
    PERFORM multimaster.fix_firing(coalesce(only_partition, c.objid)) FROM pg_event_trigger_ddl_commands() c
    WHERE c.classid = 'pg_class'::regclass;
  END IF;
  -- In PostgreSQL 15, pgoutput keeps using the old name of a renamed schema, because it does not watch pg_namespace. A
  -- no-op update of the publication invalidates its cache, so that it describes every table again.
  IF tg_tag = 'ALTER SCHEMA' AND current_setting('server_version_num')::int < 160000 THEN
    UPDATE pg_publication SET pubname = pubname WHERE pubname = 'pgmm';
    PERFORM multimaster.explain_locks('{pg_publication}');
  END IF;
  FOR touched IN
    -- Use a subquery to force index lookups. With a join, the planner would scan all of pg_class, because it expects
    -- hundreds of rows from pg_event_trigger_ddl_commands().
    SELECT o.objid::regclass AS relation, (
      SELECT r.relkind FROM pg_class r
      WHERE r.oid = o.objid AND r.relkind IN ('r', 'p', 'S') AND r.relpersistence <> 't'
        AND r.relnamespace <> pg_my_temp_schema()
        -- An upgrade must not alter the proxy's own tables: prepared transactions may hold locks on them.
        AND r.relnamespace <> 'multimaster'::regnamespace LIMIT 1
    ) AS relkind
    FROM (
      SELECT c.objid FROM pg_event_trigger_ddl_commands() c WHERE c.classid = 'pg_class'::regclass
      UNION
      SELECT t.relid FROM pg_event_trigger_ddl_commands() c, pg_partition_tree(coalesce(only_partition, c.objid)) t
      WHERE c.classid = 'pg_class'::regclass AND c.object_type = 'table' AND t.isleaf
    ) o
  LOOP
    CONTINUE WHEN touched.relkind IS NULL;
    IF touched.relkind = 'S' THEN
      IF multimaster.takes_steps(touched.relation) THEN PERFORM multimaster.align_sequence(touched.relation);
      ELSIF {{has_blocks(touched.relation)}} THEN PERFORM multimaster.sequence_defined(touched.relation);
      -- The probe finds the sequences that need a key by the reads of their pages (sequences/touched.sql).
      ELSIF multimaster.is_origin() THEN PERFORM pg_sequence_last_value(touched.relation);
      END IF;
    ELSIF tg_tag NOT IN ('COMMENT', 'SECURITY LABEL') THEN
      IF touched.relkind = 'r' THEN
        PERFORM multimaster.fix_unreadable(touched.relation);
        PERFORM multimaster.fix_identity(touched.relation), multimaster.fix_deferrable(touched.relation);
        PERFORM multimaster.fix_generated(touched.relation), multimaster.fix_exact(touched.relation);
      ELSIF tg_tag IN ('CREATE TABLE', 'CREATE SCHEMA') AND {{is_client}} THEN
        PERFORM multimaster.check_hash_key(touched.relation);
      END IF;
      PERFORM multimaster.fix_guard(touched.relation);
    END IF;
  END LOOP;
  IF tg_tag = 'ALTER TABLE' THEN
    called := CASE WHEN {{is_nested}} THEN called ELSE current_query_here() END;
    IF called ~* 'identity' AND called ~* 'replica' AND multimaster.is_origin()
      AND right(current_setting('multimaster.ddl_stack', true), 1) IS DISTINCT FROM 'e'
    THEN
      PERFORM multimaster.record_declared_identity(c.objid, called) FROM pg_event_trigger_ddl_commands() c
      WHERE c.classid = 'pg_class'::regclass;
    END IF;
  END IF;
END
$function$;

-- Deletes the rows about dropped objects from the proxy's tables. If a table has lost the key or index of its replica
-- identity, gives it a new replica identity. This trigger also fires during replay.
CREATE OR REPLACE FUNCTION multimaster.on_drop() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp {{plan_once}} AS $function$
DECLARE
  dropped record;
  relation regclass;
BEGIN
  IF NOT multimaster.is_active() THEN RETURN; END IF;
  {{track_effects}}
  -- Scan multimaster.begun, which shows refuse_catalog_writes() that a schema statement has run in this transaction.
  -- The ddl_command_start trigger normally does this scan. But DROP INDEX CONCURRENTLY spans several transactions, and
  -- that trigger fired in the first.
  IF tg_tag = 'DROP INDEX' THEN PERFORM FROM multimaster.begun; END IF;
  FOR dropped IN
    SELECT d.classid, d.objid, d.object_type, d.address_names FROM pg_event_trigger_dropped_objects() d
    WHERE NOT d.is_temporary AND d.object_type IN ('table', 'sequence', 'table constraint')
  LOOP
    IF dropped.object_type = 'table' THEN
      DELETE FROM multimaster.identity k WHERE k.relation = dropped.objid;
    ELSIF dropped.object_type = 'sequence' THEN
      PERFORM multimaster.drop_key(dropped.objid);
      DELETE FROM multimaster.sequence k WHERE k.sequence = dropped.objid;
      DELETE FROM multimaster.sequence_run k WHERE k.sequence = dropped.objid;
      DELETE FROM multimaster.sequence_suspension k WHERE k.sequence = dropped.objid;
      DELETE FROM multimaster.sequence_block k WHERE k.sequence = dropped.objid;
    ELSE
      -- Dropping a type or a function can cascade to a table's primary key. pg_event_trigger_ddl_commands() does not
      -- report the table in that case, so its replica identity is fixed here.
      relation := to_regclass(format('%I.%I', dropped.address_names[1], dropped.address_names[2]));
      CONTINUE WHEN relation IS NULL;
      {{refuse_outdated_snapshot(ARRAY[relation::oid])}}
      PERFORM multimaster.fix_identity(relation);
    END IF;
  END LOOP;
  IF tg_tag = 'DROP INDEX' THEN
    {{refuse_outdated_snapshot(ARRAY(
      SELECT l.relation FROM pg_locks l
      WHERE l.pid = pg_backend_pid() AND l.relation >= 16384 AND l.mode = 'AccessExclusiveLock'))}}
    -- The index may have been a table's replica identity. The event does not name the table, so search the locked
    -- tables for those whose replica identity index is missing.
    PERFORM multimaster.fix_identity(c.oid) FROM {{relations_of({{relations_locked_here}})}}
    WHERE c.relreplident = 'i' AND c.relpersistence = 'p'
      AND NOT EXISTS (SELECT FROM pg_index i WHERE i.indrelid = c.oid AND i.indisreplident OFFSET 0);
  END IF;
END
$function$;
