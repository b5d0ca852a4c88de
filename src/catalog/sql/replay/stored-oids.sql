-- Refuses a relation's OID in a column of type oid, as an audit trigger stores TG_RELID. Each node has its own OID for
-- the relation, so a search would find only the rows that were written through the same node. The trigger of
-- exact-values.sql makes the check.

-- @define stored_oids(type, value)
-- Builds the SQL text of an array with the values of type oid within a value, or yields null if there can be none.
CASE WHEN {{may_hold_oids({{type}})}} THEN (
  {{with_parts({{type}}, {{value}}, true)}}
  SELECT string_agg(format(
    CASE p.oid WHEN 'oid'::regtype THEN 'ARRAY(SELECT %s::oid)' ELSE 'ARRAY(SELECT unnest(%s))' END, p.value), ' || ')
  FROM part p WHERE p.oid IN ('oid'::regtype, 'oid[]'::regtype)) END

-- @export may_hold_oids(type)
({{type}} >= 16384 OR {{type}} IN ('oid'::regtype, 'oid[]'::regtype))

-- @define refuse_relation_oids(expression, column)
-- PL/pgSQL for a row trigger. `expression` comes from stored_oids, for the row $1. An UPDATE may keep an old value, and
-- every node runs an extension's script itself. A large object may have the same OID as a relation.
DECLARE
  written oid[];
  kept oid[] := '{}';
  named regclass;
BEGIN
  EXECUTE 'SELECT ' || {{expression}} INTO written USING new;
  IF tg_op = 'UPDATE' THEN EXECUTE 'SELECT ' || {{expression}} INTO kept USING old; END IF;
  SELECT c.oid INTO named FROM unnest(written) w (oid), {{row_with_oid(pg_class, w.oid)}} c
  WHERE w.oid >= 16384 AND array_position(kept, w.oid) IS NULL AND c.relkind IN ('r', 'p', 'v', 'm', 'f', 'S')
    AND NOT EXISTS (SELECT FROM pg_largeobject_metadata m WHERE m.oid = w.oid OFFSET 0) LIMIT 1;
  IF FOUND AND right(current_setting('multimaster.ddl_stack', true), 1) IS DISTINCT FROM 'e' THEN
    RAISE feature_not_supported USING
      MESSAGE = format('cannot store the OID of relation %s in column "%s" of table "%s"', named, {{column}},
        tg_table_name),
      DETAIL = 'The relation has a different OID on each node.',
      HINT = 'Give the column the type regclass, or bigint if the number is never used to find the relation.';
  END IF;
END;
