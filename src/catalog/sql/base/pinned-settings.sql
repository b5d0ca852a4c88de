-- Adds fixed settings to every function of the proxy that already has a SET clause. A function without a SET clause is
-- left alone, because it reads the client's settings or runs the client's SQL; such a function must not have a
-- backslash in a quoted string. The refresh_* and run_as* functions are left alone too, because they run users'
-- statements.
--
-- A client, a role or a database could otherwise break the functions through these settings:
--
-- - jit: The planner overestimates recursive and function scans, and would spend seconds compiling catalog queries.
-- - standard_conforming_strings: It affects how a body is parsed at call time, and how pg_get_expr() writes constants.
-- - quote_all_identifiers: The functions compare the names that pg_identify_object() and event triggers report.
-- - plpgsql.extra_errors: Some functions rely on SELECT INTO accepting several rows.

-- @install

DO $do$
DECLARE
  own regprocedure;
BEGIN
  FOR own IN
    SELECT p.oid FROM pg_proc p WHERE p.pronamespace = 'multimaster'::regnamespace AND p.prokind = 'f'
      AND p.proconfig IS NOT NULL AND p.proname !~ '^(refresh_|run_as)'
  LOOP
    EXECUTE format('ALTER FUNCTION %s SET jit = off SET standard_conforming_strings = on '
      'SET quote_all_identifiers = off SET plpgsql.extra_errors = none', own);
  END LOOP;
END
$do$;
