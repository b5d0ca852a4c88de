-- Rows are replicated as text, and the output functions of three built-in types are _lossy_:
--
-- - xml omits or rewrites the XML declaration, and may drop a line break.
-- - tsquery omits the parentheses in `a & (b & c)`, which is not equal to `a & b & c`.
-- - jsonpath omits the parentheses in `($.a * $.b).abs() + 1`, which changes the result.
--
-- The binary formats of xml and jsonpath contain the same text. The _exact text_ of a value is one from which the input
-- function restores it. It equals the output function's text wherever that suffices.

-- @install

-- Returns the exact text of a value of any type. It calls no cast, and therefore no user's code.
CREATE OR REPLACE FUNCTION multimaster.exact_text(value anyelement) RETURNS text
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp {{exact_text_settings}}
SET timezone = UTC SET bytea_output = hex AS $function$
DECLARE
  type oid := pg_typeof(value);
  t record;
  result text;
BEGIN
  -- PL/pgSQL compiles the function for each argument type, and parses only the expressions that it evaluates.
  LOOP
    CASE type
      WHEN 'xml'::regtype THEN RETURN value::xml::text;
      WHEN 'tsquery'::regtype THEN RETURN multimaster.tsquery_text(value::tsquery);
      WHEN 'jsonpath'::regtype THEN RETURN multimaster.jsonpath_text(value::jsonpath);
      WHEN 'interval'::regtype THEN
        RETURN replace(format('%s', value), '{{LEAST_TIME}}', '{{READABLE_LEAST_TIME}}');
      ELSE EXIT WHEN type < 16384 AND type <> ALL ({{lossy_types}} || {{interval_types}});
    END CASE;
    SELECT x.typtype, x.typcategory, x.typbasetype, x.typrelid, x.typelem INTO t FROM pg_type x WHERE x.oid = type;
    IF NOT FOUND THEN {{raise_altered_type}} END IF;
    IF t.typtype = 'd' THEN
      type := t.typbasetype;
    ELSIF t.typtype = 'c' THEN
      IF {{keeps_snapshot}} AND {{has_unseen_column(t.typrelid)}} THEN {{raise_altered_type}} END IF;
      EXECUTE (
        SELECT format('SELECT ROW(%s)::text',
          string_agg(format('multimaster.exact_text(($1).%I)', a.attname), ', ' ORDER BY a.attnum))
        FROM pg_attribute a WHERE a.attrelid = t.typrelid AND a.attnum > 0 AND NOT a.attisdropped
      ) INTO result USING value;
      RETURN result;
    ELSIF t.typtype = 'r' THEN
      RETURN CASE WHEN isempty(value) THEN 'empty' ELSE concat(
        CASE WHEN lower_inc(value) THEN '[' ELSE '(' END, {{quoted_bound(multimaster.exact_text(lower(value)))}}, ',',
        {{quoted_bound(multimaster.exact_text(upper(value)))}}, CASE WHEN upper_inc(value) THEN ']' ELSE ')' END) END;
    ELSIF t.typtype = 'm' THEN
      RETURN '{' || array_to_string(ARRAY(SELECT multimaster.exact_text(unnest(value))), ',') || '}';
    ELSE
      -- The elements of some other arrays are not separated by commas.
      EXIT WHEN t.typcategory <> 'A' OR NOT EXISTS (SELECT FROM pg_type x WHERE x.oid = t.typelem AND x.typdelim = ',');
      EXIT WHEN cardinality(value) = 0;
      -- An array of the same shape serves as the format string.
      RETURN format(
        array_fill('%s'::text,
          ARRAY(SELECT array_length(value, d) FROM generate_series(1, array_ndims(value)) d),
          ARRAY(SELECT array_lower(value, d) FROM generate_series(1, array_ndims(value)) d))::text,
        VARIADIC ARRAY(SELECT substr(left(ARRAY[multimaster.exact_text(unnest(value))]::text, -1), 2)));
    END IF;
  END LOOP;
  RETURN format('%s', value);
END
$function$;

-- @grants

-- Queries that run as a table's owner call this.
GRANT EXECUTE ON FUNCTION multimaster.exact_text(anyelement) TO PUBLIC;

-- @define lossy_types
'{xml,xml[],tsquery,tsquery[],jsonpath,jsonpath[]}'::regtype[]::oid[]

-- @define interval_types
'{interval,interval[]}'::regtype[]::oid[]

-- @export may_be_lossy(type)
-- A necessary condition of is_lossy that reads no catalog.
({{type}} >= 16384 OR {{type}} = ANY ({{lossy_types}}))

-- @export is_lossy(type)
-- Whether a type is lossy, or contains a lossy type at any depth.
CASE WHEN {{type}} < 16384 THEN {{type}} = ANY ({{lossy_types}}) ELSE EXISTS (
  {{with_parts({{type}}, '', true)}}
  SELECT FROM part p WHERE p.oid = ANY ({{lossy_types}})) END

-- @export has_lossy_column(relation)
-- Whether a relation has a lossy column whose values are sent to the other nodes.
EXISTS (SELECT FROM {{lossy_columns({{relation}})}})

-- @define lossy_columns(relation)
-- A FROM item and a condition for those columns `a`.
pg_attribute a WHERE a.attrelid = {{relation}} AND a.attnum > 0 AND NOT a.attisdropped AND a.attgenerated = ''
  AND {{is_lossy(a.atttypid)}}

-- @export sent_column
-- Builds an item of a select list for the column `a`, whose text restores the column's value.
format(CASE WHEN {{is_lossy(a.atttypid)}} THEN 'multimaster.exact_text(%1$I) AS %1$I' ELSE '%I' END, a.attname)

-- @define quoted_bound(text)
-- Quotes the bound of a range as PostgreSQL does. The result is null for an infinite bound.
(SELECT CASE WHEN b ~ '^$|[]["\\(), \t\n\r\v\f]' THEN '"' || regexp_replace(b, '["\\]', '\&\&', 'g') || '"' ELSE b END
  FROM (SELECT {{text}} COLLATE "C" OFFSET 0) bound (b))

-- @define raise_altered_type
RAISE serialization_failure USING MESSAGE = 'could not serialize access due to a concurrent schema change',
  DETAIL = format('Type %s was created or altered after the transaction took its snapshot.', type::regtype),
  HINT = 'The transaction might succeed if retried.';
