-- Decides whether a statement about a relation must run as the relation's owner (run-as.sql). Most tables cannot run
-- any code that an ordinary role has written, and the proxy then uses its own role, which is faster.
--
-- The decision is valid only as long as the relation is locked: in ROW EXCLUSIVE mode for writes, and in ROW SHARE mode
-- for queries. ROW SHARE alone would not keep CREATE INDEX or CREATE STATISTICS from adding a user's expression, so
-- `exclude_lockers` makes those statements take EXCLUSIVE.
--
-- The names in a statement must also keep referring to the same objects, but PostgreSQL renames schemas and types
-- without a lock. The empty tables `schema_names` and `type_names` exist to be locked instead.
--
-- An event trigger may run with an old snapshot, in which a new object is invisible. To be safe, an invisible object
-- counts as user code.

-- @install

CREATE TABLE IF NOT EXISTS multimaster.schema_names ();
CREATE TABLE IF NOT EXISTS multimaster.type_names ();

-- Returns the owner of the current database if "owner" is pg_database_owner, and otherwise "owner" itself.
CREATE OR REPLACE FUNCTION multimaster.true_owner(owner oid) RETURNS oid
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF owner <> 'pg_database_owner'::regrole THEN RETURN owner; END IF;
  RETURN (SELECT d.datdba FROM pg_database d WHERE d.datname = current_database() {{newest_version(d)}});
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.is_superuser(role oid) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN EXISTS (SELECT FROM pg_authid r WHERE r.oid = role AND r.rolsuper);
END
$function$;

-- Lists the table on which a job is about to create an expression index (features/jobs/index-build.ts). The rows are
-- not replicated.
CREATE TABLE IF NOT EXISTS multimaster.index_build (relation oid PRIMARY KEY);

-- Whether an expression tree can run a user's code. Only immutable built-in or C functions that PUBLIC may execute are
-- harmless. Being built in is not enough: query_to_xml(), for example, runs any query.
CREATE OR REPLACE FUNCTION multimaster.is_user_expression(tree text) RETURNS boolean
LANGUAGE plpgsql STABLE STRICT SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN tree ~ '[{]SQLVALUEFUNCTION '
    OR EXISTS (
      SELECT FROM regexp_matches(tree, ':(?:op)?funcid ([0-9]+)', 'g') m
      WHERE coalesce((
        SELECT bool_or(p.provolatile <> 'i' OR NOT has_function_privilege('public', p.oid, 'EXECUTE')
          OR p.oid >= 16384 AND (l.lanname NOT IN ('c', 'internal') OR NOT r.rolsuper))
        FROM pg_proc p JOIN pg_language l ON l.oid = p.prolang JOIN pg_authid r ON r.oid = p.proowner
        WHERE p.oid = m[1]::oid), true))
    OR EXISTS (
      SELECT FROM regexp_matches(tree, ':(?:consttype|resulttype|row_typeid|array_typeid) ([0-9]{5,})', 'g') m
      WHERE multimaster.is_user_type(m[1]::oid));
END
$function$;

-- Whether using a type can run a user's code. Any type of an ordinary role counts, because its owner can add a
-- constraint, an attribute or a cast without locking the tables that use it. Enums are exempt, because replay uses none
-- of their casts.
CREATE OR REPLACE FUNCTION multimaster.is_user_type(type oid) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  t pg_type;
BEGIN
  IF type < 16384 THEN RETURN false; END IF;
  SELECT * INTO t FROM pg_type x WHERE x.oid = type;
  IF t.typtype = 'e' THEN RETURN false; END IF;
  RETURN NOT multimaster.is_superuser(t.typowner)
    OR t.typtype IN ('r', 'm')
    OR multimaster.is_user_type(t.typbasetype) OR multimaster.is_user_type(t.typelem)
    OR EXISTS (SELECT FROM pg_attribute a WHERE a.attrelid = t.typrelid AND multimaster.is_user_type(a.atttypid))
    OR EXISTS (SELECT FROM pg_constraint k WHERE k.contypid = type AND multimaster.is_user_expression(k.conbin::text));
