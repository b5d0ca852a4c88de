import { chmodSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

/** A parent directory on disk. `pgmm check` refuses a data_dir in memory, and TMPDIR may be in memory. */
export const ON_DISK = '/var/tmp';

/** The directories of this process, for setup/server-file.ts. */
export const tempDirs: { readonly existing: Set<string>; beforeRemoval?: (dir: string) => void } = {
  existing: new Set(),
};

/** Creates a temporary directory that PostgreSQL's operating-system user can also enter. */
export function makeTempDir(prefix: string, parent = tmpdir()): string {
  const dir = mkdtempSync(join(parent, `pgmm-test-${prefix}-`));
  chmodSync(dir, 0o755);
  tempDirs.existing.add(dir);
  return dir;
}

/** PGMM_TEST_KEEP=1 keeps the data and the logs. */
export function removeTempDir(dir: string): void {
  if (tempDirs.existing.delete(dir)) tempDirs.beforeRemoval?.(dir);
  if (process.env['PGMM_TEST_KEEP'] === undefined) rmSync(dir, { recursive: true, force: true, maxRetries: 3 });
}
