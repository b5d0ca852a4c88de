import { join } from 'node:path';
import { expect, it } from 'vitest';
import { targetsOfConfig, verify, type VerifyReport } from '../../../src/cli/verify.ts';
import { formatReport } from '../../../src/cli/verify/report.ts';
import { useCluster } from '../../support/fixture.ts';

const c = useCluster({ nodes: 2, asSuperuser: true });

const check = (): Promise<VerifyReport> =>
  verify(targetsOfConfig(join(c.cluster.dir, 'node1', 'pgmm.yaml')), { indexes: true });

it("says that it checks nothing without amcheck, and calls no user's function of that name", async () => {
  await c.on(
    1,
    `CREATE FUNCTION bt_index_check(regclass, boolean) RETURNS int RETURN 1`,
    'CREATE TABLE a (n int UNIQUE)',
  );
  const { same, notes } = await check();
  expect(same).toBe(true);
  expect(notes.filter((note) => note.endsWith('amcheck is not installed'))).toHaveLength(2);
});

it('names the node whose index lacks rows, and a fix that works', async () => {
  await c.on(
    1,
    'CREATE SCHEMA "Tools"; CREATE EXTENSION amcheck SCHEMA "Tools"',
    'CREATE TABLE "T" (id int PRIMARY KEY); CREATE FUNCTION same(int) RETURNS int IMMUTABLE RETURN $1',
    'CREATE INDEX of_user ON "T" (same(id)); CREATE INDEX built_in ON "T" (abs(id))',
  );
  const server = await c.direct(2);
  const setReady = `UPDATE pg_index SET indisready = $1 WHERE indexrelid = '"T_pkey"'::regclass`;
  await server.query(setReady, [false]);
  await c.on(1, 'INSERT INTO "T" SELECT generate_series(1, 10)');
  await server.query(setReady, [true]);

  const report = await check();
  expect(report.same).toBe(false);
  expect(formatReport(report).join('\n')).toMatch(/^CORRUPT .*: index: public\."T_pkey"\n {2}node 2: heap tuple/m);
  expect(report.differences).toHaveLength(1);
  expect(report.notes.filter((note) => note.includes('index public.of_user was not checked'))).toHaveLength(2);
  expect(report.notes.filter((note) => note.includes('checked 3 B-trees'))).toHaveLength(2);

  await c.on(1, /REINDEX.*/.exec(report.cures[0])![0]);
  await expect.poll(async () => (await check()).differences).toEqual([]);
});
