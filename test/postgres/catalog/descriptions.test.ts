import { expect, it, onTestFinished } from 'vitest';
import { descriptionQueries, SYSTEM_CATALOGS } from '../../../src/catalog/descriptions/catalogs.ts';
import { BOTH_VERSIONS, startPostgres } from '../../support/postgres.ts';

const COLUMNS = `SELECT c.relname AS catalog, a.attname AS column
  FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid
  WHERE c.relnamespace = 'pg_catalog'::regnamespace AND c.relkind = 'r' AND a.attnum > 0`;

function isListed({ catalog, column }: { catalog: string; column: string }): boolean {
  if (!Object.hasOwn(SYSTEM_CATALOGS, catalog)) return false;
  const entry = SYSTEM_CATALOGS[catalog];
  return 'localBecause' in entry || entry.columns.some(({ name }) => name === column);
}

it.each(BOTH_VERSIONS)('each column of a system catalog of $name is compared or local', async ({ postgresBin }) => {
  const server = await startPostgres({ bin: postgresBin });
  onTestFinished(() => server.stop());
  const client = await server.connect();
  const { rows } = await client.query<{ catalog: string; column: string }>(COLUMNS);
  expect(rows.length).toBeGreaterThan(500);
  expect(rows.filter((row) => !isListed(row))).toEqual([]);

  await client.query(`CREATE TEMP TABLE own (id serial PRIMARY KEY, n int CHECK (n > 0));
    CREATE STATISTICS public.of_own ON id, n FROM own; COMMENT ON STATISTICS of_own IS 'temporary';
    CREATE POLICY p ON own USING (true); COMMENT ON POLICY p ON own IS 'temporary'; SET search_path = pg_catalog`);
  const objects = [];
  for (const query of descriptionQueries(false)) objects.push(...(await client.query<{ object: string }>(query)).rows);
  expect(objects.map(({ object }) => object).sort()).toEqual(['comment on schema public', 'database', 'schema public']);
});
