import type { CatalogModule } from '../module.ts';

/**
 * The planner takes some queries of the catalogs for costly ones, by its guesses at recursion and at the rows of
 * functions. A server that is built with JIT then compiles them anew for each schema statement, for up to seconds.
 *
 * Comes behind all functions. Those without a SET clause must stay so, to be inlined or to see the client's settings;
 * and the query of a materialized view is the user's.
 */
export const PINNED_SETTINGS: CatalogModule = {
  install: `
DO $do$
DECLARE
  own regprocedure;
BEGIN
  FOR own IN
    SELECT p.oid FROM pg_proc p WHERE p.pronamespace = 'multimaster'::regnamespace AND p.prokind = 'f'
      AND NOT p.proconfig @> '{jit=off}' AND p.proname !~ '^refresh_'
  LOOP
    EXECUTE format('ALTER FUNCTION %s SET jit = off', own);
  END LOOP;
END
$do$;
`,
};
