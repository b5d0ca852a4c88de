import { join } from 'node:path';
import * as z from 'zod';
import { replaceDurably } from '../../runtime/durable-file.ts';
import { count, readStateFile } from '../../runtime/state-file.ts';

/** The file that describes a backup. It is written last, so its presence proves that the backup is complete. */
const FILE = 'backup.json';

const DESCRIPTION = z.object({
  format: z.literal(1),
  cluster: z.string(),
  node: count,
  systemIdentifier: z.string(),
  takenAt: z.string(),
  /** The node's highest committed log index, read twice: before the backup began, and after it ended. */
  entries: z.object({ before: count, after: count }),
  tablespaces: z.array(z.object({ oid: z.string().regex(/^\d+$/), name: z.string(), location: z.string() })).readonly(),
  files: z.array(z.object({ path: z.string(), size: count, sha256: z.string() })).readonly(),
});

export type BackupDescription = z.infer<typeof DESCRIPTION>;

/** Returns the path of PostgreSQL's data directory inside a backup. */
export const dataOf = (backup: string): string => join(backup, 'data');
export const tablespaceOf = (backup: string, oid: string): string => join(backup, 'tablespaces', oid);

/** Maps a path from the backup manifest to the file's location inside the backup. */
export function fileOf(backup: string, path: string): string {
  const inTablespace = /^pg_tblspc\/(\d+)\/(.+)$/.exec(path);
  if (inTablespace === null) return join(dataOf(backup), path);
  return join(tablespaceOf(backup, inTablespace[1]), inTablespace[2]);
}

/** Reads the description of a backup. Returns undefined if the directory contains no complete backup. */
export const readDescription = (backup: string): BackupDescription | undefined =>
  readStateFile(join(backup, FILE), DESCRIPTION);

export const writeDescription = (backup: string, description: BackupDescription): Promise<void> =>
  replaceDurably(join(backup, FILE), `${JSON.stringify(description)}\n`);
