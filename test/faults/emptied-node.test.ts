import { copyFileSync, readdirSync, renameSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { copyDirectory, dataOf } from '../support/data-copy.ts';
import { useCluster } from '../support/fixture.ts';
import { queryOnce } from '../support/query-once.ts';
import { isReady } from '../support/ready.ts';
import { waitFor } from '../support/wait-for.ts';

const c = useCluster({ asSuperuser: true, prepare: (data) => copyDirectory(data, `${data}.empty`) });

it('a node of a young cluster that has lost everything repeats no sequence value', async () => {
  const insert = 'INSERT INTO t SELECT FROM generate_series(1, 3)';
  await c.on(1, 'CREATE TABLE t (n bigint GENERATED ALWAYS AS IDENTITY)');
  await c.on(3, insert);
  await c.cluster.dev('kill', '3', 'both');
  const data = dataOf(c.cluster, 3);
  for (const name of readdirSync(data).filter((one) => one.endsWith('.conf')))
    copyFileSync(join(data, name), join(`${data}.empty`, name));
  for (const path of [data, join(c.cluster.dir, 'node3', 'pgmm')]) rmSync(path, { recursive: true });
  renameSync(`${data}.empty`, data);
  await c.cluster.dev('start', '3', 'both');
  await waitFor('node 3 is back', () => isReady(c.cluster, 3));
  await queryOnce(c.cluster.node(3).uri, insert);
  expect((await c.on(1, 'SELECT DISTINCT n FROM t')).rowCount).toBe(6);
});
