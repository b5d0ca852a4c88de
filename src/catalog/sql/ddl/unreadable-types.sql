-- Some types of the system catalogs, such as pg_node_tree, can be output as text but not read back, so their values
-- cannot be replayed. If a table copies such a column from a catalog, every node changes the column's type to text.

-- @install

CREATE OR REPLACE FUNCTION multimaster.fix_unreadable(relation regclass) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  changes text := (
    SELECT string_agg(format('ALTER %I TYPE text USING %I::text', a.attname, a.attname), ', ') FROM pg_attribute a
    WHERE a.attrelid = relation AND a.attnum > 0 AND a.attinhcount = 0
      AND a.atttypid IN ('pg_node_tree'::regtype, 'pg_ndistinct'::regtype, 'pg_dependencies'::regtype,
        'pg_mcv_list'::regtype)
  );
BEGIN
  IF changes IS NULL THEN RETURN; END IF;
  -- In PostgreSQL 18, the ALTER TABLE below keeps a lock on pg_depend, which would be mistaken for a direct catalog
  -- write. Record the lock as legitimate here. The event triggers also record it, but their record is lost: it is
  -- stored in a setting, which run_as() reverts after the statement.
  PERFORM multimaster.explain_locks('{pg_depend}');
  PERFORM multimaster.execute_quietly_as(multimaster.owner_of(relation),
    format('ALTER TABLE %s %s', relation, changes));
END
$function$;
