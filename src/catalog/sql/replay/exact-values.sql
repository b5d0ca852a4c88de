-- Rows are replicated as text, and the text of an extension's type may lose digits. A table with a column of such a
-- type gets a trigger that converts each value to text and back. If that changes the binary form, the trigger refuses
-- the value, because the other nodes would store a different one. The trigger is marked as internal, like the guard's.
-- Built-in types are not refused; see exact-text.sql.
--
-- The text of a regclass is a name, which another object can get. The decoder finds the writers of such columns by
-- itself. If the value lies inside another type, the same trigger reports the write.

-- @install

CREATE OR REPLACE FUNCTION multimaster.report_stored_name() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF {{is_client}} THEN PERFORM pg_logical_emit_message(true, '{{STORED_NAME_PREFIX}}', ''); END IF;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.on_inexact() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET extra_float_digits = 3 {{plan_once}} AS $function$
DECLARE
  one record;
  differs boolean;
BEGIN
  {{refuse_unseen_columns}}
  FOR one IN
    SELECT a.attname, a.atttypid::regtype AS type, {{hides_names(a.atttypid)}} AS hides_names,
      {{stored_oids(a.atttypid, format('($1).%I', a.attname))}} AS oids,
      {{binary_forms(a.atttypid, format('($1).%I', a.attname), true)}} AS stored,
      {{binary_forms(a.atttypid, format(
        CASE WHEN {{is_lossy(a.atttypid)}} THEN 'multimaster.exact_text(($1).%I)::%s' ELSE '($1).%I::text::%s' END,
        a.attname, a.atttypid::regtype), true)}} AS sent
    FROM pg_attribute a
    WHERE a.attrelid = tg_relid AND a.attnum > 0 AND NOT a.attisdropped AND a.attgenerated = ''
      AND {{may_hold_oids(a.atttypid)}}
  LOOP
    IF one.hides_names THEN PERFORM multimaster.report_stored_name(); END IF;
    CONTINUE WHEN tg_op = 'DELETE';
    IF one.oids IS NOT NULL THEN {{refuse_relation_oids(one.oids, one.attname)}} END IF;
    CONTINUE WHEN one.stored IS NULL;
    EXECUTE format('SELECT ROW(%s) IS DISTINCT FROM ROW(%s)', one.stored, one.sent) INTO differs USING new;
    CONTINUE WHEN NOT differs;
    RAISE feature_not_supported USING
      MESSAGE = format('the value of column "%s" of table "%s" cannot be sent to the other nodes exactly', one.attname,
        tg_table_name),
      DETAIL = format('The text of type %s is less precise than the value.', one.type),
      HINT = format('Round the value by writing it as value::text::%s, or give the column another type.', one.type);
  END LOOP;
  RETURN NULL;
END
$function$;

