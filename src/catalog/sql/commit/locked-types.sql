-- Refuses a transaction that creates or alters a row type and also stores a value of that type. Its commit would
-- deadlock:
--
-- - The transaction holds a lock on the type until its commit is decided.
-- - Logical decoding must open the type to output the value, so it waits for that lock.
-- - This commit, and every later one, waits for the decoder.
--
-- The check includes the types that contain the row type: arrays, domains, ranges and other row types.

-- @install

CREATE OR REPLACE FUNCTION multimaster.refuse_locked_types() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET row_security = off
{{plan_once}} AS $function$
DECLARE
  kept record;
  is_used boolean;
BEGIN
  IF pg_current_xact_id_if_assigned() IS NULL THEN RETURN; END IF;
  FOR kept IN
    WITH RECURSIVE types (oid, locked) AS (
      SELECT c.reltype, c.oid FROM {{relations_of(ARRAY(
        SELECT l.relation FROM pg_locks l
        WHERE l.pid = pg_backend_pid() AND l.locktype = 'relation' AND l.mode = 'AccessExclusiveLock'
          AND l.database = (SELECT b.oid FROM pg_database b WHERE b.datname = current_database() LIMIT 1)))}}
      WHERE c.reltype <> 0
      UNION
      SELECT coalesce(c.reltype, d.objid), t.locked
      FROM types t CROSS JOIN {{users_of_type}} LEFT JOIN {{row_with_oid(pg_class, d.objid)}} c
        ON d.classid = 'pg_class'::regclass AND d.objsubid > 0 AND c.reltype <> 0
      WHERE d.classid = 'pg_type'::regclass OR c.oid IS NOT NULL
    )
    SELECT c.oid::regclass AS relation, c.relnamespace::regnamespace AS schema, c.relname, a.attname,
      t.locked::regclass::text AS type, jsonb_build_object(a.attname, a.atttypid) AS types
    FROM types t, {{users_of_type}}, {{row_with_oid(pg_class, d.objid)}} c,
      LATERAL (SELECT x.* FROM pg_attribute x WHERE x.attrelid = c.oid AND x.attnum = d.objsubid OFFSET 0) a
    WHERE d.classid = 'pg_class'::regclass AND d.objsubid > 0 AND c.relkind = 'r' AND c.relpersistence = 'p'
      AND pg_stat_get_xact_tuples_inserted(c.oid) + pg_stat_get_xact_tuples_updated(c.oid) > 0
  LOOP
    is_used := multimaster.ask_table(kept.relation, kept.types, format('t.xmin, t.%I AS value', kept.attname),
      $sql$SELECT EXISTS (SELECT FROM source r WHERE r.value IS DISTINCT FROM NULL AND {{may_be_own_row(r)}})$sql$);
    IF is_used THEN
      RAISE EXCEPTION
        'values of a row type cannot be written in the transaction that creates or alters it in a coordinated database'
        USING ERRCODE = 'feature_not_supported', SCHEMA = kept.schema, TABLE = kept.relname, COLUMN = kept.attname,
          DETAIL = format('Column "%s" of table "%s" has values of type %s.', kept.attname, kept.relname, kept.type),
          HINT = 'Commit the schema changes first, then write the rows.';
    END IF;
  END LOOP;
END
$function$;

-- @grants

-- Every session calls this at COMMIT.
GRANT EXECUTE ON FUNCTION multimaster.refuse_locked_types() TO PUBLIC;

-- @define refuse_locked_types
-- PL/pgSQL that runs the check only if changes to pg_attribute (1249) or pg_class (1259) show that a row type may have
-- been created or altered.
IF pg_stat_get_xact_tuples_inserted(1249) + pg_stat_get_xact_tuples_updated(1249)
  + pg_stat_get_xact_tuples_updated(1259) > 0
THEN
  PERFORM multimaster.refuse_locked_types();
END IF;

-- @define users_of_type
-- A FROM item with the rows `d` of pg_depend that refer to the type `t`. A join could read all rows about types.
LATERAL (SELECT x.* FROM pg_depend x WHERE x.refclassid = 'pg_type'::regclass AND x.refobjid = t.oid OFFSET 0) d
