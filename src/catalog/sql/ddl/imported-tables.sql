-- IMPORT FOREIGN SCHEMA asks the foreign server, which no replay may: its transaction could not be prepared then, and
-- the answer could be another one. The other nodes are told each table that it has made.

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
