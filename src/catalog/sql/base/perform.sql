-- Routines that the proxy calls in place of a client's statement (sql/perform.ts). They run with the client's
-- privileges and settings.

-- @install

-- Evaluates an expression without returning a row. The body is empty, because CALL has already evaluated the argument.
CREATE OR REPLACE PROCEDURE multimaster.perform(evaluated boolean)
LANGUAGE plpgsql AS $function$
BEGIN
END
$function$;

-- Like perform(), but for CREATE TABLE AS. The notice reports the command tag that the proxy sends to the client.
CREATE OR REPLACE PROCEDURE multimaster.perform_counted(evaluated boolean)
LANGUAGE plpgsql AS $function$
BEGIN
  RAISE INFO USING ERRCODE = '{{TAG_NOTICE}}', MESSAGE = pg_catalog.current_setting('multimaster.tag_of_filled');
END
$function$;

-- Runs a schema statement inside a function, so that the event triggers send it to the other nodes (ddl/ddl.sql).
CREATE OR REPLACE FUNCTION multimaster.execute_nested(statement text) RETURNS void
LANGUAGE plpgsql AS $function$
BEGIN
  EXECUTE statement;
END
$function$;

-- @grants

GRANT EXECUTE ON PROCEDURE multimaster.perform(boolean) TO PUBLIC;
GRANT EXECUTE ON PROCEDURE multimaster.perform_counted(boolean) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.execute_nested(text) TO PUBLIC;
