import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { replaceDurablySync } from '../../runtime/durable-file.ts';
import { readStateFile, StateFileDamaged } from '../../runtime/state-file.ts';
import { BYPASSED_TABLES } from './001-bypassed-tables.ts';
import { WAL_SAMPLES } from './002-wal-samples.ts';
import type { Migration } from './migration.ts';

const MIGRATIONS: readonly Migration[] = [BYPASSED_TABLES, WAL_SAMPLES];

/**
 * Brings the files of `data_dir`, which the caller must have locked, into the present form. Each file is replaced
 * atomically, so another call finishes the work after a crash.
 */
export function migrateDataDir(directory: string): void {
  const names = readdirSync(directory);
  for (const { files, upgrade } of MIGRATIONS) {
    for (const path of names.filter((name) => files.test(name)).map((name) => join(directory, name))) {
      const upgraded = readOldForm(path, upgrade);
      if (upgraded !== undefined) replaceDurablySync(path, `${JSON.stringify(upgraded)}\n`);
    }
  }
}

/** Returns undefined if the file has the present form, or is damaged. The part that uses the file reports damage. */
function readOldForm(path: string, upgrade: Migration['upgrade']): object | undefined {
  try {
    return readStateFile(path, upgrade);
  } catch (error) {
    if (error instanceof StateFileDamaged || (error as NodeJS.ErrnoException).code === 'EIO') return undefined;
    throw error;
  }
}
