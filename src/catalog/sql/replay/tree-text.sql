-- The exact text (exact-text.sql) of tsquery and jsonpath values. Both are trees of operators. If the output function's
-- text would be parsed as another tree, the stored tree is printed with every operation in parentheses.
--
-- The stored formats are described in PostgreSQL's ts_type.h and jsonpath.h. They cannot change, because pg_upgrade
-- keeps them.

-- @install

-- byteasend() returns a copy of any value of variable length.
CREATE OR REPLACE FUNCTION multimaster.stored_bytes(tsquery) RETURNS bytea
LANGUAGE internal IMMUTABLE STRICT AS 'byteasend';
CREATE OR REPLACE FUNCTION multimaster.stored_bytes(jsonpath) RETURNS bytea
LANGUAGE internal IMMUTABLE STRICT AS 'byteasend';

-- Reads an unsigned integer in the byte order of this machine. Offsets begin at zero.
CREATE OR REPLACE FUNCTION multimaster.stored_integer(bytes bytea, start int, size int) RETURNS bigint
LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  result bigint := 0;
BEGIN
  FOR i IN 0 .. size - 1 LOOP
    result := result * 256 + get_byte(bytes, start + CASE WHEN {{is_little_endian}} THEN size - 1 - i ELSE i END);
  END LOOP;
  RETURN result;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.tsquery_text(tree tsquery) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  bytes bytea := multimaster.stored_bytes(tree);
  operands text[];
  used int := 0;
  stack text[];
  top int := 0;
BEGIN
  -- It takes two binary operators for parentheses to be missing.
  IF numnode(tree) < 5 THEN RETURN tree::text; END IF;
  IF tree::text::tsquery = tree THEN RETURN tree::text; END IF;
  operands := ARRAY(SELECT m[1] FROM regexp_matches(tree::text, $$'(?:[^']|'')*'(?::[*A-D]+)?$$, 'g') m);
  -- After their number come items of 12 bytes. From the last to the first, they are in postfix order.
  FOR item IN REVERSE 12 * numnode(tree) - 8 .. 4 BY 12 LOOP
    IF get_byte(bytes, item) = 1 THEN
      top := top + 1;
      used := used + 1;
      stack[top] := operands[used];
    ELSIF get_byte(bytes, item + 1) = 1 THEN
      stack[top] := format('!(%s)', stack[top]);
    ELSE
      top := top - 1;
      stack[top] := format('(%s %s %s)', stack[top], CASE get_byte(bytes, item + 1) WHEN 2 THEN '&' WHEN 3 THEN '|'
        ELSE format('<%s>', multimaster.stored_integer(bytes, item + 2, 2)) END, stack[top + 1]);
    END IF;
  END LOOP;
  RETURN stack[1];
END
$function$;

