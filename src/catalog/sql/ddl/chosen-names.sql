-- Keeps automatically generated names equal on all nodes: names of indexes, constraints, column sequences and
-- statistics objects. PostgreSQL picks a name that no visible object has, so concurrent statements can lead to
-- different names on different nodes.
--
-- The origin therefore sends its names in a `pgmm:names` message after the statement, and a node that chose another
-- name renames the object. If the name is taken, the replay fails, and one of the two transactions is aborted, as it
-- would be on a single server.

-- @install

-- Returns the indexes, constraints, sequences and statistics objects that the transaction has created on the tables of
-- the current schema statement. On a single table, only indexes can compete for a name, because several transactions
-- can create them at once. The table's lock rules that out for the other kinds of object.
--
-- If `only_partition` is not null, the table's other partitions are skipped (attached-partitions.sql).
CREATE OR REPLACE FUNCTION multimaster.names_made(only_partition oid) RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN (
    -- OFFSET 0 and the scalar subqueries force index lookups. The planner expects hundreds of rows from
    -- pg_event_trigger_ddl_commands(), and would otherwise scan whole catalogs.
    WITH named AS (
      SELECT coalesce((SELECT i.indrelid FROM pg_index i WHERE i.indexrelid = c.objid LIMIT 1), c.objid) AS oid
      FROM pg_event_trigger_ddl_commands() c
      WHERE c.classid = 'pg_class'::regclass AND c.schema_name <> 'pg_temp'
    ), touched AS (
      SELECT t.oid, r.nspname, r.relname FROM (
        SELECT n.oid FROM named n
        UNION SELECT t.relid FROM named n, pg_partition_tree(coalesce(only_partition, n.oid)) t
      ) t, LATERAL (
        SELECT (SELECT n.nspname FROM pg_namespace n WHERE n.oid = c.relnamespace LIMIT 1), c.relname
        FROM pg_class c
        WHERE c.oid = t.oid AND c.relkind IN ('r', 'p', 'f', 'm') OFFSET 0
      ) r
    )
    SELECT jsonb_agg(jsonb_build_array(m.kind, t.nspname, t.relname, m.name, m.not_null)) FROM touched t, LATERAL (
      SELECT 'index' AS kind, c.relname AS name, false AS not_null
      FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid
      WHERE i.indrelid = t.oid AND {{is_own_row(c)}}
        -- An index is new only if the transaction wrote its pg_attribute rows too. The pg_class row alone proves
        -- nothing: CLUSTER or REINDEX inside a function updates that row for an existing index, and only on this node.
        AND EXISTS (SELECT FROM pg_attribute a WHERE a.attrelid = c.oid AND {{is_own_row(a)}} OFFSET 0)
      UNION ALL
      SELECT 'constraint', k.conname, k.contype = 'n' FROM pg_constraint k
      WHERE k.conrelid = t.oid AND {{is_own_row(k)}}
      UNION ALL
      SELECT 'sequence', c.relname, false FROM pg_depend d JOIN pg_class c ON c.oid = d.objid
      WHERE d.classid = 'pg_class'::regclass AND d.refclassid = 'pg_class'::regclass AND d.refobjid = t.oid
        AND d.refobjsubid > 0
        AND c.relkind = 'S' AND {{is_own_row(c)}}
      UNION ALL
      SELECT 'statistics', s.stxname, false FROM pg_statistic_ext s WHERE s.stxrelid = t.oid AND {{is_own_row(s)}}
      OFFSET 0
    ) m
  );
END
$function$;

-- Gives a new index or sequence the name that it has on the origin, `wanted`, and returns whether that succeeded. For
-- example, replay may have created t_a_idx1 because t_a_idx was taken, by an object that may since have been dropped.
--
-- If another open transaction is taking the same name, the rename waits for it, so that the conflict is detected.
CREATE OR REPLACE FUNCTION multimaster.take_name(kind text, schema text, relation text, wanted text) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  other name;
BEGIN
  -- A constraint is not renamed here. If it has an index, renaming the index has renamed the constraint too.
  IF kind = 'constraint' THEN
    RETURN EXISTS (SELECT FROM pg_constraint k
      WHERE k.conrelid = to_regclass(format('%I.%I', schema, relation)) AND k.conname = wanted);
  END IF;
  SELECT c.relname INTO other FROM pg_class c
  WHERE starts_with(c.relname, wanted) AND substr(c.relname, length(wanted) + 1) ~ '^[0-9]+$'
    AND {{is_own_row(c)}} AND c.oid IN (
    SELECT i.indexrelid FROM pg_index i
    WHERE kind = 'index' AND i.indrelid = to_regclass(format('%I.%I', schema, relation))
    UNION ALL
    SELECT d.objid FROM pg_depend d WHERE kind = 'sequence' AND c.relkind = 'S' AND d.classid = 'pg_class'::regclass
      AND d.refclassid = 'pg_class'::regclass AND d.refobjsubid > 0
      AND d.refobjid = to_regclass(format('%I.%I', schema, relation)));
  IF NOT FOUND THEN RETURN false; END IF;
  EXECUTE format('ALTER %s %I.%I RENAME TO %I', CASE kind WHEN 'index' THEN 'INDEX' ELSE 'SEQUENCE' END,
    schema, other, wanted);
  RETURN true;
EXCEPTION WHEN duplicate_table OR unique_violation THEN
  RETURN false;
END
$function$;

-- Runs during replay, after a schema statement. Ensures that the new objects have the origin's names, or raises 40001.
CREATE OR REPLACE FUNCTION multimaster.check_names(names jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  made record;
  owner regclass;
BEGIN
  -- The descending order puts indexes before constraints, because renaming an index also renames its constraint.
  FOR made IN
    SELECT m ->> 0 AS kind, m ->> 1 AS schema, m ->> 2 AS relation, (m ->> 3)::name AS name
    FROM jsonb_array_elements(names) m
    -- Skip NOT NULL constraints before PostgreSQL 18, where they have no name. The origin may have a newer version.
    WHERE (m ->> 4)::boolean IS NOT TRUE OR current_setting('server_version_num')::integer >= 180000
    ORDER BY m ->> 0 DESC
  LOOP
    owner := to_regclass(format('%I.%I', made.schema, made.relation));
    CONTINUE WHEN CASE made.kind
      WHEN 'index' THEN EXISTS (
        SELECT FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid
        WHERE i.indrelid = owner AND c.relname = made.name AND {{is_own_row(c)}})
      WHEN 'constraint' THEN EXISTS (SELECT FROM pg_constraint k WHERE k.conrelid = owner AND k.conname = made.name)
      WHEN 'sequence' THEN EXISTS (
        SELECT FROM pg_depend d JOIN pg_class c ON c.oid = d.objid
        WHERE d.classid = 'pg_class'::regclass AND d.refclassid = 'pg_class'::regclass AND d.refobjsubid > 0
          AND c.relname = made.name
          AND d.refobjid = owner)
      ELSE EXISTS (SELECT FROM pg_statistic_ext s WHERE s.stxrelid = owner AND s.stxname = made.name)
    END;
    CONTINUE WHEN multimaster.take_name(made.kind, made.schema, made.relation, made.name);
    RAISE EXCEPTION 'could not serialize access: the name of % "%" was taken on another node', made.kind, made.name
      USING ERRCODE = '40001', DETAIL = format('It belongs to "%s"."%s".', made.schema, made.relation),
        HINT = 'Retry the transaction.';
  END LOOP;
END
$function$;
