import { existsSync } from 'node:fs';
import { link, mkdtemp, rename } from 'node:fs/promises';
import { join } from 'node:path';
import { assumeBypasses, BypassRecord, readBypasses } from '../../cluster/bypass-record.ts';
import { readEarlyWrites } from '../../cluster/early-writes.ts';
import { IdentityFile } from '../../cluster/identity/identity.ts';
import { firstDatabase } from '../../config/databases.ts';
import type { Config } from '../../config/schema.ts';
import { nodeDisk } from '../../consensus/disk.ts';
import { LogCorruption, recover } from '../../consensus/log-recovery.ts';
import { RefereeRecordFile } from '../../consensus/referee/record-file.ts';
import { readSnapshot } from '../../consensus/snapshot-file.ts';
import { sync } from '../../runtime/durable-file.ts';
import { createLogger } from '../../runtime/log.ts';
import { StateFileDamaged } from '../../runtime/state-file.ts';
import { readSavedPositions } from '../../features/sequences/blocks/saved-positions.ts';
import { createLogicalTarget } from '../reclone-parts.ts';

/** The readers of those entries of `data_dir` that a proxy does not re-create by itself when they are damaged. */
const READERS = {
  'identity.json': ({ dataDir }) => new IdentityFile(dataDir),
  raft: async ({ dataDir }) => {
    const directory = join(dataDir, 'raft');
    await recover(nodeDisk, directory, await readSnapshot(nodeDisk, directory));
  },
  'referee.json': ({ dataDir }) => new RefereeRecordFile(dataDir),
  'bypasses.json': ({ dataDir }) => readBypasses(dataDir),
  'early-writes.json': ({ dataDir }) => readEarlyWrites(dataDir),
  'sequences.json': ({ dataDir }) => readSavedPositions(dataDir),
  'logical-copy.json': (config) => createLogicalTarget(config).note(),
} satisfies Record<string, (config: Config) => unknown>;

export type StateName = keyof typeof READERS;

export const recordsBypasses = (name: StateName): boolean => name === 'bypasses.json' || name === 'early-writes.json';

/** Records that unknown writes to `databases` may have bypassed the proxy. Recorded bypasses are kept. */
export function doubtBypasses(dataDir: string, databases: readonly string[]): void {
  const record = new BypassRecord(dataDir, createLogger('silent'));
  for (const database of databases) record.addUnseen({ database, from: null, at: new Date().toISOString() });
}

/** Lists the damaged entries of `data_dir`. Throws any other error, such as a missing permission. */
export async function findDamaged(config: Config): Promise<StateName[]> {
  const damaged: StateName[] = [];
  for (const name of Object.keys(READERS) as StateName[]) {
    const read: (config: Config) => unknown = READERS[name];
    try {
      if (existsSync(join(config.dataDir, name))) await read(config);
    } catch (error) {
      const isUnreadable = (error as NodeJS.ErrnoException).code === 'EIO';
      if (!(error instanceof LogCorruption || error instanceof StateFileDamaged || isUnreadable)) throw error;
      damaged.push(name);
    }
  }
  return damaged;
}

/** Moves damaged entries into a new subdirectory of `data_dir`. Returns a line for the operator about each. */
export async function moveAside(
  config: Config,
  names: readonly StateName[],
  databases: readonly string[],
): Promise<string[]> {
  if (names.length === 0) return [];
  const { dataDir } = config;
  const aside = await mkdtemp(join(dataDir, 'damaged-'));
  for (const name of names) {
    const [from, to] = [join(dataDir, name), join(aside, name)];
    if (name === 'bypasses.json') {
      // Replace this file atomically, because its absence would mean that no write has bypassed the proxy.
      await link(from, to);
      assumeBypasses(dataDir, firstDatabase(config));
    }
    if (recordsBypasses(name)) doubtBypasses(dataDir, databases);
    if (name !== 'bypasses.json') await rename(from, to);
  }
  for (const directory of [aside, dataDir]) await sync(directory);
  return names.map((name) => `${join(dataDir, name)} is damaged, and was moved to ${aside}`);
}
