import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import { canHaveHosts, Site } from '../../support/hosts.ts';
import { makeTempDir, removeTempDir } from '../../support/temp-dir.ts';

it.runIf(canHaveHosts)("a test host does not read the developer's ~/.bashrc", async () => {
  const home = makeTempDir('home', '/tmp');
  onTestFinished(() => {
    vi.unstubAllEnvs();
    removeTempDir(home);
  });
  writeFileSync(join(home, '.bashrc'), 'echo from .bashrc\n');
  vi.stubEnv('HOME', home);
  // Only a top-level shell reads that file.
  vi.stubEnv('SHLVL', '0');
  const site = await Site.create();
  onTestFinished(() => site.remove());
  expect(await site.client.run('echo from the script')).toBe('from the script\n');
});
