import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { Fixture } from '../support/fixture.ts';
import { makeTempDir, removeTempDir } from '../support/temp-dir.ts';

it('an unknown outcome terminates a session whose ON COMMIT actions are still due', async () => {
  const faults = makeTempDir('faults');
  onTestFinished(() => removeTempDir(faults));
  const settings = { commit: { decision_timeout: '5s' } };
  const c = await Fixture.start({ nodes: 2, settings, env: { PGMM_FAULT_DIR: faults } });
  onTestFinished(() => c.stop());
  await c.on(
    1,
    'CREATE TABLE t (n int); CREATE TEMP TABLE x (n int) ON COMMIT DELETE ROWS',
    `CREATE FUNCTION g() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END'`,
    'CREATE CONSTRAINT TRIGGER g AFTER INSERT ON t INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION g()',
  );
  writeFileSync(join(faults, '1'), `coordinator.proposal.before-send ${c.cluster.node(2).pids.proxy}`);
  const error = await c.refusal(1, 'INSERT INTO x VALUES (1); INSERT INTO t TABLE x');
  expect(error).toMatchObject({ code: '08007', severity: 'FATAL' });
  expect(error?.detail).toMatch(/^Transaction ".*ON COMMIT/);
  await expect(c.on(1, 'TABLE x')).rejects.toThrow(/connection/i);
  await c.cluster.dev('start', '2', 'proxy');
  await c.expectSame(60_000);
});
