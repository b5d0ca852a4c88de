-- Lets the probe distinguish a schema change from the catalog changes of creating, truncating or dropping a temporary
-- table. Only a schema change needs the searches for new tables, locked row types and digests.

-- @install

-- Whether the transaction has changed the definition of no permanent object. The caller must know that the session has
-- announced no schema statement. Raises the errors of refuse_catalog_writes().
CREATE OR REPLACE FUNCTION multimaster.defines_only_temporary() RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp {{plan_once}} AS $function$
BEGIN
  IF current_setting('track_counts') <> 'on' OR multimaster.owners_changed() THEN RETURN false; END IF;
  -- The lock on pg_namespace does not show a direct write, because renaming the temporary schema takes it too.
  IF {{changedRows('pg_namespace'::regclass)}} <> {{renames}} THEN RETURN false; END IF;
  PERFORM multimaster.refuse_catalog_writes();
  IF EXISTS (
    SELECT FROM pg_locks l WHERE l.pid = pg_backend_pid() AND l.locktype = 'relation' AND CASE
      WHEN l.mode IN ('AccessShareLock', 'RowShareLock', 'SIReadLock') THEN false
      -- These locks show that a statement was sent to the other nodes, or that a catalog was written directly.
      -- refuse_catalog_writes() misses some direct writes, such as those inside a schema statement.
      WHEN l.mode = 'RowExclusiveLock' THEN l.relation IN ('multimaster.statement'::regclass,
        'multimaster.replayed_statement'::regclass, 'pg_class'::regclass, 'pg_type'::regclass, 'pg_proc'::regclass)
      -- A dropped relation has no definition to compare. If it was permanent, its DROP was sent.
      WHEN pg_table_is_visible(l.relation) IS NULL THEN false
      ELSE NOT EXISTS (
        SELECT FROM pg_class c WHERE c.oid = l.relation
          AND (c.relnamespace = pg_my_temp_schema() OR c.relnamespace::regnamespace::text LIKE 'pg\_toast\_temp\_%')
        OFFSET 0) END
  ) THEN RETURN false; END IF;
  -- A C function can change catalogs without a lock or a statement, which only the digests detect. That is possible if
  -- catalogs changed between schema statements, or in a statement that evaluates a query or an expression.
  IF current_setting('multimaster.unattributed_changes', true) = 'on' THEN
    IF multimaster.has_unknown_code() THEN RETURN false; END IF;
  END IF;
  -- Flush the statistics after this transaction, so that its counts of changed rows do not carry over to the next.
  PERFORM pg_stat_force_next_flush();
  RETURN true;
END
$function$;

-- @grants

GRANT EXECUTE ON FUNCTION multimaster.defines_only_temporary() TO PUBLIC;

-- @define count_own_write
-- PL/pgSQL that follows the proxy's write of at most one catalog row. It adds the row to the count that
-- refuse_catalog_writes() expects, so that this write alone does not make that function read pg_locks.
PERFORM set_config('multimaster.catalog_rows',
  (coalesce(nullif(current_setting('multimaster.catalog_rows', true), ''), '0')::bigint + FOUND::int)::text, true);

-- @define count_rename
-- PL/pgSQL that follows an UPDATE of the temporary schema's name.
IF FOUND THEN
  {{count_own_write}}
  PERFORM set_config('multimaster.renames', ({{renames}} + 1)::text, true);
END IF;

-- @define renames
-- How often the transaction has renamed the temporary schema. RESET ALL and a rollback can only lower this count.
coalesce(nullif(current_setting('multimaster.renames', true), ''), '0')::bigint

-- @define mark_unattributed_changes
-- Records that catalog rows may have been changed by a function rather than by a schema statement. After RESET ALL,
-- refuse_catalog_writes() sets the mark again, because its own count is cleared too.
PERFORM set_config('multimaster.unattributed_changes', 'on', true);
