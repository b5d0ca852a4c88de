-- Implements ALTER TABLE, INDEX or MATERIALIZED VIEW ALL IN TABLESPACE. Event triggers do not report which relations
-- these commands move, so each relation is moved by a separate statement that can be replicated.

-- @install

CREATE OR REPLACE FUNCTION multimaster.move_all(command text, source text, target text, owners text[], nowait boolean)
RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  place oid := (SELECT t.oid FROM pg_tablespace t WHERE t.spcname = source);
  kinds text[] := CASE command WHEN 'ALTER TABLE' THEN '{r,p}' WHEN 'ALTER INDEX' THEN '{i,I}' ELSE '{m}' END;
  moved regclass[];
  one regclass;
  patience text := current_setting('lock_timeout');
BEGIN
  IF place IS NULL THEN
    RAISE EXCEPTION 'tablespace "%" does not exist', source USING ERRCODE = 'undefined_object';
  END IF;
  -- Relations in the database's default tablespace have reltablespace = 0.
  place := nullif(place, (SELECT d.dattablespace FROM pg_database d WHERE d.datname = current_database() LIMIT 1));
  moved := ARRAY(
    SELECT c.oid::regclass FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE c.reltablespace = coalesce(place, 0) AND c.relkind::text = ANY (kinds) AND NOT c.relisshared
      AND n.nspname NOT IN ('pg_catalog', 'pg_toast', 'multimaster') AND n.nspname !~ '^pg_(toast_)?temp_'
      AND (owners IS NULL OR pg_get_userbyid(c.relowner) = ANY (owners))
    ORDER BY c.oid
  );
  IF moved = '{}' THEN
    RAISE NOTICE 'no matching relations in tablespace "%" found', source;
  END IF;
  IF nowait THEN PERFORM set_config('lock_timeout', '1ms', true); END IF;
  FOREACH one IN ARRAY moved LOOP
    EXECUTE format('%s %s SET TABLESPACE %I', command, one, target);
  END LOOP;
  PERFORM set_config('lock_timeout', patience, true);
END
$function$;

-- @grants

GRANT EXECUTE ON FUNCTION multimaster.move_all(text, text, text, text[], boolean) TO PUBLIC;
