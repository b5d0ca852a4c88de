import { stat, statfs } from 'node:fs/promises';

const MIB = 1024 * 1024;
/**
 * Extra bytes required for the copy's WAL, which the donor's estimate omits, and for this node's own writes during the
 * copy.
 */
const RESERVE = 64 * MIB;

/**
 * Rejects unless the file systems of these directories together have `bytes` free, plus a reserve. A copy that filled
 * the disk would be useless, and would also stop this node's PostgreSQL and decision log.
 */
export async function checkFreeSpace(bytes: number, directories: readonly string[]): Promise<void> {
  const free = new Map<number, number>();
  for (const directory of directories) {
    const { dev } = await stat(directory);
    const { bavail, bsize } = await statfs(directory);
    free.set(dev, bavail * bsize);
  }
  const available = [...free.values()].reduce((a, b) => a + b, 0);
  if (bytes + RESERVE <= available) return;
  throw new Error(
    `not enough disk space: the copy needs ${mib(bytes)} MiB and a reserve of ${mib(RESERVE)}, but ` +
      `${directories.join(' and ')} have ${mib(available)}`,
  );
}

const mib = (bytes: number): number => Math.floor(bytes / MIB);
