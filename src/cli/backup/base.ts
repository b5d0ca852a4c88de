import { existsSync, readdirSync } from 'node:fs';
import { mkdir, rm, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { dataOf, fileOf, readDescription, tablespaceOf, writeDescription } from '../../features/backup/description.ts';
import type { BackupDescription } from '../../features/backup/description.ts';
import { checkFile, filesBelow, forEachFile } from '../../features/reclone/files.ts';
import { sync } from '../../runtime/durable-file.ts';
import { checkFreeSpace } from '../../features/reclone/free-space.ts';
import type { Config } from '../../config/schema.ts';
import { ownServer } from '../../proxy/reclone-parts.ts';
import { BackupReceiver } from '../../features/reclone/base-backup/backup-receiver.ts';
import { BaseBackup } from '../../features/reclone/base-backup/base-backup.ts';
import type { Tablespace } from '../../features/reclone/base-backup/tablespaces.ts';
import { lockDirectory } from '../../runtime/directory-lock.ts';
import { ByteProgress, megabytes, type Print } from '../progress.ts';
import { examineSource } from './source.ts';

/** A marker file that exists until the backup is complete. A retry may clear a directory that contains it. */
const UNFINISHED = 'backup-unfinished';
const CHUNK_BYTES = 1024 * 1024;

/** Takes a base backup of this node into `directory`, without blocking writes. Never overwrites a complete backup. */
export async function takeBackup(config: Config, directory: string, dryRun: boolean, print: Print): Promise<void> {
  const present = readDescription(directory);
  if (present !== undefined)
    throw new Error(
      `${directory} already contains the backup of ${present.takenAt}: specify a new directory with --to`,
    );
  if (existsSync(directory) && readdirSync(directory).length > 0 && !existsSync(join(directory, UNFINISHED)))
    throw new Error(`${directory} is not empty: specify a new directory with --to`);
  const { node, cluster } = config;
  const { committed: before, systemIdentifier, archives, bytes } = await examineSource(config);
  if (!archives) print(`archive_mode is off on node ${node}: the backup can be restored only to its own end`);
  if (dryRun) {
    print(`would copy about ${megabytes(bytes)} MB from node ${node} to ${directory}`);
    return;
  }
  await mkdir(directory, { recursive: true, mode: 0o700 });
  await writeFile(join(directory, UNFINISHED), '');
  const release = lockDirectory(directory);
  try {
    for (const left of [dataOf(directory), tablespaceOf(directory, '')])
      await rm(left, { recursive: true, force: true });
    await checkFreeSpace(bytes, [directory]);
    const contents = await receive(config, directory, print);
    const { committed: after } = await examineSource(config);
    const takenAt = new Date().toISOString();
    print('verifying the checksums of the files');
    await forEachFile(contents.files, (file) => checkFile(fileOf(directory, file.path), file));
    const { files, directories } = await filesBelow(directory);
    await forEachFile([...files, ...directories, dirname(directory)], sync);
    const source = { cluster: cluster.name, node, systemIdentifier };
    await writeDescription(directory, { format: 1, ...source, takenAt, entries: { before, after }, ...contents });
    await rm(join(directory, UNFINISHED));
    print(`the backup in ${directory} is complete`);
    if (archives) print(`with the WAL archive of node ${node} it restores the cluster to any entry after ${after}`);
  } finally {
    release();
  }
}

type Contents = Pick<BackupDescription, 'files' | 'tablespaces'>;

async function receive(config: Config, directory: string, print: Print): Promise<Contents> {
  let tablespaces: readonly Tablespace[] = [];
  await mkdir(dataOf(directory), { mode: 0o700 });
  const receiver = new BackupReceiver(dataOf(directory), async (found) => {
    tablespaces = found;
    const places = new Map(found.map(({ oid }) => [oid, tablespaceOf(directory, oid)]));
    for (const place of places.values()) await mkdir(place, { recursive: true, mode: 0o700 });
    return places;
  });
  const source = await BaseBackup.begin(ownServer(config), config.reclone.maxRate);
  const progress = new ByteProgress('backup', print);
  try {
    for (let done = 0; ;) {
      const { bytes, total, end } = await source.take(CHUNK_BYTES);
      await receiver.push(bytes);
      done += bytes.length;
      progress.update(done, total);
      if (end) return { files: await receiver.finish(), tablespaces };
    }
  } catch (error) {
    source.stop();
    receiver.abandon();
    throw error;
  }
}
