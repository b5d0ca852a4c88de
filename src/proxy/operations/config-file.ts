import { accessSync, constants, realpathSync } from 'node:fs';
import { chmod, chown, rename, stat, writeFile } from 'node:fs/promises';
import { dirname } from 'node:path';
import { isMap, parseDocument, type Document, type YAMLMap, type YAMLSeq } from 'yaml';
import { sync } from '../../runtime/durable-file.ts';
import { readText } from '../../config/file-text.ts';
import { parseConfig } from '../../config/load.ts';

/**
 * Returns the text of the configuration file with `edit` applied and comments preserved. Throws if the result is
 * invalid, or if the file is not writable.
 */
export function editedConfig(file: string, edit: (document: Document) => void): string {
  const path = realpathSync(file);
  try {
    for (const one of [path, dirname(path)]) accessSync(one, constants.W_OK);
  } catch (error) {
    throw new Error(`cannot change ${file}: run this command as a user who may write it and its directory`, {
      cause: error,
    });
  }
  const document = parseDocument(readText(path));
  edit(document);
  const text = document.toString({ lineWidth: 0 });
  parseConfig(text, file);
  return text;
}

/**
 * Returns the text of the configuration file with the entry of node `id` added or replaced. If `entry` is undefined,
 * the node is removed.
 */
export const withNode = (file: string, id: number, entry: object | undefined): string =>
  editedConfig(file, (document) => {
    const { items, at } = findEntry(document, id);
    const entries = entry === undefined ? [] : [document.createNode(entry, { flow: true })];
    items.splice(at === -1 ? items.length : at, 1, ...entries);
  });

/** Returns the text of the configuration file in which node `id` is a follower, or is none. */
export const withRole = (file: string, id: number, isFollower: boolean): string =>
  editedConfig(file, (document) => {
    const { items, at } = findEntry(document, id);
    if (at === -1) throw new Error(`node ${id} is not listed under "nodes" in ${file}`);
    const entry = items[at] as YAMLMap;
    if (isFollower) entry.set('follower', true);
    else entry.delete('follower');
  });

function findEntry(document: Document, id: number): { items: unknown[]; at: number } {
  const { items } = document.get('nodes') as YAMLSeq;
  return { items, at: items.findIndex((item) => isMap(item) && item.get('id') === id) };
}

/**
 * Replaces the configuration file atomically. The owner and mode are preserved, because root may be editing the file of
 * a proxy that runs as another user.
 */
export async function rewriteConfig(file: string, text: string): Promise<void> {
  const path = realpathSync(file);
  const next = `${path}.new`;
  const { uid, gid, mode } = await stat(path);
  await writeFile(next, text, { mode: 0o600 });
  await chown(next, uid, gid);
  await chmod(next, mode);
  await sync(next);
  await rename(next, path);
  await sync(dirname(path));
}
