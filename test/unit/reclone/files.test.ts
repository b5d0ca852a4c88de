import { mkdirSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { filesBelow } from '../../../src/features/reclone/files.ts';
import { makeTempDir, removeTempDir } from '../../support/temp-dir.ts';

it('lists the files below a directory without following symbolic links', async () => {
  const root = makeTempDir('files');
  onTestFinished(() => removeTempDir(root));
  const [data, base, outside] = ['data', 'data/base', 'outside'].map((name) => join(root, name));
  for (const directory of [base, outside]) {
    mkdirSync(directory, { recursive: true });
    writeFileSync(join(directory, 'file'), '');
  }
  symlinkSync(outside, join(base, 'link'));
  expect(await filesBelow(data)).toEqual({ files: [join(base, 'file')], directories: [base, data] });
});
