-- Emulates temporary tables, views and sequences. PostgreSQL cannot prepare a transaction that has used a _true_
-- temporary table (relpersistence 't'; "own kind" in names), because its pages are in the backend's local memory.
--
-- An _emulated_ temporary table is an unlogged table in the session's temporary schema. It is found by the same names,
-- is private to the session (privacy.sql), and is dropped with it, but a prepared transaction can use it. Neither its
-- rows nor its definition are replicated.
--
-- PostgreSQL recognizes a temporary schema by its name, and creates only true temporary tables there. So the schema is
-- renamed while the table is created. No other session sees that, because the name is restored before the transaction
-- ends.
--
-- When a client disconnects, its backend waits until its prepared transaction has ended, and then drops the objects in
-- the schema. After a crash, the next backend that gets the schema drops them.

-- @install

-- Creates the session's temporary schema. The call needs a transaction of its own, because a transaction that creates
-- this schema cannot be prepared.
CREATE OR REPLACE FUNCTION multimaster.open_temporary_schema() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET session_replication_role = replica SET multimaster.quiet = on AS $function$
BEGIN
  IF pg_my_temp_schema() <> 0 THEN RETURN; END IF;
  -- The commit need not be durable, because a crash ends the session anyway.
  PERFORM set_config('synchronous_commit', 'off', true);
  CREATE TYPE pg_temp.multimaster;
  {{flush_counts}}
END
$function$;

-- Renames the session's temporary schema until leave_temporary_schema(), so that unlogged relations can be created in
-- it. Returns the new name.
CREATE OR REPLACE FUNCTION multimaster.enter_temporary_schema() RETURNS name
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  entered name;
BEGIN
  UPDATE pg_namespace SET nspname = 'pgmm_' || nspname WHERE oid = pg_my_temp_schema() RETURNING nspname INTO entered;
  {{count_rename}}
  PERFORM multimaster.explain_locks('{pg_namespace}');
  IF entered IS NULL THEN
    RAISE EXCEPTION 'cannot create temporary tables in this transaction' USING ERRCODE = 'feature_not_supported',
      HINT = 'Retry the transaction: the temporary schema now exists.';
  END IF;
  PERFORM set_config('multimaster.has_temporary', 'on', false);
  -- execute_quietly() combines this setting with replica mode. This function must not switch to replica mode: any role
  -- may call it, and would gain a way to disable triggers.
  PERFORM set_config('multimaster.quiet', 'on', true);
  RETURN entered;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.leave_temporary_schema() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF multimaster.view_workshop() IS NOT NULL THEN
    RAISE insufficient_privilege
      USING MESSAGE = 'cannot leave the temporary schema while a temporary view is being created';
  END IF;
  UPDATE pg_namespace SET nspname = substr(nspname, 6) WHERE oid = pg_my_temp_schema() AND nspname LIKE 'pgmm\_%';
  {{count_rename}}
  PERFORM multimaster.explain_locks('{pg_namespace}'), set_config('multimaster.quiet', '', true);
END
$function$;

-- Fails if an emulated temporary table, which is really an unlogged table, is linked to a permanent table by
-- inheritance, partitioning or a foreign key. PostgreSQL makes such checks only for true temporary tables. Without this
-- one, a permanent child would be dropped with the session on this node only, and a permanent parent would show the
-- temporary rows to all sessions.
CREATE OR REPLACE FUNCTION multimaster.refuse_mixed(relation oid) RETURNS void
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp {{plan_once}} AS $function$
BEGIN
  IF EXISTS (
    SELECT FROM (
      SELECT i.inhparent FROM pg_inherits i WHERE i.inhrelid = relation
      UNION ALL SELECT i.inhrelid FROM pg_inherits i WHERE i.inhparent = relation
      UNION ALL SELECT k.confrelid FROM pg_constraint k WHERE k.conrelid = relation AND k.contype = 'f'
    ) o (oid) JOIN pg_class c ON c.oid = o.oid
    WHERE c.relnamespace <> pg_my_temp_schema()
      AND (SELECT r.relpersistence = 'u' FROM pg_class r WHERE r.oid = relation)
  ) THEN
    RAISE EXCEPTION 'temporary tables cannot inherit from permanent ones, hold them as partitions or refer to them '
      'in a coordinated database'
      USING ERRCODE = 'feature_not_supported', HINT = 'Use LIKE for the columns.';
  END IF;
