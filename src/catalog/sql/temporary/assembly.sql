-- Creates an emulated temporary table (tables.sql) without renaming the temporary schema. Any change of pg_namespace
-- discards the cached plans of every session in the database, and the walsender's descriptions of all tables.
--
-- The table is _assembled_ in two steps. A superuser's function creates a table without columns, and moves it into the
-- temporary schema. ALTER TABLE then adds the client's columns and constraints, with the client's privileges and search
-- path. sql/temporary-columns.ts decides for which definitions that gives the same table as CREATE TABLE.

-- @install

-- Gives a table without columns its name and owner, and moves it into the session's temporary schema, which ALTER TABLE
-- refuses to do. The rows are updated by ctid, so that a cached plan locks no index for writing.
CREATE OR REPLACE FUNCTION multimaster.move_empty_table(relation oid, new_name name, new_owner oid) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_once}} SET enable_tidscan = on AS $function$
DECLARE
  next_type oid;
  type_name name;
BEGIN
  UPDATE pg_class SET relname = new_name, relnamespace = pg_my_temp_schema(), relowner = new_owner
  WHERE ctid = (SELECT c.ctid FROM pg_class c WHERE c.oid = relation) RETURNING reltype INTO next_type;
  FOREACH type_name IN ARRAY ARRAY[new_name, ('_' || new_name)::name] LOOP
    UPDATE pg_type SET typname = type_name, typnamespace = pg_my_temp_schema(), typowner = new_owner
    WHERE ctid = (SELECT t.ctid FROM pg_type t WHERE t.oid = next_type) RETURNING typarray INTO next_type;
  END LOOP;
  UPDATE pg_depend SET refobjid = pg_my_temp_schema() WHERE ctid = (
    SELECT d.ctid FROM (
      SELECT x.ctid, x.refclassid FROM pg_depend x
      WHERE x.classid = 'pg_class'::regclass AND x.objid = relation OFFSET 0
    ) d WHERE d.refclassid = 'pg_namespace'::regclass);
END
$function$;

