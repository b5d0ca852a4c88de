-- Reads the source of functions inside a client's transaction. Unlike the proxy's analysis (catalog/safety.ts), these
-- queries see the functions that the transaction itself has created or replaced.

-- @install

-- Returns the concatenated source of the user-defined functions called `root` and of their direct and indirect callees.
-- A function counts as a callee if its name appears in the source.
CREATE OR REPLACE FUNCTION multimaster.reached_source(root name) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  names name[] := ARRAY[root];
  seen name[] := '{}';
  level text;
  source text := '';
BEGIN
  LOOP
    SELECT string_agg(concat({{called_names}}, ' ', p.prosrc, chr(10)), ' ') INTO level
    FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace
    WHERE p.proname = ANY (names) AND {{not_built_in}} AND NOT pg_is_other_temp_schema(n.oid);
    IF level IS NULL THEN RETURN source; END IF;
    source := concat(source, ' ', level);
    seen := seen || names;
    names := ARRAY(
      SELECT unnest(ARRAY[word, lower(word)])::name
      FROM regexp_split_to_table(level, '(?:(?![[:alnum:]_$])[[:ascii:]])+') word
      EXCEPT SELECT unnest(seen));
  END LOOP;
END
$function$;

-- Returns the users' routines of these names as JSON, for sql/advisory-locks/oid-keys.ts. The result has only ASCII
-- characters, because it passes through the client's encoding.
CREATE OR REPLACE FUNCTION multimaster.routine_sources(names name[]) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp {{plan_by_key}} AS $function$
BEGIN
  RETURN (
    SELECT regexp_replace(json_agg(json_build_object('name', p.proname, 'source', p.prosrc, 'parameters', ARRAY(
      SELECT json_build_array(coalesce(a.name, ''), format_type(a.type, NULL))
      FROM unnest(coalesce(p.proallargtypes, p.proargtypes::oid[]), p.proargnames, p.proargmodes) a (type, name, mode)
      WHERE coalesce(a.mode, 'i') IN ('i', 'b', 'v'))))::text COLLATE "C", '[^[:ascii:]]', '_', 'g')
    FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace JOIN pg_language l ON l.oid = p.prolang
    WHERE p.proname = ANY (names) AND l.lanname IN ('sql', 'plpgsql') AND {{not_built_in}}
      AND NOT pg_is_other_temp_schema(n.oid));
END
$function$;

-- @grants

GRANT EXECUTE ON FUNCTION multimaster.routine_sources(name[]) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.reached_source(name) TO PUBLIC;

-- @export not_built_in
n.nspname NOT IN ('pg_catalog', 'information_schema', 'multimaster')

-- @define called_names
-- The names of the functions that the SQL-standard body of function `p` calls, read from the stored tree. Deparsing the
-- body would lock every relation in it, and could deadlock with a client that is changing the schema.
(SELECT pg_catalog.string_agg(f.proname, ' ') FROM pg_catalog.regexp_matches(p.prosqlbody::text,
  ':(?:funcid|opfuncid|aggfnoid|winfnoid) (\d+)', 'g') m JOIN pg_catalog.pg_proc f ON f.oid = m[1]::pg_catalog.oid)