-- Creates or drops the on_inexact() and on_lossy() triggers of a table and of its child tables, as their column types
-- require.
CREATE OR REPLACE FUNCTION multimaster.fix_exact(relation regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET jit = off AS $function$
DECLARE
  is_needed boolean := false;
BEGIN
  PERFORM multimaster.fix_exact(i.inhrelid) FROM pg_inherits i WHERE i.inhparent = relation
    AND (SELECT bool_or(c.relkind = 'r' AND c.relpersistence = 'p') FROM pg_class c WHERE c.oid = i.inhrelid);
  -- Most tables have only ordinary built-in types. These cheap tests save them the planning of larger queries.
  IF EXISTS (SELECT FROM pg_trigger t WHERE t.tgrelid = relation AND {{writes_corrections}}) OR EXISTS (
    SELECT FROM pg_attribute a WHERE a.attrelid = relation AND {{may_be_lossy(a.atttypid)}})
  THEN
    PERFORM multimaster.fix_corrections(relation);
  END IF;
  IF EXISTS (SELECT FROM pg_attribute a WHERE a.attrelid = relation AND {{may_hold_oids(a.atttypid)}}) THEN
    is_needed := {{has_inexact_column(relation)}};
  END IF;
  IF is_needed = EXISTS (SELECT FROM pg_trigger t WHERE t.tgrelid = relation AND {{checks_exactness}}) THEN
    RETURN; END IF;
  IF NOT is_needed THEN
    {{drop_triggers({{checks_exactness}})}}
    RETURN;
  END IF;
  PERFORM multimaster.execute_quietly(format(
    'CREATE TRIGGER %I AFTER INSERT OR UPDATE %s ON %s FOR EACH ROW EXECUTE FUNCTION multimaster.on_inexact()',
    {{free_trigger_name(multimaster_exact)}},
    (SELECT 'OR DELETE' FROM pg_attribute a WHERE a.attrelid = relation AND {{hides_names(a.atttypid)}} LIMIT 1),
    relation));
  UPDATE pg_trigger t SET tgisinternal = true WHERE t.tgrelid = relation AND {{checks_exactness}};
  PERFORM multimaster.explain_locks('{pg_trigger}');
END
$function$;

-- @grants

GRANT EXECUTE ON FUNCTION multimaster.report_stored_name() TO PUBLIC;

-- @define exact_output
-- The C names of output functions that extensions use and that are known to lose no precision.
'{LWGEOM_out,geography_out,RASTER_out,vector_out,halfvec_out,sparsevec_out,hstore_out,textout,ltree_out,cube_out,'
'ean13_out,bqarr_out}'

-- @define with_parts(type, value, follows_all)
-- A WITH clause that lists the types within a type, each with the SQL text of an expression for its values. `is_inside`
-- is true below an array, a row type or a range. Without `follows_all`, only domains and one array are followed.
WITH RECURSIVE part (oid, value, is_inside) AS (
  SELECT {{type}}, {{value}} COLLATE "C", false
  UNION ALL SELECT inside.* FROM part p, {{row_with_oid(pg_type, p.oid)}} t, LATERAL (
    SELECT t.typbasetype, p.value, p.is_inside WHERE t.typtype = 'd'
    UNION ALL SELECT t.typelem, format('unnest(%s)', p.value), true
    WHERE t.typtype <> 'd' AND t.typcategory = 'A' AND ({{follows_all}} OR NOT p.is_inside)
    UNION ALL SELECT field.atttypid, format('(%s).%I', p.value, field.attname), true FROM pg_attribute field
    WHERE {{follows_all}} AND t.typtype = 'c' AND field.attrelid = t.typrelid AND field.attnum > 0
      AND NOT field.attisdropped
    UNION ALL SELECT r.rngsubtype, format('%s(%s)', bound, p.value), true
    FROM pg_range r, unnest('{lower,upper}'::text[]) bound
    WHERE {{follows_all}} AND t.typtype = 'r' AND r.rngtypid = t.oid
    UNION ALL SELECT r.rngtypid, format('unnest(%s)', p.value), true FROM pg_range r
    WHERE {{follows_all}} AND t.typtype = 'm' AND r.rngmultitypid = t.oid
  ) inside
  WHERE p.oid >= 16384
)

-- @define binary_forms(type, value, follows_all)
-- Builds the SQL text of a list of expressions that return the binary forms of a value's parts. Yields null for a type
-- whose text form is trusted to be exact. `type` evaluates to the OID of the type, and `value` to the SQL text that
-- refers to the value.
--
-- A type without a binary form, such as box2d, is first cast to a type that has one. Without such a cast, as for seg,
-- the expression tells whether the text restores the value. The expressions call only C functions, and use nothing in
-- schema multimaster.
CASE WHEN {{type}} >= 16384 THEN (
  {{with_parts({{type}}, {{value}}, {{follows_all}})}}
  SELECT string_agg(format(CASE WHEN p.is_inside THEN 'ARRAY(SELECT %s)' ELSE '%s' END, f.form), ', ' ORDER BY p.value)
  FROM part p, {{row_with_oid(pg_type, p.oid)}} t, {{row_with_oid(pg_proc, t.typoutput)}} o, LATERAL (
    SELECT format('%s(%s)', t.typsend, p.value), 1 WHERE t.typsend <> 0
    UNION ALL
    SELECT format('ROW(%1$s)::record *= ROW(%1$s::text::%2$s)::record', p.value, t.oid::regtype), 3
    WHERE {{follows_all}}
    UNION ALL
    SELECT format('%s(%s(%s))', b.typsend, k.castfunc::regproc, p.value), 2
    FROM pg_cast k, {{row_with_oid(pg_type, k.casttarget)}} b, {{row_with_oid(pg_proc, k.castfunc)}} c
    WHERE k.castsource = t.oid AND t.typsend = 0 AND b.typsend <> 0 AND b.typcategory = 'U' AND c.probin IS NOT NULL
      AND c.pronargs = 1
    ORDER BY 2, 1 LIMIT 1
  ) f (form)
  WHERE t.oid >= 16384 AND t.typtype = 'b' AND t.typcategory <> 'A' AND o.prosrc <> ALL ({{exact_output}})) END

-- @define hides_names(type)
-- Whether a type contains one such as regclass where pgoutput does not show it (replication/decode/object-names.ts).
({{type}} >= 16384 AND EXISTS (
  {{with_parts({{type}}, '', true)}}
  SELECT FROM part p, {{row_with_oid(pg_type, p.oid)}} t
  WHERE p.is_inside AND t.oid < 16384 AND t.typname ~ '^_?(reg|aclitem$)'))

-- @define refuse_unseen_columns
-- PL/pgSQL for a trigger that queries its table's columns. It would miss one that is newer than the snapshot.
IF {{keeps_snapshot}} THEN
  IF {{has_unseen_column(tg_relid)}} OR EXISTS (
    {{with_parts((SELECT c.reltype FROM pg_class c WHERE c.oid = tg_relid), '', true)}}
    SELECT FROM part p, {{row_with_oid(pg_type, p.oid)}} t
    WHERE p.is_inside AND t.oid >= 16384 AND t.typtype = 'c' AND {{has_unseen_column(t.typrelid)}})
  THEN
    RAISE serialization_failure USING MESSAGE = 'could not serialize access due to a concurrent schema change',
      DETAIL = format('Table "%s" was altered after the transaction took its snapshot.', tg_table_name),
      HINT = 'The transaction might succeed if retried.';
  END IF;
END IF;

-- @define has_unseen_column(relation)
-- Whether a table or a row type has been rewritten, or has got a column, after the transaction's snapshot.
NOT EXISTS (
  SELECT FROM pg_class c WHERE c.oid = {{relation}} AND c.relfilenode = coalesce(pg_relation_filenode(c.oid), 0)
    AND pg_describe_object(c.tableoid, c.oid, c.relnatts + 1) IS NULL)

-- @define row_with_oid(catalog, wanted)
-- A FROM item for one row of a catalog. OFFSET 0 keeps the planner from reading the whole catalog for a join.
LATERAL (SELECT * FROM {{catalog}} looked_up WHERE looked_up.oid = {{wanted}} OFFSET 0)

-- @export has_inexact_column(relation)
-- Whether the table has a column for on_inexact() to examine.
EXISTS (
  SELECT FROM pg_attribute a WHERE a.attrelid = {{relation}} AND a.attnum > 0 AND NOT a.attisdropped
    AND ({{binary_forms(a.atttypid, 'v', true)}} IS NOT NULL OR {{hides_names(a.atttypid)}}
      OR {{stored_oids(a.atttypid, 'v')}} IS NOT NULL))
