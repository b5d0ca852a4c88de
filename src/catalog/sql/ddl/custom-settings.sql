-- ALTER TABLE and ALTER DOMAIN fill and check rows on every node, so a replay needs the custom settings that their
-- expressions read. PostgreSQL does not list those settings. Their names are taken from calls of current_setting().
--
-- Calls with a second argument do not count. A setting stays defined in the replay's backend, where such a call would
-- later return an empty string instead of null. For a default, the origin sends its value anyway.

-- @install

-- Returns the values of the settings in `known`, and of those that the statement reads, also through the functions and
-- domains that it names. Other settings stay out of the WAL, because they can hold secrets.
CREATE OR REPLACE FUNCTION multimaster.custom_settings(statement text, known text[]) RETURNS jsonb
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp {{plan_once}} {{small_hash_tables}} AS $function$
DECLARE
  setting text;
  found_values jsonb;
BEGIN
  FOR setting IN
    WITH RECURSIVE reached (source) AS (
      SELECT statement COLLATE "C"
      UNION
      SELECT d.source FROM reached r, LATERAL (
        SELECT DISTINCT coalesce(m[1], lower(m[2]))::name FROM regexp_matches(r.source, '"([^"]+)"|(\w+)', 'g') m
      ) w (name), LATERAL (
        SELECT concat(p.prosrc, pg_get_function_sqlbody(p.oid)) FROM pg_proc p
        WHERE p.proname = w.name AND p.oid::bigint >= 16384 AND p.probin IS NULL
          AND p.pronamespace NOT IN ('multimaster'::regnamespace, 'pg_catalog'::regnamespace)
        UNION ALL
        SELECT concat(t.typdefault, (
          SELECT string_agg(pg_get_expr(k.conbin, 0), ' ') FROM pg_constraint k
          WHERE k.conrelid = 0 AND k.contypid = t.oid))
        FROM pg_type t WHERE t.typname = w.name AND t.typtype = 'd' OFFSET 0
      ) d (source))
    SELECT lower(m[1]) FROM reached r,
      regexp_matches(r.source, 'current_setting"?\s*\(\s*''+([A-Za-z0-9_$.]+)''+(?:::text)?\s*\)', 'gi') m
    UNION SELECT unnest(known)
  LOOP
    -- This flag distinguishes a custom setting from those of PostgreSQL and of loaded modules.
    CONTINUE WHEN setting !~ '^(?!multimaster\.).*\.'
      OR ('NO_SHOW_ALL' = ANY (pg_settings_get_flags(setting))) IS NOT TRUE;
    BEGIN
      found_values := coalesce(found_values, '{}') || jsonb_build_object(setting, current_setting(setting));
    -- The statement cannot read such a setting either.
    EXCEPTION WHEN insufficient_privilege THEN CONTINUE;
    END;
  END LOOP;
  RETURN found_values;
END
$function$;

-- @grants

GRANT EXECUTE ON FUNCTION multimaster.custom_settings(text, text[]) TO PUBLIC;