END
$function$;

-- Whether any of the tables is a permanent or a true temporary table, rather than an emulated one.
CREATE OR REPLACE FUNCTION multimaster.has_other_kind(tables regclass[]) RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
  SELECT EXISTS (
    SELECT FROM pg_class c
    WHERE c.oid = ANY (tables::oid[]) AND (c.relnamespace <> pg_my_temp_schema() OR c.relpersistence = 't'))
$function$;

-- Fails if a permanent table inherits from a temporary one. On the other nodes, the parent's name would refer to no
-- table or to a different one.
CREATE OR REPLACE FUNCTION multimaster.refuse_temporary_parent(relation oid) RETURNS void
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  parent name;
BEGIN
  SELECT p.relname INTO parent FROM pg_inherits i JOIN pg_class p ON p.oid = i.inhparent
  WHERE i.inhrelid = relation AND p.relnamespace = pg_my_temp_schema();
  IF FOUND THEN
    RAISE EXCEPTION 'cannot inherit from temporary relation "%"', parent USING ERRCODE = 'wrong_object_type';
  END IF;
END
$function$;

-- Moves a new view into the temporary schema if it uses emulated temporary tables. PostgreSQL likewise makes a view of
-- temporary tables temporary, even without the keyword.
CREATE OR REPLACE FUNCTION multimaster.place_view(made oid) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  found_view pg_class;
  place name;
  statement text;
BEGIN
  SELECT * INTO found_view FROM pg_class WHERE oid = made;
  IF found_view.relnamespace IN (pg_my_temp_schema(), multimaster.view_workshop()) OR NOT EXISTS (
    SELECT FROM pg_rewrite r JOIN pg_depend d ON d.classid = 'pg_rewrite'::regclass AND d.objid = r.oid
      JOIN pg_class c ON d.refclassid = 'pg_class'::regclass AND c.oid = d.refobjid
    WHERE r.ev_class = made AND c.relnamespace = pg_my_temp_schema()
  ) THEN RETURN; END IF;
  IF found_view.relkind = 'm' THEN
    RAISE EXCEPTION 'materialized views must not use temporary tables or views' USING ERRCODE = 'feature_not_supported';
  ELSIF NOT (SELECT {{is_own_row(t)}} FROM pg_type t WHERE t.oid = found_view.reltype) THEN
    RAISE EXCEPTION 'permanent view "%" cannot be replaced by one of temporary tables in a coordinated database',
      found_view.relname
      USING ERRCODE = 'feature_not_supported', HINT = 'Use CREATE TEMPORARY VIEW.';
  END IF;
  RAISE NOTICE 'view "%" will be a temporary view', found_view.relname;
  IF parse_ident(
    (regexp_match(current_query_here(),
      '^\s*create\s+(?:or\s+replace\s+)?(?:recursive\s+)?view\s+{{name_pattern}}\s*\.\s*({{name_pattern}})', 'i'))[1])
      = ARRAY[found_view.relname::text]
  THEN
    RAISE EXCEPTION 'cannot create temporary relation in non-temporary schema'
      USING ERRCODE = 'invalid_table_definition';
  END IF;
  place := multimaster.enter_temporary_schema();
  -- The call stack has the text of a statement in a function. Comments and strings are blanked.
  GET DIAGNOSTICS statement = PG_CONTEXT;
  statement := substring(statement FROM 'on_ddl_statement\(\)[^\n]*\nSQL statement "(.*)');
  statement := regexp_replace(coalesce(statement, current_query_here()) COLLATE "C",
    $re$("(?:[^"]|"")*")|--[^\n]*|/\*(?:[^*]|\*+[^*/])*\*+/|'[^']*'$re$, '\1 ', 'g');
  IF (
    SELECT bool_and(m[1] IS NOT NULL)
    FROM regexp_matches(statement, '\mcreate\s+(or\s+replace\s+)?(?:recursive\s+)?view\s*({{name_pattern}})', 'gi') m
    WHERE lower(m[2] COLLATE "C")::name = found_view.relname
      OR m[2] = format('"%s"', replace(found_view.relname, '"', '""'))
  ) THEN
    -- The DROP below runs as a superuser, so check here that the client may replace the old view. The client has just
    -- created the new view, so found_view.relowner is the client's role.
    IF EXISTS (
      SELECT FROM pg_class c WHERE c.oid = to_regclass(format('%I.%I', place, found_view.relname))
        AND NOT pg_has_role(found_view.relowner, c.relowner, 'USAGE')
    ) THEN
      RAISE EXCEPTION 'must be owner of view %', found_view.relname USING ERRCODE = 'insufficient_privilege';
    END IF;
    PERFORM multimaster.execute_quietly(format('DROP VIEW IF EXISTS %I.%I', place, found_view.relname));
  END IF;
  PERFORM multimaster.execute_quietly(format('ALTER VIEW %s SET SCHEMA %I', made::regclass, place));
  PERFORM multimaster.leave_temporary_schema();
