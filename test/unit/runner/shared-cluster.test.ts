import { execFileSync } from 'node:child_process';
import { expect, it, onTestFinished } from 'vitest';
import { claim, share } from '../../support/shared-cluster.ts';
import { makeTempDir, removeTempDir } from '../../support/temp-dir.ts';

it('takes a shared cluster from a process that has ended, but not from one that lives', () => {
  const dir = makeTempDir('shared');
  onTestFinished(() => removeTempDir(dir));
  share(dir);
  execFileSync('sh', ['-c', 'mv used-by-nobody used-by-$$'], { cwd: dir });
  expect([claim(dir), claim(dir)]).toEqual([true, false]);
});
