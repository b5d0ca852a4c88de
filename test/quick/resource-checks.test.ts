import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { pino } from 'pino';
import { expect, it, onTestFinished } from 'vitest';
import { PlaygroundDirectory } from '../../src/cli/dev/directory.ts';
import { loadConfig } from '../../src/config/load.ts';
import { ResourceChecks } from '../../src/proxy/resource-checks.ts';
import { useDatabase } from '../support/fixture.ts';
import { makeTempDir, removeTempDir } from '../support/temp-dir.ts';
import { waitFor } from '../support/wait-for.ts';

const c = useDatabase();

/** Returns checks of node 1's server, their `data_dir`, which does not exist yet, and the warnings that they log. */
function startChecks(): { checks: ResourceChecks; dataDir: string; warnings: string[] } {
  const dir = makeTempDir('checks');
  const dataDir = join(dir, 'data');
  const warnings: string[] = [];
  const checks = new ResourceChecks({
    config: { ...loadConfig(new PlaygroundDirectory(c.cluster.dir).node(1).config), dataDir },
    log: pino({ level: 'warn' }, { write: (line) => warnings.push(line) }),
    isServerUp: () => true,
    peerBytes: () => 0,
  });
  onTestFinished(() => {
    checks.stop();
    removeTempDir(dir);
  });
  return { checks, dataDir, warnings };
}

it('the check of the WAL works on this version of PostgreSQL', async () => {
  const { checks, warnings } = startChecks();
  await waitFor(
    'the check has a result',
    async () => (await checks.run('wal')).latency !== undefined || warnings.length > 0,
  );
  expect(warnings).toEqual([]);
});

it('a failing check is logged as a warning, once', async () => {
  const { checks, dataDir, warnings } = startChecks();
  for (let i = 0; i < 2; i++) expect((await checks.run('data_dir')).latency).toBeUndefined();
  expect(warnings).toEqual([expect.stringContaining('a latency check failed')]);
  mkdirSync(dataDir);
  expect((await checks.run('data_dir')).latency).toBeDefined();
});
