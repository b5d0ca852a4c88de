-- Restricts a function to calls by the proxy. The proxy adds its statements to a session under the client's role, so
-- privileges cannot distinguish them from the client's. The proxy therefore begins its statements with PROXY_MARK, and
-- erases that mark from the client's statements. A call is accepted if a marked statement makes it directly, not
-- through another function.
--
-- During a COMMIT inside a procedure, the proxy's statements run through EXECUTE (transactions/gate.sql), so
-- current_query() does not show the mark. There ask_proxy() records the mark in a setting that a client cannot forge.

-- @install

CREATE OR REPLACE FUNCTION multimaster.is_proxy_call(stack text) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF starts_with(current_query_here(), '{{PROXY_MARK}}') AND strpos(stack, chr(10)) = 0 THEN RETURN true; END IF;
  RETURN {{is_superuser_session}} OR multimaster.get_sealed('marked_at_gate', statement_timestamp_here()) = 'on';
END
$function$;

-- @define require_proxy(name)
-- A PL/pgSQL block that fails unless the proxy or a superuser has called the enclosing SECURITY DEFINER function.
DECLARE
  stack text;
BEGIN
  GET DIAGNOSTICS stack = PG_CONTEXT;
  IF NOT multimaster.is_proxy_call(stack) THEN
    RAISE insufficient_privilege USING MESSAGE = 'permission denied for function {{name}}',
      DETAIL = 'Only the proxy can call it.';
  END IF;
END;
