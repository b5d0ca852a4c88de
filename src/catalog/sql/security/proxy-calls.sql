-- A session adds its statements under the client's role, so privileges cannot tell them from the client's. The call is
-- the proxy's if the statement has the mark and no other function is between it and the call. A procedure that waits at
-- a gate runs the session's statements itself, and `ask_proxy` then seals that it has received a marked one.

-- @install

CREATE OR REPLACE FUNCTION multimaster.is_proxy_call(stack text) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF starts_with(current_query(), '{{PROXY_MARK}}') AND strpos(stack, chr(10)) = 0 THEN RETURN true; END IF;
  RETURN {{is_superuser_session}} OR multimaster.get_sealed('marked_at_gate', statement_timestamp()) = 'on';
END
$function$;

-- @define require_proxy(name)
-- PL/pgSQL for a SECURITY DEFINER function that only the proxy may call.
DECLARE
  stack text;
BEGIN
  GET DIAGNOSTICS stack = PG_CONTEXT;
  IF NOT multimaster.is_proxy_call(stack) THEN
    RAISE insufficient_privilege USING MESSAGE = 'permission denied for function {{name}}',
      DETAIL = 'Only the proxy can call it.';
  END IF;
END;
