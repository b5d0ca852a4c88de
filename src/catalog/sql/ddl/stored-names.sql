-- A row is sent with its table's qualified name, and with its values as text. Three kinds of statement change the
-- meaning of those without locking the table: the rename of a schema, the rename of an enum label, and a change of a
-- row type's attributes. An event trigger therefore locks the tables, on the origin and in a replay. Every writer then
-- commits before the statement, or writes after its commit.
--
-- The mode is EXCLUSIVE, because row locks are sent in the same way as rows.

-- @install

-- Returns the tables that store values of a type, also within arrays, domains, ranges and row types.
CREATE OR REPLACE FUNCTION multimaster.tables_storing(type oid) RETURNS oid[]
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp {{plan_by_key}} AS $function$
BEGIN
  RETURN ARRAY(
    WITH RECURSIVE containers (type_oid, relation) AS (
      SELECT type, NULL::oid
      UNION
      SELECT coalesce(c.reltype, d.objid), CASE c.relkind WHEN 'r' THEN c.oid END
      FROM containers t JOIN pg_depend d ON d.refclassid = 'pg_type'::regclass AND d.refobjid = t.type_oid
        LEFT JOIN pg_class c ON d.classid = 'pg_class'::regclass AND d.objsubid > 0 AND c.oid = d.objid
      WHERE d.classid = 'pg_type'::regclass OR c.reltype <> 0
    )
    SELECT t.relation FROM containers t WHERE t.relation IS NOT NULL);
END
$function$;

-- Returns the relations in a schema, or the tables that store a type or a relation's row type.
CREATE OR REPLACE FUNCTION multimaster.relations_naming(catalog oid, object oid) RETURNS oid[]
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp {{plan_by_key}} AS $function$
BEGIN
  CASE catalog
    WHEN 'pg_namespace'::regclass THEN RETURN ARRAY(
      SELECT d.objid FROM pg_depend d WHERE d.refclassid = catalog AND d.refobjid = object
        AND d.classid::bigint = 'pg_class'::regclass::bigint);
    WHEN 'pg_type'::regclass THEN RETURN multimaster.tables_storing(object);
    WHEN 'pg_class'::regclass THEN
      RETURN multimaster.tables_storing((SELECT c.reltype FROM pg_class c WHERE c.oid = object));
    ELSE RETURN '{}';
  END CASE;
END
$function$;

-- Locks the replicated tables among `relations`. A writer may use them in any order, and must not get a deadlock error
-- from locks that one server would not take. So this function waits without limit only while it holds none of them. If
-- it cannot get the others within half of deadlock_timeout, it releases all, and begins with the table that was in use.
CREATE OR REPLACE FUNCTION multimaster.exclude_writers(relations oid[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_by_key}} AS $function$
DECLARE
  tables regclass[] := multimaster.ask_latest(format($query$SELECT ARRAY(
    SELECT c.oid FROM {{relations_of(%L::oid[])}} WHERE c.relkind = 'r' AND c.relpersistence = 'p' ORDER BY 1)
  $query$, relations));
  client_timeout text := current_setting('lock_timeout');
  relation regclass := tables[1];
  deadline timestamptz;
  name text;
BEGIN
  IF relation IS NULL THEN RETURN; END IF;
  LOOP
    deadline := NULL;
    BEGIN
      FOREACH relation IN ARRAY relation || tables LOOP
        CONTINUE WHEN pg_relation_filenode(relation) IS NULL;
        name := relation;
        EXECUTE format('LOCK TABLE ONLY %s IN EXCLUSIVE MODE', name);
        deadline := coalesce(deadline, clock_timestamp() + current_setting('deadlock_timeout')::interval / 2);
        PERFORM set_config('lock_timeout',
          greatest(1, 1000 * extract(epoch FROM deadline - clock_timestamp()))::int::text, true);
      END LOOP;
      PERFORM set_config('lock_timeout', client_timeout, true);
      RETURN;
    EXCEPTION
      WHEN lock_not_available THEN IF deadline IS NULL THEN RAISE; END IF;
      -- The table was dropped or renamed during the wait. The next round skips it, or uses its new name.
      WHEN undefined_table OR invalid_schema_name THEN IF relation::text = name THEN RAISE; END IF;
    END;
  END LOOP;
END
$function$;

-- Called by an event trigger after ALTER SCHEMA, ALTER TYPE or ALTER TABLE. Event triggers do not report subcommands,
-- so the absence of a key word rules out the harmless ones, such as OWNER TO and ADD VALUE.
CREATE OR REPLACE FUNCTION multimaster.protect_stored_names() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lc_messages = 'C' {{plan_by_key}} AS $function$
DECLARE
  altered record;
  relations oid[];
  called text;
BEGIN
  FOR altered IN SELECT DISTINCT c.classid, c.objid FROM pg_event_trigger_ddl_commands() c LOOP
    relations :=
      multimaster.ask_latest(format('SELECT multimaster.relations_naming(%L, %L)', altered.classid, altered.objid));
    CONTINUE WHEN relations = '{}';
    GET DIAGNOSTICS called = PG_CONTEXT;
    -- The call stack lacks the text of an SQL function, and of an extension's script.
    CONTINUE WHEN concat(current_query_here(), ' ', called) !~* concat('\nSQL function|\m(extension|',
      CASE altered.classid WHEN 'pg_class'::regclass THEN 'add|drop' ELSE 'rename' END, ')\M');
    PERFORM multimaster.exclude_writers(relations);
    -- The new attribute of a row type may need the trigger.
    IF altered.classid = 'pg_class'::regclass AND multimaster.is_active() THEN
      PERFORM multimaster.fix_exact(c.oid) FROM {{relations_of(relations)}} WHERE c.relpersistence = 'p';
    END IF;
    -- An allocation of a sequence block is sent with the sequence's qualified name, and locks one of these rows.
    PERFORM FROM multimaster.sequence_block b WHERE b.sequence = ANY (relations) FOR UPDATE;
  END LOOP;
END
$function$;

-- Called by an event trigger after a change of a function, or of a text search configuration or dictionary. A replay
-- evaluates generated columns and CHECK constraints again, so this locks the tables in which those use the object.
CREATE OR REPLACE FUNCTION multimaster.protect_expressions() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_once}} AS $function$
BEGIN
  PERFORM multimaster.exclude_writers(ARRAY(
    WITH RECURSIVE users (catalog, object) AS (
      SELECT c.classid, c.objid FROM pg_event_trigger_ddl_commands() c WHERE c.schema_name <> 'multimaster'
      UNION
      SELECT d.* FROM users u, LATERAL (
        SELECT x.classid, x.objid FROM pg_depend x WHERE x.refclassid = u.catalog AND x.refobjid = u.object OFFSET 0) d
      WHERE u.catalog = ANY ('{pg_proc,pg_operator,pg_ts_config,pg_ts_dict}'::regclass[])
    )
    SELECT CASE u.catalog
      WHEN 'pg_constraint'::regclass THEN (
        SELECT k.conrelid FROM pg_constraint k WHERE k.oid = u.object AND k.contype = 'c')
      WHEN 'pg_attrdef'::regclass THEN (
        SELECT d.adrelid FROM pg_attrdef d WHERE d.oid = u.object
          AND (SELECT a.attgenerated FROM pg_attribute a WHERE a.attrelid = d.adrelid AND a.attnum = d.adnum) <> '')
    END FROM users u));
END
$function$;
