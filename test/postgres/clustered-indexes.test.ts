import { afterAll, beforeAll, expect, it } from 'vitest';
import { ReplayCluster } from '../support/replay-cluster.ts';

let c: ReplayCluster;
beforeAll(async () => {
  c = await ReplayCluster.start({ nodes: 2 });
});
afterAll(() => c.stop());

it.each([
  [`CLUSTER t USING "it's"`, "it's"],
  [`CLUSTER t USING "it's"; CLUSTER t USING t_pkey`, 't_pkey'],
  ['CLUSTER t USING t_pkey; ALTER INDEX t_pkey RENAME TO renamed; INSERT INTO t VALUES (1, 1)', 'renamed'],
  ['REINDEX TABLE t; ALTER TABLE t ADD w int UNIQUE, CLUSTER ON t_pkey', 't_pkey'],
  ['CREATE MATERIALIZED VIEW m AS TABLE t; CREATE INDEX of_view ON m (k); CLUSTER m USING of_view', 'of_view'],
  ['CREATE TEMP TABLE x (k int PRIMARY KEY); CLUSTER x USING x_pkey; CLUSTER t USING t_pkey', 't_pkey'],
])('all nodes mark the index after a function has run %s', async (body, index) => {
  await c.on(1, 'DROP TABLE IF EXISTS t CASCADE', `CREATE TABLE t (k int PRIMARY KEY, v int CONSTRAINT "it's" UNIQUE)`);
  await c.on(1, `DO $$BEGIN ${body}; END$$`);
  const marked = `SELECT relname FROM pg_class c JOIN pg_index ON indexrelid = c.oid
    WHERE indisclustered AND relnamespace = 'public'::regnamespace`;
  expect(await c.rows(marked)).toEqual([[index]]);
});
