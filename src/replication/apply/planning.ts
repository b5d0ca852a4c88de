/**
 * Statements that change how the replay's next ones are planned. What the session begins with is in apply-session.ts.
 */

function enable(methods: Readonly<Record<string, boolean>>): string {
  const settings = Object.entries(methods).map(
    ([name, on]) => `pg_catalog.set_config('enable_${name}', '${on}', true)`,
  );
  return `SELECT ${settings.join(', ')}`;
}

/** Planned each time: a plan from when the table had a few rows compares every row with every value. */
export const MANY_VALUES = 'SET LOCAL plan_cache_mode = force_custom_plan';
export const FEW_VALUES = 'SET LOCAL plan_cache_mode = force_generic_plan';

/** Without nested loops, which the planner takes where statistics call a full table empty. */
export const IN_ANY_ORDER = enable({ hashjoin: true, nestloop: false });
export const IN_ORDER = enable({ hashjoin: false, nestloop: true });

/** What checks the data of a whole table, as a new foreign key does, is planned like anywhere else. */
export const PLAN_FREELY = enable({ seqscan: true, hashjoin: true, mergejoin: true });
export const PLAN_BY_KEY = enable({ seqscan: false, hashjoin: false, mergejoin: false });
