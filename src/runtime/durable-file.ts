import { closeSync, fsyncSync, openSync, renameSync, writeFileSync } from 'node:fs';
import { open, rename, rm, writeFile } from 'node:fs/promises';
import { dirname } from 'node:path';

/**
 * Replaces a file's contents atomically, and resolves when they are on disk. Only the owner can read the new file. If
 * `content` is a function, it gets the temporary path of that file.
 */
export async function replaceDurably(
  path: string,
  content: string | Iterable<Buffer> | ((created: string) => string),
): Promise<void> {
  const file = await open(`${path}.new`, 'w', 0o600);
  try {
    await writeFile(file, typeof content === 'function' ? content(`${path}.new`) : content);
    await file.sync();
  } catch (error) {
    throw writeError(path, error);
  } finally {
    await file.close();
  }
  await rename(`${path}.new`, path);
  await sync(dirname(path));
}

/** Like `replaceDurably`, but blocks the process. Use it for rare changes that no other event may interleave with. */
export function replaceDurablySync(path: string, text: string): void {
  try {
    writeFileSync(`${path}.new`, text, { mode: 0o600 });
    flush(`${path}.new`);
    renameSync(`${path}.new`, path);
    flush(dirname(path));
  } catch (error) {
    throw writeError(path, error);
  }
}

function flush(path: string): void {
  const descriptor = openSync(path, 'r');
  try {
    fsyncSync(descriptor);
  } finally {
    closeSync(descriptor);
  }
}

/** Adds the path to the message, because the error for a full disk does not name the file. */
function writeError(path: string, error: unknown): Error {
  const { message, code } = error as NodeJS.ErrnoException;
  return Object.assign(new Error(`could not write ${path}: ${message}`, { cause: error }), { code });
}

/** Removes a file if it exists, and flushes the removal to disk. */
export async function removeDurably(path: string): Promise<void> {
  await rm(path, { force: true });
  await sync(dirname(path));
}

/** Flushes a file, or the entries of a directory, to disk. */
export async function sync(path: string): Promise<void> {
  await using file = await open(path, 'r');
  await file.sync();
}
