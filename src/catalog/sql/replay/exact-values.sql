-- Rows are replicated as text, and the text of an extension's type may lose digits. A table with a column of such a
-- type gets a trigger that converts each value to text and back. If that changes the binary form, the trigger refuses
-- the value, because the other nodes would store a different one. The trigger is marked as internal, like the guard's.

-- @install

CREATE OR REPLACE FUNCTION multimaster.on_inexact() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET extra_float_digits = 3 SET jit = off AS $function$
DECLARE
  one record;
  differs boolean;
BEGIN
  -- The query below would miss a column that was added or converted after the snapshot.
  IF {{keeps_snapshot}} AND NOT EXISTS (
    SELECT FROM pg_class c WHERE c.oid = tg_relid AND c.relfilenode = pg_relation_filenode(c.oid)
      AND pg_describe_object(c.tableoid, c.oid, c.relnatts + 1) IS NULL)
  THEN
    RAISE serialization_failure USING MESSAGE = 'could not serialize access due to a concurrent schema change',
      DETAIL = format('Table "%s" was altered after the transaction took its snapshot.', tg_table_name),
      HINT = 'The transaction might succeed if retried.';
  END IF;
  FOR one IN
    SELECT a.attname, a.atttypid::regtype AS type, {{binary_form(a.atttypid, format('($1).%I', a.attname))}} AS stored,
      {{binary_form(a.atttypid, format('%s::text::%s', format('($1).%I', a.attname), a.atttypid::regtype))}} AS sent
    FROM pg_attribute a
    WHERE a.attrelid = tg_relid AND a.attnum > 0 AND NOT a.attisdropped AND a.atttypid >= 16384 AND a.attgenerated = ''
  LOOP
    CONTINUE WHEN one.stored IS NULL;
    EXECUTE format('SELECT %s IS DISTINCT FROM %s', one.stored, one.sent) INTO differs USING new;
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

-- Creates or drops the on_inexact() trigger of a table and of its child tables, as their column types require.
CREATE OR REPLACE FUNCTION multimaster.fix_exact(relation regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET jit = off AS $function$
DECLARE
  is_needed boolean := false;
BEGIN
  PERFORM multimaster.fix_exact(i.inhrelid) FROM pg_inherits i WHERE i.inhparent = relation
    AND (SELECT bool_or(c.relkind = 'r' AND c.relpersistence = 'p') FROM pg_class c WHERE c.oid = i.inhrelid);
  -- Most tables have only built-in types. This cheap test saves them the planning of the query below.
  IF EXISTS (SELECT FROM pg_attribute a WHERE a.attrelid = relation AND a.atttypid >= 16384) THEN
    is_needed := {{has_inexact_column(relation)}};
  END IF;
  IF is_needed = EXISTS (SELECT FROM pg_trigger t WHERE t.tgrelid = relation AND {{checks_exactness}}) THEN
    RETURN; END IF;
  IF NOT is_needed THEN
    {{drop_triggers({{checks_exactness}})}}
    RETURN;
  END IF;
  PERFORM multimaster.execute_quietly(format(
    'CREATE TRIGGER %I AFTER INSERT OR UPDATE ON %s FOR EACH ROW '
    'EXECUTE FUNCTION multimaster.on_inexact()', {{free_trigger_name(multimaster_exact)}}, relation));
  UPDATE pg_trigger t SET tgisinternal = true WHERE t.tgrelid = relation AND {{checks_exactness}};
  PERFORM multimaster.explain_locks('{pg_trigger}');
END
$function$;

-- @define exact_output
-- The C names of output functions that extensions use and that are known to lose no precision.
'{LWGEOM_out,geography_out,RASTER_out,vector_out,halfvec_out,sparsevec_out,hstore_out,textout,ltree_out,cube_out}'

-- @define binary_form(type, value)
-- Builds the SQL text of an expression that returns a value's binary form. Yields null for a type whose text form is
-- trusted to be exact. `type` evaluates to the OID of the type, and `value` to the SQL text that refers to the value.
--
-- A type without a binary form, such as box2d, is first cast to a type that has one, if there is such a cast. The
-- expression calls only C functions, and uses nothing in schema multimaster.
CASE WHEN {{type}} >= 16384 THEN (
  WITH RECURSIVE part (oid, in_array) AS (
    SELECT {{type}}, false
    UNION ALL SELECT CASE t.typtype WHEN 'd' THEN t.typbasetype ELSE t.typelem END, p.in_array OR t.typtype <> 'd'
    FROM part p, {{row_with_oid(pg_type, p.oid)}} t WHERE t.typtype = 'd' OR t.typcategory = 'A' AND NOT p.in_array
  )
  SELECT CASE WHEN p.in_array THEN format('ARRAY(SELECT %s FROM unnest(%s) e)', format(f.form, 'e'), {{value}})
    ELSE format(f.form, {{value}}) END
  FROM part p, {{row_with_oid(pg_type, p.oid)}} t, {{row_with_oid(pg_proc, t.typoutput)}} o, LATERAL (
    SELECT replace(t.typsend::text, '%', '%%') || '(%s)' WHERE t.typsend <> 0
    UNION ALL
    SELECT replace(format('%s(%s(', b.typsend, k.castfunc::regproc), '%', '%%') || '%s))'
    FROM pg_cast k, {{row_with_oid(pg_type, k.casttarget)}} b, {{row_with_oid(pg_proc, k.castfunc)}} c
    WHERE k.castsource = t.oid AND t.typsend = 0 AND b.typsend <> 0 AND b.typcategory = 'U' AND c.probin IS NOT NULL
      AND c.pronargs = 1
  ) f (form)
  WHERE t.oid >= 16384 AND t.typtype = 'b' AND t.typcategory <> 'A' AND o.prosrc <> ALL ({{exact_output}})
  ORDER BY f.form COLLATE "C" LIMIT 1) END

-- @define row_with_oid(catalog, wanted)
-- A FROM item for one row of a catalog. OFFSET 0 keeps the planner from reading the whole catalog for a join.
LATERAL (SELECT * FROM {{catalog}} looked_up WHERE looked_up.oid = {{wanted}} OFFSET 0)

-- @export has_inexact_column(relation)
-- Whether the table has a column whose values may lose precision when they are converted to text.
EXISTS (
  SELECT FROM pg_attribute a WHERE a.attrelid = {{relation}} AND a.attnum > 0 AND NOT a.attisdropped
    AND {{binary_form(a.atttypid, 'v')}} IS NOT NULL)
