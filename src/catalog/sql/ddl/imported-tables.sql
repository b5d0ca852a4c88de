-- Replicates IMPORT FOREIGN SCHEMA as one CREATE FOREIGN TABLE per imported table. Replay must not query the foreign
-- server itself: it could get a different answer, and its transaction could then not be prepared.

-- @install

CREATE OR REPLACE FUNCTION multimaster.describe_options(options text[]) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
  SELECT ' OPTIONS (' || string_agg(format('%I %L', option_name, option_value), ', ') || ')'
  FROM pg_options_to_table(options)
$function$;

CREATE OR REPLACE FUNCTION multimaster.describe_foreign_table(relation regclass) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN (
    SELECT format('CREATE FOREIGN TABLE %s (%s) SERVER %I%s', relation, multimaster.describe_columns(relation),
      s.srvname, multimaster.describe_options(f.ftoptions))
    FROM pg_foreign_table f JOIN pg_foreign_server s ON s.oid = f.ftserver WHERE f.ftrelid = relation);
END
$function$;
