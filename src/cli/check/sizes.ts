import type pg from 'pg';
import { warning, type CheckResult } from './result.ts';

/** The largest sizes that have been measured. docs/reference/performance.md lists them. */
export const MEASURED_SIZES = { tables: 10_000, columns: 400_000, 'large objects': 1_000_000, databases: 21 };

type Sizes = typeof MEASURED_SIZES;

const COUNTS = `
SELECT count(*) AS tables, coalesce(sum(c.relnatts), 0) AS columns,
  (SELECT count(*) FROM (SELECT FROM pg_largeobject_metadata LIMIT $1) o) AS "large objects"
FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE c.relkind IN ('r', 'p') AND n.nspname !~ '^(pg_|information_schema$|multimaster$)'`;

function warnBeyond(name: string, counts: Partial<Sizes>, measured: Sizes, advice: string): CheckResult[] {
  const exceeded = (Object.keys(measured) as (keyof Sizes)[])
    .filter((kind) => (counts[kind] ?? 0) > measured[kind])
    .map((kind) => `more than ${measured[kind].toLocaleString('en-US')} ${kind}`);
  if (exceeded.length === 0) return [];
  return [warning(name, `${exceeded.join(', ')}: pgmm has not been measured at this size`, advice)];
}

export async function checkSize(client: pg.Client, database: string, sizes = MEASURED_SIZES): Promise<CheckResult[]> {
  const { rows } = await client.query<Record<string, string>>(COUNTS, [sizes['large objects'] + 1]);
  const counts = Object.fromEntries(Object.entries(rows[0]).map(([kind, count]) => [kind, Number(count)]));
  const advice = 'Try your migrations and a reclone in a test cluster with a copy of this database.';
  return warnBeyond(`size of ${database}`, counts, sizes, advice);
}

export function checkDatabaseCount(databases: number): CheckResult[] {
  const advice =
    'Each replicated database reads all WAL of the server. Try your write load in a test cluster with as many.';
  return warnBeyond('number of databases', { databases }, MEASURED_SIZES, advice);
}
