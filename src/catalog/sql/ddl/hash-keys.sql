-- Refuses a hash-partitioned table whose rows would belong to different partitions on different nodes. That is so if
-- the key contains OIDs that differ: those of a reg* type, or those of the labels of some enums (enum-labels.sql).

-- @install

-- Returns the types that a table's hash key consists of, if a built-in operator class may hash an OID in it. For an
-- expression, the result includes the types of its operands.
CREATE OR REPLACE FUNCTION multimaster.hashed_types(relation oid) RETURNS SETOF pg_type
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_once}} AS $function$
BEGIN
  RETURN QUERY WITH RECURSIVE used (type) AS (
    SELECT t.type FROM pg_partitioned_table p, unnest(p.partattrs, p.partclass) k (number, class), LATERAL (
      SELECT a.atttypid FROM pg_attribute a WHERE a.attrelid = relation AND a.attnum = k.number
      UNION ALL SELECT m[1]::oid FROM regexp_matches(p.partexprs::text, ':\w*type(?:id)? (\d+)', 'g') m
      WHERE k.number = 0
    ) t (type)
    WHERE p.partrelid = relation AND k.class < 16384 AND (SELECT c.opcintype FROM pg_opclass c WHERE c.oid = k.class)
      = ANY ('{oid,aclitem,anyenum,anyarray,anyrange,anymultirange,record}'::regtype[])
    UNION
    SELECT p.type FROM used u, LATERAL (SELECT * FROM pg_type x WHERE x.oid = u.type OFFSET 0) t, LATERAL (
      VALUES (t.typelem), (t.typbasetype)
      UNION ALL SELECT a.atttypid FROM pg_attribute a WHERE a.attrelid = t.typrelid AND a.attnum > 0
      UNION ALL SELECT r.rngsubtype FROM pg_range r WHERE r.rngtypid = t.oid
      UNION ALL SELECT r.rngsubtype FROM pg_range r WHERE r.rngmultitypid = t.oid
    ) p (type)
  )
  SELECT t.* FROM used u, LATERAL (SELECT * FROM pg_type x WHERE x.oid = u.type OFFSET 0) t;
END
$function$;

-- Called on the origin for a new partitioned table. Only the other nodes know their labels' OIDs, so they compare them.
CREATE OR REPLACE FUNCTION multimaster.check_hash_key(relation oid) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_once}} AS $function$
DECLARE
  type pg_type;
BEGIN
  IF NOT EXISTS (SELECT FROM pg_partitioned_table p WHERE p.partrelid = relation AND p.partstrat = 'h') THEN
    RETURN;
  END IF;
  FOR type IN SELECT * FROM multimaster.hashed_types(relation) LOOP
    IF type.oid < 16384 AND type.typname ~ '^(reg|aclitem$)' THEN
      RAISE feature_not_supported USING
        MESSAGE = format('hash partitioning by type %s is not supported', type.oid::regtype),
        DETAIL = 'The partition of a row would depend on an OID, which differs between the nodes.',
        HINT = 'Partition by list, or store the name as text.';
    ELSIF type.typtype = 'e' THEN
      PERFORM multimaster.send_labels('compare', type.oid, jsonb_object_agg(e.enumlabel, e.oid)) FROM pg_enum e
      WHERE e.enumtypid = type.oid AND e.oid NOT IN (SELECT l.oid FROM multimaster.unsafe_labels(type.oid) l);
    END IF;
  END LOOP;
END
$function$;

-- During replay, raises 0A000 unless an enum's labels have the OIDs of the origin's message.
CREATE OR REPLACE FUNCTION multimaster.compare_label_oids(sent jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_once}} AS $function$
DECLARE
  type oid := to_regtype(sent ->> 'name');
  labels jsonb := sent -> 'labels';
BEGIN
  IF EXISTS (SELECT FROM pg_enum e WHERE e.enumtypid = type AND e.oid <> {{new_label_oid}}) THEN
    RAISE feature_not_supported USING
      MESSAGE = format('hash partitioning by type %s is not supported', type::regtype),
      DETAIL = 'The partition of a row would depend on the OIDs of this enum''s labels, which differ between nodes.',
      HINT = 'Partition by list, or create the enum again while all nodes have "type_oids: cluster".';
  END IF;
END
$function$;
