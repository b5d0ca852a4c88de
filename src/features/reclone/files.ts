import { createHash } from 'node:crypto';
import { createReadStream, type Dirent } from 'node:fs';
import { opendir, stat } from 'node:fs/promises';
import { join } from 'node:path';
import type { ManifestFile } from './base-backup/manifest.ts';

export async function exists(path: string): Promise<boolean> {
  try {
    await stat(path);
    return true;
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return false;
    throw error;
  }
}

/** Lists a directory recursively, without following symbolic links. `directories` includes the directory itself. */
export async function filesBelow(directory: string): Promise<{ files: string[]; directories: string[] }> {
  // Unlike readdir(), opendir() does not descend into a linked directory.
  const entries = await Array.fromAsync(await opendir(directory, { recursive: true }));
  const path = (entry: Dirent): string => join(entry.parentPath, entry.name);
  return {
    files: entries.filter((entry) => entry.isFile()).map(path),
    directories: [...entries.filter((entry) => entry.isDirectory()).map(path), directory],
  };
}

/** SHA-256 of a file, in hexadecimal. */
async function hashOf(path: string): Promise<string> {
  const hash = createHash('sha256');
  for await (const chunk of createReadStream(path)) hash.update(chunk as Buffer);
  return hash.digest('hex');
}

/** Throws unless `file` has the size and checksum of its manifest entry. */
export async function checkFile(file: string, { path, size, sha256 }: ManifestFile): Promise<void> {
  const { size: actual } = await stat(file);
  if (actual !== size) throw new Error(`the copy of ${path} has ${actual} bytes instead of ${size}`);
  if ((await hashOf(file)) !== sha256) throw new Error(`the copy of ${path} is damaged`);
}

/** Files to process concurrently. A database has thousands of small files, and concurrent fsyncs share a disk flush. */
const CONCURRENT_FILES = 16;

/**
 * Runs `work` on the files in concurrent batches. It rejects only after the whole batch has settled, so the caller can
 * then remove the files safely.
 */
export async function forEachFile<File>(files: readonly File[], work: (file: File) => Promise<void>): Promise<void> {
  for (let at = 0; at < files.length; at += CONCURRENT_FILES)
    for (const result of await Promise.allSettled(files.slice(at, at + CONCURRENT_FILES).map(work)))
      if (result.status === 'rejected') throw result.reason;
}
