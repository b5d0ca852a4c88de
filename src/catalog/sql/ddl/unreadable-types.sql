-- Types that PostgreSQL writes as text and can't read again: only its catalogs are made of them. What is copied from
-- there becomes text, on every node.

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
  -- PostgreSQL 18 keeps this lock, and run_as() undoes the setting in which the event triggers note that.
  PERFORM multimaster.explain_locks('{pg_depend}');
  PERFORM multimaster.execute_quietly_as(multimaster.owner_of(relation),
    format('ALTER TABLE %s %s', relation, changes));
END
$function$;
