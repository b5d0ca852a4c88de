-- Replicates pg_index.indisclustered. CLUSTER inside a function fires no event trigger, so it rewrites the table only
-- on the origin. The flag that it sets on the index is part of the schema, so the other nodes must set it too, unless a
-- replayed statement has already done so.

-- @install

CREATE OR REPLACE FUNCTION multimaster.send_clustered_indexes() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp {{plan_once}} AS $function$
BEGIN
  IF NOT multimaster.is_active() THEN RETURN; END IF;
  PERFORM multimaster.run_on_others(format('DO %L', format(
    'BEGIN IF NOT indisclustered FROM pg_catalog.pg_index
       WHERE indexrelid OPERATOR(pg_catalog.=) pg_catalog.to_regclass(%L)::pg_catalog.oid
     THEN ALTER TABLE %s CLUSTER ON %I; END IF; END', c.oid::regclass, i.indrelid::regclass, c.relname)))
  FROM pg_index i, LATERAL (SELECT * FROM pg_class x WHERE x.oid = i.indexrelid OFFSET 0) c
  WHERE i.indrelid = ANY ({{relations_locked_here}}) AND CASE WHEN i.indisclustered THEN {{is_own_row(i)}} END
    AND c.relnamespace <> pg_my_temp_schema();
END
$function$;

-- @grants

GRANT EXECUTE ON FUNCTION multimaster.send_clustered_indexes() TO PUBLIC;

-- @define send_clustered_indexes
-- PL/pgSQL that sends the indisclustered flags only if CLUSTER may have run. CLUSTER inserts a row into pg_class when
-- it rewrites the table, and updates a row of pg_index when it sets the flag.
IF pg_stat_get_xact_tuples_inserted('pg_class'::regclass) > 0
  AND pg_stat_get_xact_tuples_updated('pg_index'::regclass) > 0 OR current_setting('track_counts') <> 'on'
THEN PERFORM multimaster.send_clustered_indexes(); END IF;