-- Reads a numeric value that begins with a length of four bytes; see NumericData in PostgreSQL's numeric.c.
CREATE OR REPLACE FUNCTION multimaster.stored_numeric(bytes bytea, start int) RETURNS numeric
LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  size int := multimaster.stored_integer(bytes, start, 4) >> CASE WHEN {{is_little_endian}} THEN 2 ELSE 0 END;
  header int := multimaster.stored_integer(bytes, start + 4, 2);
  is_short boolean := header >= 32768;
  weight int := CASE WHEN is_short THEN (header & 63) - (header & 64)
    ELSE (multimaster.stored_integer(bytes, start + 6, 2) # 32768) - 32768 END;
  digits text := (
    SELECT string_agg(lpad(multimaster.stored_integer(bytes, start + i, 2)::text, 4, '0'), '' ORDER BY i)
    FROM generate_series(CASE WHEN is_short THEN 6 ELSE 8 END, size - 2, 2) i);
BEGIN
  RETURN round(
    concat(CASE WHEN header & CASE WHEN is_short THEN 8192 ELSE 16384 END <> 0 THEN '-' END, '0.', digits, 'e',
      4 * weight + 4)::numeric,
    CASE WHEN is_short THEN (header >> 7) & 63 ELSE header & 16383 END);
END
$function$;

-- Prints the item at an offset of a JSON path, and the accessors that follow it. `kind` is a JsonPathItemType.
CREATE OR REPLACE FUNCTION multimaster.jsonpath_item(bytes bytea, item int) RETURNS text
LANGUAGE plpgsql STABLE STRICT SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  kind int := get_byte(bytes, item);
  -- The offset of the item's fields. They follow the aligned link to the next item.
  fields int := item / 4 * 4 + 8;
  following text := {{linked_item(-1)}};
BEGIN
  RETURN concat(CASE
    WHEN kind = 1 THEN {{stored_string(0)}}
    WHEN kind = 2 THEN format(CASE WHEN following IS NULL THEN '%s' ELSE '(%s)' END,
      multimaster.stored_numeric(bytes, fields))
    WHEN kind = 3 THEN (get_byte(bytes, fields) <> 0)::text
    WHEN kind IN (4, 5, 41) OR kind BETWEEN 8 AND 18 THEN format('(%s %s %s)', {{linked_item(0)}},
      coalesce(('[4:18]={&&,||,"","",==,!=,<,>,<=,>=,+,-,*,/,%}'::text[])[kind], 'starts with'), {{linked_item(1)}})
    WHEN kind IN (6, 7, 19, 20, 29, 30) THEN format(CASE kind WHEN 6 THEN '(!(%s))' WHEN 7 THEN '((%s) is unknown)'
      WHEN 19 THEN '(+%s)' WHEN 20 THEN '(-%s)' WHEN 29 THEN '?(%s)' ELSE '(exists (%s))' END, {{linked_item(0)}})
    WHEN kind = 23 THEN (
      SELECT '[' || string_agg(concat_ws(' to ', {{linked_item(2 * i - 1)}}, {{linked_item(2 * i)}}), ',' ORDER BY i)
        || ']'
      FROM generate_series(1, {{stored_field(0)}}::int) i)
    WHEN kind = 24 THEN replace(format('.**{%s to %s}', {{stored_field(0)}}, {{stored_field(1)}}), '4294967295', 'last')
    WHEN kind = 25 THEN '.' || {{stored_string(0)}}
    WHEN kind = 28 THEN '$' || {{stored_string(0)}}
    WHEN kind = 42 THEN format('(%s like_regex %s flag "%s")', {{linked_item(1)}}, {{stored_string(2)}}, (
      SELECT string_agg(substr('ismxq', i + 1, 1), '') FROM generate_series(0, 4) i
      WHERE {{stored_field(0)}} & (1 << i) <> 0))
    ELSE coalesce(
      CASE kind WHEN 0 THEN 'null' WHEN 21 THEN '[*]' WHEN 22 THEN '.*' WHEN 26 THEN '@' WHEN 27 THEN '$'
        WHEN 40 THEN 'last' END,
      format('.%s(%s)', ({{jsonpath_methods}})[kind], concat_ws(',',
        CASE WHEN kind IN (37, 46, 50, 51, 52, 53, 54, 57, 58, 59, 61) THEN {{linked_item(0)}} END,
        CASE WHEN kind IN (46, 54, 61) THEN {{linked_item(1)}} END)))
  END, following);
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.is_jsonpath_text(candidate text, path jsonpath) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN multimaster.stored_bytes(candidate::jsonpath) = multimaster.stored_bytes(path);
EXCEPTION WHEN syntax_error THEN
  RETURN false;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.jsonpath_text(path jsonpath) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  bytes bytea := multimaster.stored_bytes(path);
  result text := path::text;
BEGIN
  IF multimaster.is_jsonpath_text(result, path) THEN RETURN result; END IF;
  -- The highest bit of the header stands for lax mode.
  result := concat(CASE WHEN multimaster.stored_integer(bytes, 0, 4) >> 31 = 0 THEN 'strict ' END,
    multimaster.jsonpath_item(bytes, 4));
  IF multimaster.is_jsonpath_text(result, path) THEN RETURN result; END IF;
  RAISE feature_not_supported USING MESSAGE = 'a JSON path cannot be sent to the other nodes exactly',
    DETAIL = 'No text is known from which PostgreSQL restores it.',
    HINT = 'Store the path in a column of type text, and cast it where it is used.';
END
$function$;

-- @define is_little_endian
-- The header of a JSON path is an integer whose lowest byte is 1.
get_byte(multimaster.stored_bytes('$'::jsonpath), 0) = 1

-- @define stored_field(number)
multimaster.stored_integer(bytes, fields + 4 * ({{number}}), 4)

-- @define linked_item(number)
-- The text of the item to which a field refers by its distance, or null.
multimaster.jsonpath_item(bytes, item + nullif({{stored_field({{number}})}}, 0)::int)

-- @define stored_string(number)
-- The quoted string whose length is in a field, and whose bytes follow it.
to_json(convert_from(substr(bytes, fields + 4 * {{number}} + 5, {{stored_field({{number}})}}::int),
  getdatabaseencoding()))::text

-- @define jsonpath_methods
'[31:61]={type,size,abs,floor,ceiling,double,datetime,keyvalue,"","","","",bigint,boolean,date,decimal,integer,number,'
'string,time,time_tz,timestamp,timestamp_tz,replace,lower,upper,ltrim,rtrim,btrim,initcap,split_part}'::text[]
