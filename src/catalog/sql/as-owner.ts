import type { CatalogModule } from '../module.ts';

/**
 * Planning a query of a relation runs the functions in its indexes, and its owner may have written those. So the
 * proxy's own queries of a materialized view run as its owner, as PostgreSQL's do. Only within a SECURITY DEFINER
 * function can nobody take the role of the caller back. Its owner could alter it, so each is called once.
 */
export const AS_OWNER: CatalogModule = {
  install: `
-- Answers what the statement has put into the variable "answer".
CREATE OR REPLACE FUNCTION multimaster.execute_as_owner(relation regclass, statement text) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  once text := format('multimaster.%I()', 'as owner of ' || relation::oid);
  answer text;
BEGIN
  PERFORM multimaster.execute_quietly(format(
    'CREATE FUNCTION %s RETURNS text LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS %L; ALTER FUNCTION %1$s OWNER TO %3$I',
    once, format('#variable_conflict use_column%sDECLARE answer text; BEGIN %s; RETURN answer; END', chr(10), statement),
    (SELECT pg_get_userbyid(c.relowner) FROM pg_class c WHERE c.oid = relation)));
  EXECUTE 'SELECT ' || once INTO answer;
  PERFORM multimaster.execute_quietly('DROP FUNCTION ' || once);
  RETURN answer;
END
$function$;
`,
};