END
$function$;

-- Records the command tag that PostgreSQL would return for CREATE TABLE AS. sql/temporary/temporary-tables.ts uses the
-- tag.
CREATE OR REPLACE FUNCTION multimaster.note_filled(is_new boolean, filled bigint) RETURNS text
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
  SELECT set_config('multimaster.tag_of_filled',
    CASE WHEN is_new THEN 'SELECT ' || filled ELSE 'CREATE TABLE AS' END, true)
$function$;

-- Replaces a client's CREATE TEMPORARY TABLE, and runs with the client's privileges and search path. "definition" is
-- the text "as_written" without its ON COMMIT clause.
CREATE OR REPLACE FUNCTION multimaster.create_temporary_table(name text, if_not_exists text, at_commit text,
  before text,
  as_written text, definition text) RETURNS void
LANGUAGE plpgsql AS $function$
DECLARE
  is_own_kind boolean;
  own text;
  is_new boolean := pg_catalog.to_regclass(pg_catalog.concat('pg_temp.', pg_catalog.quote_ident(name))) IS NULL;
  filled bigint;
BEGIN
  is_own_kind := NOT {{has_temporary_schema}};
  -- If the session has a partitioned temporary table, the new table may be attached to it later. A partition must then
  -- be a true temporary table, like its parent.
  IF NOT is_own_kind AND at_commit OPERATOR(pg_catalog.=) '' AND {{has_had_true_temporary}} THEN
    is_own_kind := multimaster.has_temporary_parent();
  END IF;
  IF is_own_kind THEN
    EXECUTE pg_catalog.concat('CREATE TEMPORARY TABLE ', CASE if_not_exists WHEN 'true' THEN 'IF NOT EXISTS ' END,
      pg_catalog.quote_ident(name), ' ', before,
      as_written);
    GET DIAGNOSTICS filled = ROW_COUNT;
    PERFORM multimaster.note_filled(is_new, filled);
    RETURN;
  END IF;
  own := pg_catalog.concat(multimaster.enter_temporary_schema(), '.', pg_catalog.quote_ident(name));
  EXECUTE pg_catalog.concat('CREATE UNLOGGED TABLE ', CASE if_not_exists WHEN 'true' THEN 'IF NOT EXISTS ' END, own,
    ' ', before, definition);
  GET DIAGNOSTICS filled = ROW_COUNT;
  PERFORM multimaster.note_filled(is_new, filled);
  PERFORM multimaster.refuse_mixed(own::pg_catalog.regclass);
  IF is_new THEN PERFORM multimaster.make_private(own::pg_catalog.regclass); END IF;
  IF is_new AND at_commit OPERATOR(pg_catalog.<>) '' THEN
    PERFORM multimaster.set_on_commit(own::pg_catalog.regclass, at_commit);
  END IF;
  PERFORM multimaster.leave_temporary_schema();
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.create_temporary_sequence(name text, if_not_exists text, definition text)
RETURNS void
LANGUAGE plpgsql AS $function$
BEGIN
  IF NOT {{has_temporary_schema}} THEN
    EXECUTE pg_catalog.concat('CREATE TEMPORARY SEQUENCE ', CASE if_not_exists WHEN 'true' THEN 'IF NOT EXISTS ' END,
      pg_catalog.quote_ident(name), ' ',
      definition);
    RETURN;
  END IF;
  EXECUTE pg_catalog.concat('CREATE UNLOGGED SEQUENCE ', CASE if_not_exists WHEN 'true' THEN 'IF NOT EXISTS ' END,
    multimaster.enter_temporary_schema(), '.', pg_catalog.quote_ident(name), ' ', definition);
  PERFORM multimaster.leave_temporary_schema();
