import type { CatalogModule } from '../module.ts';
import { getSealed } from './seal.ts';
import { IS_SUPERUSER_SESSION } from './superuser.ts';

/**
 * The beginning of a statement by which a session calls a function that is only for the proxy. The session removes the
 * mark from a client's text. It sends the statements of a text without their semicolons, so no part begins with it.
 */
export const PROXY_MARK = ';/*pgmm*/';

/** PL/pgSQL for a SECURITY DEFINER function that only the proxy may call. */
export const requireProxy = (name: string): string => `DECLARE
    stack text;
  BEGIN
    GET DIAGNOSTICS stack = PG_CONTEXT;
    IF NOT multimaster.is_proxy_call(stack) THEN
      RAISE insufficient_privilege USING MESSAGE = 'permission denied for function ${name}',
        DETAIL = 'Only the proxy can call it.';
    END IF;
  END;`;

/**
 * A session adds its statements under the client's role, so privileges cannot tell them from the client's. The call is
 * the proxy's if the statement has the mark and no other function is between it and the call. A procedure that waits at
 * a gate runs the session's statements itself, and `ask_proxy` then seals that it has received a marked one.
 */
export const PROXY_CALLS: CatalogModule = {
  install: `
CREATE OR REPLACE FUNCTION multimaster.is_proxy_call(stack text) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF starts_with(current_query(), '${PROXY_MARK}') AND strpos(stack, chr(10)) = 0 THEN RETURN true; END IF;
  RETURN ${IS_SUPERUSER_SESSION} OR ${getSealed('marked_at_gate')} = 'on';
END
$function$;
`,
};
