import { statfs } from 'node:fs/promises';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { checkFreeSpace } from '../../../src/features/reclone/free-space.ts';
import { makeTempDir, removeTempDir } from '../../support/temp-dir.ts';

describe('free space for a copy', () => {
  let directory: string;

  beforeEach(() => {
    directory = makeTempDir('room');
  });
  afterEach(() => {
    removeTempDir(directory);
  });

  it('suffices for a copy of half its size, but not for one of twice its size', async () => {
    const { bavail, bsize } = await statfs(directory);
    await expect(checkFreeSpace((bavail * bsize) / 2, [directory])).resolves.toBeUndefined();
    await expect(checkFreeSpace(bavail * bsize * 2, [directory])).rejects.toThrow('not enough disk space');
  });

  it('is counted once for two directories of one file system', async () => {
    const { bavail, bsize } = await statfs(directory);
    await expect(checkFreeSpace(bavail * bsize * 1.5, [directory, directory])).rejects.toThrow(
      new RegExp(
        `^not enough disk space: the copy needs \\d+ MiB and a reserve of 64, but ${directory} and ${directory} have \\d+$`,
      ),
    );
  });
});
