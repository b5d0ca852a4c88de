-- Pins the settings on every function that has a SET clause. A function without one must stay so, because it reads the
-- client's settings or runs the client's text; it must not have a backslash in a quoted string. The functions that
-- refresh a materialized view, and those of security/run-as.sql, run the user's statements.
--
-- A client, a role or a database may change these settings:
--
-- - jit: The planner overestimates recursive and function scans, and would compile catalog queries for up to seconds.
-- - standard_conforming_strings: A function's body is read when it is called, and pg_get_expr() writes constants by
--   this setting.
-- - quote_all_identifiers: The functions compare the names that pg_identify_object() and event triggers report.
-- - plpgsql.extra_errors: SELECT INTO may find several rows.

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
