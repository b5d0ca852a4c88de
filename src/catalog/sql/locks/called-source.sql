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

-- Describes the objects of these names, and those that their sources name, as JSON for sql/advisory-locks/oid-keys.ts.
-- The result has only ASCII characters, because it passes through the client's encoding.
CREATE OR REPLACE FUNCTION multimaster.routine_sources(names name[]) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp {{plan_by_key}} AS $function$
DECLARE
  seen name[] := '{}';
  routines jsonb := '[]';
  views jsonb := '[]';
  new_routines jsonb;
  new_views jsonb;
BEGIN
  WHILE cardinality(names) > 0 LOOP
    SELECT coalesce(jsonb_agg(jsonb_build_object('name', p.proname, 'language', l.lanname,
      'source', coalesce(CASE WHEN p.prosqlbody::text !~ ':relid [1-9]' OR p.prosqlbody::text ~ {{uses_oids}}
        THEN pg_get_function_sqlbody(p.oid) END, p.prosrc),
      'returns', format_type(p.prorettype, NULL), 'parameters', a.inputs, 'outputs', a.outputs)), '[]')
    INTO new_routines
    FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace JOIN pg_language l ON l.oid = p.prolang, LATERAL (
      SELECT coalesce(jsonb_agg(ARRAY[coalesce(name, ''), format_type(type, NULL)])
          FILTER (WHERE coalesce(mode, 'i') IN ('i', 'b', 'v')), '[]') AS inputs,
        coalesce(jsonb_agg(name) FILTER (WHERE mode IN ('o', 'b', 't') AND name <> ''), '[]') AS outputs
      FROM unnest(coalesce(p.proallargtypes, p.proargtypes::oid[]), p.proargnames, p.proargmodes) u (type, name, mode)
    ) a
    WHERE p.proname = ANY (names) AND {{not_built_in}} AND NOT pg_is_other_temp_schema(n.oid);
    SELECT coalesce(jsonb_agg(ARRAY[c.relname::text, coalesce(pg_get_viewdef(c.oid), '')]), '[]') INTO new_views
    FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE c.relname = ANY (names) AND c.relkind = 'v' AND {{not_built_in}} AND NOT pg_is_other_temp_schema(n.oid)
      AND (SELECT r.ev_action::text FROM pg_rewrite r WHERE r.ev_class = c.oid AND r.rulename = '_RETURN')
        ~ {{uses_oids}};
    routines := routines || new_routines;
    views := views || new_views;
    seen := seen || names;
    names := ARRAY(
      SELECT unnest(ARRAY[word, lower(word)])::name
      FROM (SELECT r ->> 'source' FROM jsonb_array_elements(new_routines) r
        UNION ALL SELECT v ->> 1 FROM jsonb_array_elements(new_views) v) s (source),
        regexp_split_to_table(source COLLATE "C", '\W+') word
      EXCEPT SELECT unnest(seen));
  END LOOP;
  RETURN regexp_replace(jsonb_build_object('routines', routines, 'views', views, 'oidColumns', ARRAY(
    SELECT jsonb_build_array(c.relname, a.attname, format_type(a.atttypid, NULL))
    FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum > 0
    WHERE c.relname = ANY (seen) AND a.atttypid::text ~ '^({{oid_types}})$'))::text COLLATE "C",
    '[^[:ascii:]]', '_', 'g');
END
$function$;

-- @grants

GRANT EXECUTE ON FUNCTION multimaster.routine_sources(name[]) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.reached_source(name) TO PUBLIC;

-- @export not_built_in
n.nspname NOT IN ('pg_catalog', 'information_schema', 'multimaster')

-- @define oid_types
-- The OIDs of oid, regproc, regprocedure, regclass, regtype and regnamespace, and of the arrays of oid and regclass.
26|24|2202|2205|2206|4089|1028|2210

-- @define uses_oids
-- Matches a stored tree that has a value of such a type. Deparsing others would lock relations in vain.
':(const|var|param|result|funcresult)type ({{oid_types}}) '

-- @define called_names
-- The names of the functions that the SQL-standard body of function `p` calls, read from the stored tree. Deparsing the
-- body would lock every relation in it, and could deadlock with a client that is changing the schema.
(SELECT pg_catalog.string_agg(f.proname, ' ') FROM pg_catalog.regexp_matches(p.prosqlbody::text,
  ':(?:funcid|opfuncid|aggfnoid|winfnoid) (\d+)', 'g') m JOIN pg_catalog.pg_proc f ON f.oid = m[1]::pg_catalog.oid)