-- Creates an emulated temporary table without columns, which the session's role owns.
CREATE OR REPLACE FUNCTION multimaster.create_empty_temporary(new_name name, at_commit text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lc_messages = 'C'
{{plan_once}} AS $function$
DECLARE
  caller name := {{session_role}};
  new_owner oid := (pg_get_object_address('role', ARRAY[caller::text], '{}')).objid;
  staged text := 'multimaster.temporary_' || pg_current_xact_id();
  relation oid;
  called text;
BEGIN
  -- Only assemble_temporary_table() can see that the current role is the session's role, so it must be the only caller
  -- on the stack. Another role's function could otherwise create a table in the name of the session's role.
  GET DIAGNOSTICS called = PG_CONTEXT;
  IF called !~ '^[^\n]*\nSQL statement "SELECT multimaster\.create_empty_temporary\([^\n]*\n'
      'PL/pgSQL function multimaster\.assemble_temporary_table\([^\n]*$'
    OR NOT has_database_privilege(new_owner, current_database(), 'TEMPORARY')
  THEN
    RAISE insufficient_privilege USING MESSAGE = 'permission denied for function create_empty_temporary';
  END IF;
  IF EXISTS (
    SELECT FROM pg_default_acl a
    WHERE a.defaclrole IN (new_owner, to_regrole(quote_ident(current_user))) AND a.defaclobjtype = 'r'
      AND a.defaclnamespace IN (0, 'multimaster'::regnamespace, pg_my_temp_schema())
  ) THEN
    RAISE feature_not_supported USING MESSAGE = 'cannot assemble a temporary table that has default privileges';
  END IF;
  PERFORM multimaster.refuse_catalog_writes(), multimaster.tell_owners(), pg_stat_force_next_flush();
  PERFORM FROM multimaster.begun;
  -- Under EXPLAIN ANALYZE, the statement fires no event trigger.
  EXECUTE format('EXPLAIN (ANALYZE, TIMING off) CREATE UNLOGGED TABLE %s AS SELECT WHERE false', staged);
  relation := staged::regclass;
  -- Planning an UPDATE locks the catalog's indexes, and refuse_catalog_writes() recognizes a client's direct write by
  -- those locks. So the statements are planned in a subtransaction whose rollback releases them.
  BEGIN
    PERFORM multimaster.move_empty_table(0, new_name, new_owner);
    RAISE no_data_found;
  EXCEPTION WHEN no_data_found THEN
    PERFORM multimaster.move_empty_table(relation, new_name, new_owner);
  END;
  IF EXISTS (
    SELECT FROM pg_locks l WHERE l.pid = pg_backend_pid() AND l.mode = 'RowExclusiveLock'
      AND l.relation IN ('pg_class_oid_index'::regclass, 'pg_type_oid_index'::regclass)
  ) THEN
    RAISE object_in_use USING MESSAGE = 'cannot assemble a temporary table while catalog indexes are locked';
  END IF;
  IF caller <> current_user THEN
    DELETE FROM pg_shdepend d
    WHERE d.dbid = {{own_database_oid}} AND d.classid = 'pg_class'::regclass AND d.objid = relation;
    -- PostgreSQL records no dependency on a built-in role.
    INSERT INTO pg_shdepend (dbid, classid, objid, objsubid, refclassid, refobjid, deptype)
    SELECT {{own_database_oid}}, 'pg_class'::regclass, relation, 0, 'pg_authid'::regclass, new_owner, 'o'
    WHERE new_owner >= 12000;
  END IF;
  IF at_commit <> '' THEN PERFORM multimaster.set_on_commit(relation, at_commit); END IF;
  -- These locks mark the writes as the proxy's even after RESET ALL; see explain_locks().
  LOCK TABLE pg_class, pg_type, pg_depend IN ROW SHARE MODE;
  PERFORM set_config('multimaster.has_temporary', 'on', false), multimaster.note_owners(),
    multimaster.note_catalog_locks();
END
$function$;

-- Replaces a client's CREATE TEMPORARY TABLE, and runs with the client's privileges and search path. "actions" are the
-- subcommands of ALTER TABLE that define the table. Returns false, having changed nothing, if the caller must use
-- create_temporary_table() instead.
CREATE OR REPLACE FUNCTION multimaster.assemble_temporary_table(name text, if_not_exists boolean, at_commit text,
  actions text) RETURNS boolean
LANGUAGE plpgsql AS $function$
DECLARE
  own pg_catalog.text := pg_catalog.concat('pg_temp.', pg_catalog.quote_ident(name));
BEGIN
  -- Event triggers of users and DEBUG messages would show ALTER TABLE in place of the client's command.
  IF {{has_user_event_triggers}} OR pg_catalog.starts_with(pg_catalog.current_setting('client_min_messages'), 'debug')
    OR NOT {{has_temporary_schema}} OR current_user OPERATOR(pg_catalog.<>) {{session_role}}
    OR pg_catalog.current_setting('default_tablespace') OPERATOR(pg_catalog.<>) ''
    OR pg_catalog.current_setting('transaction_read_only')::boolean
    OR NOT pg_catalog.has_database_privilege(pg_catalog.current_database(), 'TEMPORARY')
  THEN RETURN false; END IF;
  IF pg_catalog.to_regclass(own) IS NOT NULL THEN
    IF if_not_exists THEN
      RAISE NOTICE 'relation "%" already exists, skipping', name USING ERRCODE = 'duplicate_table';
    END IF;
    RETURN if_not_exists;
  END IF;
  IF {{has_had_true_temporary}} THEN
    IF multimaster.has_temporary_parent() THEN RETURN false; END IF;
  END IF;
  BEGIN
    PERFORM multimaster.create_empty_temporary(name::pg_catalog.name, at_commit);
    PERFORM pg_catalog.set_config('multimaster.quiet', 'on', true);
    EXECUTE pg_catalog.concat('/* pgmm */ ALTER TABLE ', own, ' ', actions);
    PERFORM pg_catalog.set_config('multimaster.quiet', '', true);
  EXCEPTION
    WHEN transaction_rollback OR lock_not_available THEN RAISE;
    -- If the definition is at fault, CREATE TABLE fails too, with the message and position that the client expects.
    WHEN OTHERS THEN RETURN false;
  END;
  RETURN true;
END
$function$;

-- @grants

GRANT EXECUTE ON FUNCTION multimaster.create_empty_temporary(name, text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.assemble_temporary_table(text, boolean, text, text) TO PUBLIC;

-- @define session_role
-- The role that the session has outside SECURITY DEFINER functions. Works with any search_path.
(CASE WHEN pg_catalog.current_setting('role') OPERATOR(pg_catalog.=) 'none' THEN session_user
  ELSE pg_catalog.current_setting('role')::pg_catalog.name END)

-- @define has_user_event_triggers
-- Whether the database has an enabled event trigger other than the proxy's. Works with any search_path.
EXISTS (SELECT FROM pg_catalog.pg_event_trigger e WHERE e.evtenabled OPERATOR(pg_catalog.<>) 'D'
  AND e.evtname OPERATOR(pg_catalog.<>) ALL (ARRAY[{{TRIGGER_NAMES}}]::pg_catalog.name[]))

-- @define own_database_oid
(SELECT b.oid FROM pg_database b WHERE b.datname = current_database())