END
$function$;

-- Replaces a client's CREATE TEMPORARY VIEW. A view cannot be unlogged, and PostgreSQL makes any other relation that is
-- created in the temporary schema a true temporary one. So the view is created in a staging schema, and then moved.
--
-- A view of true temporary tables must itself be truly temporary. Only analyzing its query would show which tables it
-- uses, so a session that has any such table gets a true temporary view.
CREATE OR REPLACE FUNCTION multimaster.create_temporary_view(name text, or_replace text, kind text, definition text)
RETURNS void
LANGUAGE plpgsql AS $function$
DECLARE
  command text := CASE or_replace WHEN 'true' THEN 'CREATE OR REPLACE ' ELSE 'CREATE ' END;
  workshop text;
BEGIN
  IF multimaster.has_own_temporary() OR NOT {{has_temporary_schema}} THEN
    EXECUTE pg_catalog.concat(command, 'TEMPORARY ', kind, ' ', pg_catalog.quote_ident(name), ' ', definition);
    RETURN;
  END IF;
  workshop := multimaster.open_view_workshop(name, or_replace OPERATOR(pg_catalog.=) 'true');
  EXECUTE pg_catalog.concat(command, kind, ' ', workshop, '.', pg_catalog.quote_ident(name), ' ', definition);
  PERFORM multimaster.close_view_workshop(name);
END
$function$;

-- Creates the staging schema ("workshop") for a temporary view, and returns its name. The schema is dropped in the same
-- transaction, so no other session sees it. A view that is to be replaced is first moved there.
CREATE OR REPLACE FUNCTION multimaster.open_view_workshop(name text, replaces boolean) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  place text := multimaster.enter_temporary_schema();
  workshop text := 'pgmm_views_' || pg_backend_pid();
  kind "char" := (SELECT c.relkind FROM pg_class c WHERE c.relnamespace = pg_my_temp_schema() AND c.relname = name);
  caller name := CASE current_setting('role') WHEN 'none' THEN session_user ELSE current_setting('role') END;
BEGIN
  IF NOT has_database_privilege(caller, current_database(), 'TEMPORARY') THEN
    RAISE insufficient_privilege
      USING MESSAGE = format('permission denied to create temporary tables in database "%s"', current_database());
  ELSIF kind IS NOT NULL AND NOT replaces THEN
    RAISE EXCEPTION 'relation "%" already exists', name USING ERRCODE = 'duplicate_table';
  ELSIF kind <> 'v' THEN
    RAISE EXCEPTION '"%" is not a view', name USING ERRCODE = 'wrong_object_type';
  END IF;
  PERFORM multimaster.execute_quietly(format('CREATE SCHEMA %I; GRANT USAGE ON SCHEMA %1$I TO PUBLIC', workshop));
  -- An event trigger normally grants CREATE on the staging schema, but it does not fire in replica mode.
  IF NOT multimaster.is_origin() THEN PERFORM multimaster.allow_in_view_workshop(true); END IF;
  IF kind = 'v' THEN
    PERFORM multimaster.execute_quietly(format('ALTER VIEW %I.%I SET SCHEMA %I', place, name, workshop));
  END IF;
  RETURN workshop;
