import type pg from 'pg';
import { withoutNotify } from '../../sql/notifications/notify.ts';
import { loadParser, parse } from '../../sql/text/parser.ts';
import { warning } from './result.ts';
import type { CheckResult } from './result.ts';

const MAY_NOTIFY = `
SELECT p.oid::pg_catalog.regprocedure::pg_catalog.text AS name, pg_catalog.pg_get_functiondef(p.oid) AS definition,
  pg_catalog.format('SELECT pg_get_functiondef(%L::regprocedure)', p.oid::pg_catalog.regprocedure) AS again
FROM pg_catalog.pg_proc p WHERE p.prosrc ~* '[[:<:]]notify[[:>:]]'
UNION ALL
SELECT pg_catalog.format('rule %I of %s', r.rulename, r.ev_class::pg_catalog.regclass),
  pg_catalog.pg_get_ruledef(r.oid),
  pg_catalog.format($$SELECT 'CREATE OR REPLACE' || substr(pg_get_ruledef(oid), 7) FROM pg_rewrite $$
    || 'WHERE rulename = %L AND ev_class = %L::regclass', r.rulename, r.ev_class::pg_catalog.regclass)
FROM pg_catalog.pg_rewrite r WHERE r.ev_action::pg_catalog.text LIKE '%{NOTIFY%'
ORDER BY 1`;

/**
 * Finds the functions and rules that contain a NOTIFY statement. They were created directly on PostgreSQL, since a
 * proxy would have replaced NOTIFY with pg_notify(). In each result:
 * - `again` is a query that returns the object's current definition, for the operator to run again through a proxy
 * - `instead` is the definition with NOTIFY replaced
 */
export async function findNotifying(client: pg.Client): Promise<{ name: string; again: string; instead: string }[]> {
  const { rows } = await client.query<{ name: string; definition: string; again: string }>(MAY_NOTIFY);
  if (rows.length > 0) await loadParser();
  return rows.flatMap(({ name, definition, again }) => {
    const statement = parse(definition)?.at(0);
    const instead = statement && withoutNotify(statement, () => definition)?.sql;
    return instead === undefined ? [] : [{ name, again, instead }];
  });
}

export async function checkNotify(client: pg.Client, database: string): Promise<CheckResult[]> {
  const notifying = await findNotifying(client);
  if (notifying.length === 0) return [];
  const found = `${notifying.map(({ name }) => name).join(', ')}: their NOTIFY is refused in a transaction that writes`;
  const fix = ['Define them again, in psql through a proxy:', ...notifying.map(({ again }) => `${again} \\gexec`)];
  return [warning(`NOTIFY in ${database}`, found, fix.join('\n'))];
}
