import type pg from 'pg';
import { warning, type CheckResult } from './result.ts';

/**
 * Lists the unlogged tables in an order in which they can be made logged. Referenced tables come first, because a
 * logged table cannot have a foreign key to an unlogged table.
 */
const UNLOGGED = `
WITH RECURSIVE unlogged (oid, path) AS (
  SELECT c.oid, ARRAY[c.oid] FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
  WHERE c.relkind = 'r' AND c.relpersistence = 'u' AND n.nspname !~ '^(pg_|multimaster$)'
    AND NOT EXISTS (SELECT FROM pg_depend d WHERE d.classid = c.tableoid AND d.objid = c.oid AND d.deptype = 'e')
  UNION ALL
  SELECT k.conrelid, u.path || k.conrelid FROM unlogged u JOIN pg_constraint k ON k.confrelid = u.oid
  WHERE k.conrelid <> ALL (u.path)
)
SELECT oid::regclass::text AS name FROM unlogged GROUP BY oid ORDER BY max(cardinality(path)), 1`;

export async function findUnlogged(client: pg.Client): Promise<string[]> {
  return (await client.query<{ name: string }>(UNLOGGED)).rows.map(({ name }) => name);
}

export async function checkUnlogged(client: pg.Client, database: string): Promise<CheckResult[]> {
  const tables = await findUnlogged(client);
  if (tables.length === 0) return [];
  const fix = [
    'Through the proxy of the node whose rows are to be kept:',
    ...tables.map((table) => `ALTER TABLE ${table} SET LOGGED;`),
  ];
  return [
    warning(`unlogged tables of ${database}`, `${tables.join(', ')}: each node has its own rows`, fix.join('\n')),
  ];
}
