/** Statements that change planner settings during a replay. The defaults are APPLY_SETTINGS in apply-session.ts. */

function enable(methods: Readonly<Record<string, boolean>>): string {
  const settings = Object.entries(methods).map(
    ([name, on]) => `pg_catalog.set_config('enable_${name}', '${on}', true)`,
  );
  return `SELECT ${settings.join(', ')}`;
}

/**
 * Makes PostgreSQL plan multi-row statements at each execution. A plan that was cached when the table was small would
 * compare every table row with every value in the statement, which is slow once the table has grown.
 */
export const USE_CUSTOM_PLANS = 'SET LOCAL plan_cache_mode = force_custom_plan';
export const USE_GENERIC_PLANS = 'SET LOCAL plan_cache_mode = force_generic_plan';

/** Forces hash joins. The planner would choose nested loops if stale statistics say that a large table is empty. */
export const USE_HASH_JOINS = enable({ hashjoin: true, nestloop: false });
export const USE_NESTED_LOOPS = enable({ hashjoin: false, nestloop: true });

/**
 * Restores normal planning for schema statements, which may scan whole tables, for example to validate a foreign key.
 */
export const PLAN_FREELY = enable({ seqscan: true, hashjoin: true, mergejoin: true });
export const PLAN_BY_KEY = enable({ seqscan: false, hashjoin: false, mergejoin: false });
