import { open, rename, rm } from 'node:fs/promises';
import { dirname } from 'node:path';

/**
 * Gives a file new contents, all of them or none whatever happens, on disk when it resolves. Readable by its owner
 * only.
 */
export async function replaceDurably(path: string, text: string): Promise<void> {
  const file = await open(`${path}.new`, 'w', 0o600);
  try {
    await file.writeFile(text);
    await file.sync();
  } catch (error) {
    // That of a full disk names no file.
    const { message, code } = error as NodeJS.ErrnoException;
    throw Object.assign(new Error(`could not write ${path}: ${message}`, { cause: error }), { code });
  } finally {
    await file.close();
  }
  await rename(`${path}.new`, path);
  await syncDirectory(dirname(path));
}

/** Removes a file for good, if it is there. */
export async function removeDurably(path: string): Promise<void> {
  await rm(path, { force: true });
  await syncDirectory(dirname(path));
}

async function syncDirectory(path: string): Promise<void> {
  const directory = await open(path, 'r');
  try {
    await directory.sync();
  } finally {
    await directory.close();
  }
}
