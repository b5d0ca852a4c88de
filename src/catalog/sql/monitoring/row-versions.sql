-- Refuses to compare xmin or ctid with a value that may come from another node, where it means another row or version.
-- Before a query returns such values of a table, every node records which side they come from. The session calls
-- use_row_versions() before both kinds of queries (sql/row-versions.ts).

-- @install

-- When this node, and when any other, has last returned values of a table.
CREATE UNLOGGED TABLE IF NOT EXISTS multimaster.row_version_report (
  relation oid, is_own boolean, reported_at timestamptz NOT NULL, PRIMARY KEY (relation, is_own));

CREATE OR REPLACE FUNCTION multimaster.record_row_versions(tables text[], is_own boolean) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
  DELETE FROM multimaster.row_version_report r WHERE NOT EXISTS (SELECT FROM pg_class c WHERE c.oid = r.relation);
  INSERT INTO multimaster.row_version_report
  SELECT DISTINCT t.oid, $2, now() FROM unnest(tables) name, to_regclass(name) t (oid) WHERE t.oid IS NOT NULL
  ON CONFLICT (relation, is_own) DO UPDATE SET reported_at = excluded.reported_at
$function$;

-- A comparison is allowed if its transaction has returned values itself. Otherwise this node must be the last that has
-- returned any, and the only one in the last minute.
CREATE OR REPLACE FUNCTION multimaster.use_row_versions(relations regclass[], compares boolean, returns_values boolean)
RETURNS void LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  returned regclass[] := coalesce(nullif(current_setting('multimaster.row_versions', true), ''), '{}')::oid[];
  caller name := coalesce(nullif(current_setting('role'), 'none'), session_user);
  tables regclass[] := ARRAY(
    SELECT coalesce(pg_partition_root(c.oid), c.oid) FROM pg_class c
    WHERE c.oid = ANY (relations) AND c.oid >= 16384 AND c.relkind IN ('r', 'p', 'm')
      AND c.relnamespace <> pg_my_temp_schema() AND has_any_column_privilege(caller, c.oid, 'SELECT')
    EXCEPT SELECT unnest(returned));
  doubtful regclass;
  unreported text[];
BEGIN
  SELECT other.relation INTO doubtful FROM multimaster.row_version_report other
    LEFT JOIN multimaster.row_version_report own ON own.relation = other.relation AND own.is_own
  WHERE compares AND other.relation = ANY (tables) AND NOT other.is_own
    AND other.reported_at > least(clock_timestamp() - interval '1 min', coalesce(own.reported_at, '-infinity'));
  IF FOUND THEN
    RAISE feature_not_supported USING
      MESSAGE = format('cannot compare xmin or ctid of table %s with a value that may come from another node',
        doubtful),
      DETAIL = 'Another node has recently returned such values, and each node has its own.',
      HINT = 'Read the value in the same transaction, or use the primary key and a version column instead.';
  END IF;
  IF NOT returns_values THEN RETURN; END IF;
  unreported := ARRAY(
    SELECT t::text FROM unnest(tables) t WHERE NOT EXISTS (
      SELECT FROM multimaster.row_version_report r
      WHERE r.relation = t AND r.is_own AND r.reported_at > clock_timestamp() - interval '10 s'));
  IF unreported <> '{}' THEN
    PERFORM multimaster.send_activity_request(jsonb_build_object('action', 'row versions', 'tables', unreported));
  END IF;
  PERFORM set_config('multimaster.row_versions', (returned || tables)::oid[]::text, true);
END
$function$;

-- @grants

GRANT EXECUTE ON FUNCTION multimaster.use_row_versions(regclass[], boolean, boolean) TO PUBLIC;
