import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { REQUEST_FILE } from '../../src/features/reclone/recloner.ts';
import { Fixture } from '../support/fixture.ts';
import { installedBin } from '../support/postgres.ts';
import { queryOnce } from '../support/query-once.ts';
import { isReady } from '../support/ready.ts';
import { waitFor } from '../support/wait-for.ts';

const PATIENCE = { timeoutMs: 120_000 };

// A logical copy needs the pg_dump of the installed PostgreSQL.
it.for([
  ['physical', undefined, {}],
  ['logical', installedBin, { reclone: { mode: 'automatic', method: 'logical', keep_old: false } }],
] as const)("gives the cluster's settings to a node that gets a %s copy", async ([method, bin, settings], { skip }) => {
  if (method === 'logical' && bin === undefined) skip();
  const c = await Fixture.start({ asSuperuser: true, postgresBin: bin, settings });
  const { cluster } = c;
  const onServer = (sql: string) => queryOnce<{ path: string }>(cluster.node(2).postgresUri, sql);
  const path = async (): Promise<string> => (await onServer(`SELECT current_setting('search_path') AS path`))[0].path;
  await c.on(1, 'ALTER SYSTEM SET search_path = "A", public');
  await c.on(1, 'SELECT pg_reload_conf()');
  // The server of a new node does not have the value.
  await onServer('ALTER SYSTEM RESET search_path');
  await onServer('SELECT pg_reload_conf()');
  await expect.poll(path).toBe('"$user", public');

  writeFileSync(join(cluster.dir, 'node2', 'pgmm', REQUEST_FILE), '');
  await waitFor('a copy is in place', () => cluster.log(2, 'proxy').includes('continues with a copy of'), PATIENCE);
  await waitFor('the node is back', () => isReady(cluster, 2), PATIENCE);
  await expect.poll(path, { timeout: 30_000 }).toBe('"A", public');
});
