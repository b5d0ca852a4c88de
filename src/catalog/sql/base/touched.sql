-- Fragments with which a function reads only the catalog rows that concern its transaction.

-- @define plan_by_key
-- SET clauses that make a function's queries look rows up by key. The planner would scan a small catalog, and a session
-- keeps that plan as the catalog grows. It also expects many rows from pg_locks, and would hash a whole catalog to join
-- them. The settings apply to callees too, so the function must not run a client's statements.
SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off

-- @define plan_by_default
-- SET clauses that undo `plan_by_key` and `plan_once`, for a callee whose statements may run users' code. That code
-- would otherwise get poor plans, and keep them for the rest of the session.
SET enable_seqscan = on SET enable_hashjoin = on SET enable_mergejoin = on SET enable_material = on
SET plan_cache_mode = auto

-- @define small_hash_tables
-- A SET clause for a recursive query of which the planner expects far too many rows. Each execution would clear a hash
-- table of several megabytes.
SET work_mem = '128kB'

-- @define relations_in_use
-- An array with the OIDs of the relations that the transaction may have written, created or altered.
ARRAY(SELECT l.relation FROM pg_locks l WHERE {{is_in_use(l)}})

-- @define is_in_use(lock)
-- Whether a row of pg_locks shows such a relation.
{{lock}}.pid = pg_backend_pid() AND {{lock}}.locktype = 'relation'
  AND {{lock}}.mode NOT IN ('AccessShareLock', 'RowShareLock', 'SIReadLock')

-- @define flush_counts
-- PL/pgSQL for a transaction of the proxy that changes catalogs in a client's session. Unless its counts of changed
-- rows are flushed when it ends, they make the session's next commit search those catalogs.
PERFORM pg_stat_force_next_flush();

-- @define temporary_objects_in(catalog)
-- An array with the OIDs of a catalog's objects in the session's temporary schema. Most catalogs have no index that
-- begins with the schema, so the objects are found in pg_depend. The casts keep the planner from searching by classid.
ARRAY(
  SELECT d.objid FROM pg_depend d
  WHERE d.refclassid = 'pg_namespace'::regclass AND d.refobjid = pg_my_temp_schema()
    AND d.classid::bigint = '{{catalog}}'::regclass::bigint)

-- @export keys_referencing(tables)
-- FROM and WHERE clauses for the foreign keys `k` that reference one of an array of tables. The keys are found in
-- pg_depend, because pg_constraint has no index on confrelid.
pg_catalog.pg_constraint k WHERE k.confrelid = ANY ({{tables}}) AND k.oid = ANY (ARRAY(
  SELECT d.objid FROM pg_catalog.pg_depend d
  WHERE d.refclassid = 'pg_catalog.pg_class'::pg_catalog.regclass AND d.refobjid = ANY ({{tables}})))
