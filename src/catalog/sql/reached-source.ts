import { literal } from '../../runtime/sql-text.ts';
import { RELEASED, SESSION_LOCK, UNLOCK } from '../../sql/advisory.ts';
import type { CatalogModule } from '../module.ts';
import { CALLED, NOT_BUILT_IN } from '../safety.ts';

/** Reads functions as the transaction sees them, which side-effect analysis (safety.ts) cannot. */
export const REACHED_SOURCE: CatalogModule = {
  install: `
-- Returns the source of the users' functions of this name, and of all that they name, directly or through others.
CREATE OR REPLACE FUNCTION multimaster.reached_source(root name) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  names name[] := ARRAY[root];
  seen name[] := '{}';
  level text;
  source text := '';
BEGIN
  LOOP
    SELECT string_agg(concat(${CALLED}, ' ', p.prosrc, chr(10)), ' ') INTO level
    FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace
    WHERE p.proname = ANY (names) AND ${NOT_BUILT_IN} AND NOT pg_is_other_temp_schema(n.oid);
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

-- Fails if one of the functions may take an advisory lock for the session and release it. Its value is null.
CREATE OR REPLACE FUNCTION multimaster.refuse_releasing(functions name[]) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  releasing name := (
    SELECT f FROM unnest(functions) f, multimaster.reached_source(f) source
    WHERE source ~* '${SESSION_LOCK.source}' AND source ~* '${UNLOCK.source}' LIMIT 1);
BEGIN
  IF releasing IS NULL THEN RETURN NULL; END IF;
  RAISE feature_not_supported USING
    MESSAGE = ${literal(RELEASED.reason)},
    DETAIL = format('The transaction called function %I.', releasing),
    HINT = ${literal(RELEASED.hint)};
END
$function$;
`,
  grants: `
GRANT EXECUTE ON FUNCTION multimaster.reached_source(name) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.refuse_releasing(name[]) TO PUBLIC;
`,
};
