import type { CatalogModule } from '../module.ts';

/** Settings that a client, a role or a database may change, with the values that the proxy's functions need. */
const PINNED: Readonly<Record<string, string>> = {
  // The planner overestimates recursive and function scans, and would compile catalog queries for up to seconds.
  jit: 'off',
  // A function's body is read when it is called, and pg_get_expr() writes constants by this setting.
  standard_conforming_strings: 'on',
  // The functions compare the names that pg_identify_object() and event triggers report.
  quote_all_identifiers: 'off',
  // SELECT INTO may find several rows.
  'plpgsql.extra_errors': 'none',
};

const SET_CLAUSES = Object.entries(PINNED)
  .map(([name, value]) => `SET ${name} = ${value}`)
  .join(' ');

/**
 * Pins the settings on every function that has a SET clause. A function without one must stay so, because it reads the
 * client's settings or runs the client's text; it must not have a backslash in a quoted string. The functions that
 * refresh a materialized view, and those of run-as.ts, run the user's statements.
 */
export const PINNED_SETTINGS: CatalogModule = {
  install: `
DO $do$
DECLARE
  own regprocedure;
BEGIN
  FOR own IN
    SELECT p.oid FROM pg_proc p WHERE p.pronamespace = 'multimaster'::regnamespace AND p.prokind = 'f'
      AND p.proconfig IS NOT NULL AND p.proname !~ '^(refresh_|run_as)'
  LOOP
    EXECUTE format('ALTER FUNCTION %s ${SET_CLAUSES}', own);
  END LOOP;
END
$do$;
`,
};