END
$function$;

-- Whether a statement about the relation can run a user's code. "columns" is the column list of an INSERT, or null if
-- the statement inserts nothing. The defaults of the listed columns are ignored, because the INSERT does not evaluate
-- them.
CREATE OR REPLACE FUNCTION multimaster.has_user_code(relation regclass, columns name[] DEFAULT NULL) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
{{plan_by_key}} AS $function$
BEGIN
  RETURN (SELECT c.relkind NOT IN ('r', 'm') FROM pg_class c WHERE c.oid = relation)
    OR relation::oid IN (SELECT b.relation FROM multimaster.index_build b)
    OR EXISTS (
      SELECT FROM pg_attribute a WHERE a.attrelid = relation
        AND CASE WHEN a.atttypid >= 16384 THEN multimaster.is_user_type(a.atttypid) END)
    OR EXISTS (
      SELECT FROM pg_trigger t WHERE t.tgrelid = relation AND t.tgenabled IN ('A', 'R')
        AND NOT {{sets_identity}}
        AND NOT (t.tgisinternal AND t.tgfoid = 'unique_key_recheck'::regproc AND t.tgqual IS NULL))
    OR EXISTS (SELECT FROM pg_rewrite r WHERE r.ev_class = relation AND r.ev_enabled IN ('A', 'R'))
    OR EXISTS (SELECT FROM ({{relation_expressions}} OFFSET 0
    ) e (tree) WHERE multimaster.is_user_expression(e.tree));
END
$function$;

-- Returns the role that must run statements about the relation, or null if the proxy's own role is safe.
CREATE OR REPLACE FUNCTION multimaster.role_for(relation regclass, columns name[] DEFAULT NULL) RETURNS name
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  owner name := (
    SELECT r.rolname FROM pg_class c JOIN pg_authid r ON r.oid = c.relowner WHERE c.oid = relation AND NOT r.rolsuper);
BEGIN
  IF owner IS NULL THEN RETURN NULL; END IF;
  RETURN CASE WHEN multimaster.has_user_code(relation, columns) THEN owner END;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.type_names_of(relation regclass) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN (SELECT coalesce(string_agg(a.atttypid::regtype::text, ',' ORDER BY a.attnum), '') FROM pg_attribute a
    WHERE a.attrelid = relation AND a.atttypid >= 16384);
END
$function$;

-- Confirms that "role", which replay has cached, is still the right role for statements about the relation. Null means
-- the proxy's role. Fails if the relation needs a different role, or if the names of its column types differ from
-- "types".
--
-- The function is declared IMMUTABLE so that a prepared statement calls it only during planning. PostgreSQL plans the
-- statement again after a schema is renamed, and after any change of the relation or of the table "watched".
CREATE OR REPLACE FUNCTION multimaster.check_role(relation regclass, columns name[], role name, types text DEFAULT NULL,
  watched regclass DEFAULT NULL) RETURNS boolean
LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF multimaster.is_role_for(relation, columns, role, types) THEN RETURN true; END IF;
  RETURN multimaster.raise_changed(relation);
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.raise_changed(relation regclass) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RAISE EXCEPTION 'table % or a role was changed during the replay', relation USING ERRCODE = '{{ROLE_CHANGED}}';
END
$function$;

-- The test behind check_role(). It is a separate, volatile function so that it takes a new snapshot after the relation
-- has been locked.
CREATE OR REPLACE FUNCTION multimaster.is_role_for(relation regclass, columns name[], role name, types text)
RETURNS boolean LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  needed name := multimaster.role_for(relation, columns);
BEGIN
  RETURN coalesce(needed = role, needed IS NULL) AND coalesce(multimaster.type_names_of(relation) = types, true);
END
$function$;

