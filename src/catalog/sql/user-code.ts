import type { CatalogModule } from '../module.ts';

/** Of the error by which `check_role` reports that a table has changed since the proxy chose a role for it. */
export const ROLE_CHANGED = 'PGMM4';

const FIRST_USER_OID = 16384;

/** Every expression that PostgreSQL may evaluate when it plans a query of the relation or writes the columns. */
const EXPRESSIONS = `
    SELECT k.conbin::text FROM pg_constraint k WHERE k.conrelid = relation
    UNION ALL SELECT unnest(ARRAY[i.indexprs::text, i.indpred::text]) FROM pg_index i WHERE i.indrelid = relation
    UNION ALL SELECT s.stxexprs::text FROM pg_statistic_ext s WHERE s.stxrelid = relation
    UNION ALL SELECT p.partexprs::text FROM pg_partitioned_table p
      WHERE p.partrelid IN (SELECT pg_partition_ancestors(relation))
    UNION ALL SELECT d.adbin::text FROM pg_attrdef d JOIN pg_attribute a ON a.attrelid = d.adrelid AND a.attnum = d.adnum
      WHERE d.adrelid = relation AND (a.attgenerated <> '' OR a.attname <> ALL (columns))`;

/**
 * Decides whether a statement about a relation needs run-as.ts. Most tables reach no code that an ordinary role can
 * have written, and the proxy then uses its own role, which is faster.
 *
 * The answer is valid only while the relation is locked. ROW SHARE suffices for queries, because `exclude_lockers`
 * raises the lock of the statements that add an expression under a weaker one. Writes need ROW EXCLUSIVE.
 */
export const USER_CODE: CatalogModule = {
  install: `
-- Only immutable C functions that everybody may call are harmless: query_to_xml() is built in, and runs any query.
CREATE OR REPLACE FUNCTION multimaster.is_user_expression(tree text) RETURNS boolean
LANGUAGE plpgsql STABLE STRICT SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN tree ~ '[{]SQLVALUEFUNCTION '
    OR EXISTS (
      SELECT FROM regexp_matches(tree, ':(?:op)?funcid ([0-9]+)', 'g') m
      WHERE (
        SELECT p.provolatile <> 'i' OR NOT has_function_privilege('public', p.oid, 'EXECUTE')
          OR p.oid >= ${FIRST_USER_OID} AND (l.lanname NOT IN ('c', 'internal') OR NOT r.rolsuper)
        FROM pg_proc p JOIN pg_language l ON l.oid = p.prolang JOIN pg_authid r ON r.oid = p.proowner
        WHERE p.oid = m[1]::oid))
    OR EXISTS (
      SELECT FROM regexp_matches(tree, ':(?:consttype|resulttype|row_typeid|array_typeid) ([0-9]{5,})', 'g') m
      WHERE multimaster.is_user_type(m[1]::oid));
END
$function$;

-- An owner can add a constraint, an attribute or a cast to a type without locking the tables that use it. The
-- statements of replay use no cast of an enum.
CREATE OR REPLACE FUNCTION multimaster.is_user_type(type oid) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  t pg_type;
BEGIN
  IF type < ${FIRST_USER_OID} THEN RETURN false; END IF;
  SELECT * INTO t FROM pg_type x WHERE x.oid = type;
  IF t.typtype = 'e' THEN RETURN false; END IF;
  RETURN NOT (SELECT r.rolsuper FROM pg_authid r WHERE r.oid = t.typowner)
    OR t.typtype IN ('r', 'm')
    OR multimaster.is_user_type(t.typbasetype) OR multimaster.is_user_type(t.typelem)
    OR EXISTS (SELECT FROM pg_attribute a WHERE a.attrelid = t.typrelid AND multimaster.is_user_type(a.atttypid))
    OR EXISTS (SELECT FROM pg_constraint k WHERE k.contypid = type AND multimaster.is_user_expression(k.conbin::text));
END
$function$;

-- "columns" are those that an INSERT names; null if the statement inserts nothing.
CREATE OR REPLACE FUNCTION multimaster.has_user_code(relation regclass, columns name[] DEFAULT NULL) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan AS $function$
BEGIN
  RETURN (SELECT c.relkind NOT IN ('r', 'm') FROM pg_class c WHERE c.oid = relation)
    OR EXISTS (
      SELECT FROM pg_attribute a WHERE a.attrelid = relation
        AND CASE WHEN a.atttypid >= ${FIRST_USER_OID} THEN multimaster.is_user_type(a.atttypid) END)
    OR EXISTS (
      SELECT FROM pg_trigger t WHERE t.tgrelid = relation AND t.tgenabled IN ('A', 'R')
        AND NOT (t.tgisinternal AND t.tgfoid = 'unique_key_recheck'::regproc))
    OR EXISTS (SELECT FROM pg_rewrite r WHERE r.ev_class = relation AND r.ev_enabled IN ('A', 'R'))
    OR EXISTS (SELECT FROM (${EXPRESSIONS} OFFSET 0
    ) e (tree) WHERE multimaster.is_user_expression(e.tree));
END
$function$;

-- Returns the role that must run statements about the relation, or null if the proxy may.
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

-- Fails if the role is no longer safe for the relation: its owner is, and the proxy (null) may be. It is declared
-- IMMUTABLE so that a prepared statement calls it only when it is planned, which it is after each change of the relation.
CREATE OR REPLACE FUNCTION multimaster.check_role(relation regclass, columns name[], role name) RETURNS boolean
LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF multimaster.is_role_for(relation, columns, role) THEN RETURN true; END IF;
  RAISE EXCEPTION 'table % was changed during the replay', relation USING ERRCODE = '${ROLE_CHANGED}';
END
$function$;

-- It is volatile in order to take a new snapshot, after the lock.
CREATE OR REPLACE FUNCTION multimaster.is_role_for(relation regclass, columns name[], role name) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN coalesce(multimaster.role_for(relation, columns) = role, multimaster.role_for(relation, columns) IS NULL);
END
$function$;

-- For the event trigger of CREATE INDEX and CREATE STATISTICS, whose locks do not conflict with ROW SHARE. A
-- concurrent build, which no longer has the lock of a new index, is left to its job.
CREATE OR REPLACE FUNCTION multimaster.exclude_lockers() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  relation regclass;
BEGIN
  FOR relation IN
    SELECT i.indrelid FROM pg_event_trigger_ddl_commands() c JOIN pg_index i ON i.indexrelid = c.objid
    WHERE c.classid = 'pg_class'::regclass AND CASE
      WHEN multimaster.is_user_expression(concat(i.indexprs, i.indpred)) THEN EXISTS (
        SELECT FROM pg_locks l WHERE l.pid = pg_backend_pid() AND l.relation = c.objid AND l.mode = 'AccessExclusiveLock')
      END
    UNION SELECT s.stxrelid FROM pg_event_trigger_ddl_commands() c JOIN pg_statistic_ext s ON s.oid = c.objid
    WHERE c.classid = 'pg_statistic_ext'::regclass AND multimaster.is_user_expression(s.stxexprs::text)
  LOOP
    CONTINUE WHEN (SELECT c.relkind NOT IN ('r', 'p') FROM pg_class c WHERE c.oid = relation);
    CONTINUE WHEN multimaster.role_for(relation) IS NULL;
    EXECUTE format('LOCK TABLE %s IN EXCLUSIVE MODE', relation);
  END LOOP;
END
$function$;
`,
};
