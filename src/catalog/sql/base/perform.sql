-- What runs in place of a client's statement (sql/perform.ts), with the client's rights and settings.

-- @install

-- CALL has done the work by evaluating the argument.
CREATE OR REPLACE PROCEDURE multimaster.perform(evaluated boolean)
LANGUAGE plpgsql AS $function$
BEGIN
END
$function$;

-- The same for CREATE TABLE AS, whose command tag the session takes from the notice.
CREATE OR REPLACE PROCEDURE multimaster.perform_counted(evaluated boolean)
LANGUAGE plpgsql AS $function$
BEGIN
  RAISE INFO USING ERRCODE = '{{TAG_NOTICE}}', MESSAGE = pg_catalog.current_setting('multimaster.tag_of_filled');
END
$function$;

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