-- Called by an event trigger after a statement that may have renamed a schema or type, or added a user's expression to
-- a table. Takes a lock that conflicts with the replays that rely on the old names or definition.
--
-- No lock is taken for CREATE INDEX CONCURRENTLY, because the job that runs it deals with those replays. That statement
-- is recognized by its locks: unlike plain CREATE INDEX, it holds no ACCESS EXCLUSIVE lock on the new index at this
-- point.
CREATE OR REPLACE FUNCTION multimaster.exclude_lockers(tag text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  relation regclass;
BEGIN
  IF tag !~ '^CREATE' THEN
    relation := (
      SELECT CASE c.object_type WHEN 'type' THEN 'multimaster.type_names' ELSE 'multimaster.schema_names' END
      FROM pg_event_trigger_ddl_commands() c
      WHERE NOT multimaster.is_superuser(multimaster.true_owner(CASE c.object_type
        WHEN 'schema' THEN (SELECT n.nspowner FROM pg_namespace n WHERE n.oid = c.objid {{newest_version(n)}})
        WHEN 'extension' THEN (SELECT e.extowner FROM pg_extension e WHERE e.oid = c.objid {{newest_version(e)}})
        WHEN 'type' THEN (SELECT t.typowner FROM pg_type t WHERE t.oid = c.objid {{newest_version(t)}}) END))
        -- Adding a label to an enum does not change its pg_type row, and needs no lock.
        AND (c.object_type IN ('schema', 'extension') OR c.object_type = 'type' AND EXISTS (
          SELECT FROM pg_type t WHERE t.oid = c.objid AND t.typtype = 'e' AND {{is_own_row(t)}}))
      LIMIT 1);
    IF relation IS NULL THEN RETURN; END IF;
    EXECUTE format('LOCK TABLE %s IN EXCLUSIVE MODE', relation);
    -- This no-op update invalidates the plans that call check_role().
    UPDATE pg_class c SET relname = c.relname WHERE c.oid = relation;
    PERFORM multimaster.explain_locks('{pg_class}');
    RETURN;
  END IF;
  FOR relation IN
    SELECT i.indrelid FROM pg_event_trigger_ddl_commands() c,
      LATERAL (SELECT * FROM pg_index WHERE indexrelid = c.objid OFFSET 0) i
    WHERE c.classid = 'pg_class'::regclass AND CASE
      WHEN multimaster.is_user_expression(concat(i.indexprs, i.indpred)) THEN EXISTS (
        SELECT FROM pg_locks l
        WHERE l.pid = pg_backend_pid() AND l.relation = c.objid AND l.mode = 'AccessExclusiveLock')
      END
    UNION SELECT s.stxrelid FROM pg_event_trigger_ddl_commands() c JOIN pg_statistic_ext s ON s.oid = c.objid
    WHERE c.classid = 'pg_statistic_ext'::regclass AND multimaster.is_user_expression(s.stxexprs::text)
  LOOP
    CONTINUE WHEN (
      SELECT c.relkind NOT IN ('r', 'p') OR multimaster.is_superuser(c.relowner) FROM pg_class c
      WHERE c.oid = relation {{newest_version(c)}});
    EXECUTE format('LOCK TABLE %s IN EXCLUSIVE MODE', relation);
  END LOOP;
END
$function$;

-- @define relation_expressions
-- Every expression that PostgreSQL may evaluate when it plans a query of the relation or writes the columns.
SELECT k.conbin::text FROM pg_constraint k WHERE k.conrelid = relation
UNION ALL SELECT unnest(ARRAY[i.indexprs::text, i.indpred::text]) FROM pg_index i WHERE i.indrelid = relation
UNION ALL SELECT s.stxexprs::text FROM pg_statistic_ext s WHERE s.stxrelid = relation
UNION ALL SELECT p.partexprs::text FROM pg_partitioned_table p
  WHERE p.partrelid IN (SELECT pg_partition_ancestors(relation))
UNION ALL SELECT d.adbin::text FROM pg_attrdef d JOIN pg_attribute a ON a.attrelid = d.adrelid AND a.attnum = d.adnum
  WHERE d.adrelid = relation AND (a.attgenerated <> '' OR a.attname <> ALL (columns))