END
$function$;

-- Grants or revokes CREATE on the staging schema for views. The event triggers call this, so that the privilege lasts
-- only as long as CREATE VIEW.
CREATE OR REPLACE FUNCTION multimaster.allow_in_view_workshop(is_allowed boolean) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  workshop regnamespace := multimaster.view_workshop();
BEGIN
  IF workshop IS NULL THEN RETURN; END IF;
  PERFORM multimaster.execute_quietly(format(
    CASE WHEN is_allowed THEN 'GRANT CREATE ON SCHEMA %s TO PUBLIC' ELSE 'REVOKE CREATE ON SCHEMA %s FROM PUBLIC' END,
    workshop));
END
$function$;

-- Moves the new view into the temporary schema, and drops the staging schema.
CREATE OR REPLACE FUNCTION multimaster.close_view_workshop(name text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  workshop text := 'pgmm_views_' || pg_backend_pid();
  place name := (SELECT n.nspname FROM pg_namespace n WHERE n.oid = pg_my_temp_schema());
BEGIN
  PERFORM multimaster.execute_quietly(
    format('ALTER VIEW %I.%I SET SCHEMA %I; DROP SCHEMA %1$I', workshop, name, place));
  PERFORM multimaster.leave_temporary_schema();
END
$function$;

-- Whether the session has true temporary tables or views, as opposed to emulated ones.
CREATE OR REPLACE FUNCTION multimaster.has_own_temporary() RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
  SELECT EXISTS (SELECT FROM {{temporary_relations}} WHERE c.relpersistence = 't' AND c.relkind IN ('r', 'p', 'v'))
$function$;

CREATE OR REPLACE FUNCTION multimaster.has_temporary_parent() RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
  SELECT EXISTS (SELECT FROM {{temporary_relations}} WHERE c.relkind = 'p')
$function$;

-- Whether deferred triggers may fire at COMMIT. Only users' triggers and the constraints of temporary tables count.
CREATE OR REPLACE FUNCTION multimaster.has_pending_triggers() RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp {{plan_once}} AS $function$
BEGIN
  RETURN {{has_deferrable_triggers(pg_locks)}};
END
$function$;

-- Whether the transaction has changed only temporary objects, emulated or true, as far as its locks show.
--
-- Locks on dropped relations are ignored. The drop of a permanent relation is still detected, because it emits a
-- logical message. A transaction that emits such a message also locks a rarely used catalog (message_mark) as a marker.
--
-- pg_table_is_visible() identifies dropped relations by returning null. Unlike a query of pg_class, it does not depend
-- on the transaction's snapshot.
CREATE OR REPLACE FUNCTION multimaster.changes_only_temporary() RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp {{plan_once}} AS $function$
BEGIN
  IF NOT {{has_had_temporary}} THEN RETURN false; END IF;
  IF {{LARGE_OBJECT_ROWS}} <> 0 THEN RETURN false; END IF;
  RETURN (
    WITH own AS MATERIALIZED (
      SELECT l.pid, l.relation, l.mode FROM pg_locks l WHERE l.pid = pg_backend_pid() AND l.locktype = 'relation')
    SELECT NOT EXISTS (
      SELECT FROM own l LEFT JOIN pg_class c ON c.oid = l.relation LEFT JOIN pg_namespace n ON n.oid = c.relnamespace
      WHERE l.relation = '{{message_mark}}'::regclass
        OR l.mode NOT IN ('AccessShareLock', 'SIReadLock') AND l.relation >= 16384
          AND l.relation <> 'multimaster.sequence_move'::regclass
          AND pg_table_is_visible(l.relation) IS NOT NULL
          AND (n.oid IS NULL OR n.oid <> pg_my_temp_schema() AND n.nspname NOT LIKE 'pg\_toast\_temp\_%')
    ) AND NOT {{has_deferrable_triggers(own)}});
END
$function$;

-- Whether the relation is an emulated temporary table on which VACUUM could use parallel workers, which requires two or
-- more indexes. If so, raises the warning that PostgreSQL gives for a true temporary table, and the caller disables the
-- workers (session/features/jobs/vacuum.ts).
CREATE OR REPLACE FUNCTION multimaster.vacuums_without_workers(relation regclass) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  found_name name := (SELECT c.relname FROM pg_class c
    WHERE c.oid = relation AND c.relnamespace = pg_my_temp_schema() AND c.relpersistence = 'u'
      AND (SELECT count(*) FROM pg_index i WHERE i.indrelid = c.oid) > 1);
BEGIN
  IF found_name IS NULL THEN RETURN false; END IF;
  RAISE WARNING 'disabling parallel option of vacuum on "%" --- cannot vacuum temporary tables in parallel', found_name;
  RETURN true;
END
$function$;

-- @grants

GRANT EXECUTE ON FUNCTION multimaster.open_temporary_schema() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.enter_temporary_schema() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.leave_temporary_schema() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.has_other_kind(regclass[]) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.note_filled(boolean, bigint) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.vacuums_without_workers(regclass) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.create_temporary_table(text, text, text, text, text, text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.create_temporary_sequence(text, text, text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.create_temporary_view(text, text, text, text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.has_own_temporary() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.has_temporary_parent() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.open_view_workshop(text, boolean) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.close_view_workshop(text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.refuse_mixed(oid) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.has_pending_triggers() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.changes_only_temporary() TO PUBLIC;

-- @define has_deferrable_triggers(locks)
-- The result of has_pending_triggers(). `locks` is pg_locks or a copy, because each reading scans the whole lock table.
EXISTS (
  SELECT FROM pg_trigger t
  WHERE t.tgrelid = ANY (ARRAY(
      SELECT l.relation FROM {{locks}} l WHERE l.pid = pg_backend_pid() AND l.mode = 'RowExclusiveLock'))
    AND t.tgdeferrable AND NOT {{is_final_check}}
    AND (NOT t.tgisinternal
      OR (SELECT c.relnamespace FROM pg_class c WHERE c.oid = t.tgrelid LIMIT 1) = pg_my_temp_schema()))

-- @define temporary_relations
-- A FROM item with the pg_class rows `c` of the session's temporary relations, except indexes. They are found through
-- pg_depend, because pg_class has no index that begins with the schema.
(SELECT s.classid, s.objid FROM pg_depend s
  WHERE s.refclassid = 'pg_namespace'::regclass AND s.refobjid = pg_my_temp_schema() OFFSET 0) member,
LATERAL (SELECT r.* FROM pg_class r WHERE member.classid = 'pg_class'::regclass AND r.oid = member.objid OFFSET 0) c

-- @define refuse_entered_schema
-- A PL/pgSQL statement for the probe at COMMIT, which works under any search_path. It fails if the temporary schema
-- still has the name that enter_temporary_schema() gave it. Under that name the schema would outlive its session, on
-- this node only.
IF EXISTS (
    SELECT FROM pg_catalog.pg_namespace n
    WHERE n.oid OPERATOR(pg_catalog.=) pg_catalog.pg_my_temp_schema()
      AND NOT pg_catalog.starts_with(n.nspname::pg_catalog.text, 'pg_temp_')
  ) THEN
    RAISE insufficient_privilege USING MESSAGE = 'cannot commit while the temporary schema is renamed';
  END IF;

-- @define has_temporary_schema
-- Whether the transaction's snapshot shows the session's temporary schema. Emulating a temporary object requires an
-- update of the schema's pg_namespace row. If the row is not visible, a true temporary object is created.
EXISTS (
  SELECT FROM pg_catalog.pg_namespace n WHERE n.oid OPERATOR(pg_catalog.=) pg_catalog.pg_my_temp_schema())
