import { execFile } from 'node:child_process';
import { closeSync, existsSync, fstatSync, lstatSync, openSync, readFileSync, statSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import { parseArgs, promisify } from 'node:util';
import { DEFAULTS } from '../config/defaults.ts';
import { DEFAULT_CONFIG_FILE } from '../runtime/command-text.ts';

/** The commands that leave no file in `data_dir`, and may need root for the operator's files. */
const LEAVE_NO_FILE = ['backup', 'import', 'verify', 'check', 'status', 'token'];

/**
 * Returns the user ID for a command that root has started with the arguments `args`, or undefined if it stays root.
 *
 * The owner of the configuration file comes first. That file names commands to run and files to read, so its owner
 * would gain the privileges of any other user. If the file is root's, the owner of `data_dir` is chosen, because the
 * proxy could not read files that root created there.
 */
export async function ownerOfNode(args: string[]): Promise<string | undefined> {
  if (args[0] === 'dev' || args[0] === 'completion') return undefined;
  const options = { config: { type: 'string' }, 'data-dir': { type: 'string' } } as const;
  const { values } = parseArgs({ args, options, strict: false });
  const file = String(values.config ?? DEFAULT_CONFIG_FILE);
  const { owner, text } = readWithOwner(file);
  let uid = owner;
  if (uid === 0 && !LEAVE_NO_FILE.includes(args[0])) {
    const directory =
      text === undefined ? String(values['data-dir'] ?? DEFAULTS.data_dir) : await dataDirIn(text, file);
    const found = lstatSync(join(directory, 'identity.json'), OPTIONAL) ?? statSync(directory, OPTIONAL);
    uid = found?.uid ?? 0;
  }
  // The owner of a container's volume may be unknown inside the container.
  return uid !== 0 && (await passwdEntry(String(uid))) !== undefined ? String(uid) : undefined;
}

const OPTIONAL = { throwIfNoEntry: false } as const;

/** Returns the owner of a file or of the symbolic link to it, and the text if it is a regular file of root's. */
function readWithOwner(file: string): { readonly owner: number; readonly text?: string } {
  const owner = lstatSync(file, OPTIONAL)?.uid ?? 0;
  if (owner !== 0 || !existsSync(file)) return { owner };
  const descriptor = openSync(file, 'r');
  try {
    const found = fstatSync(descriptor);
    return found.uid === 0 && found.isFile() ? { owner, text: readFileSync(descriptor, 'utf8') } : { owner: found.uid };
  } finally {
    closeSync(descriptor);
  }
}

/** Reads only `data_dir`, so that a fault in another setting cannot make the command stay root. */
async function dataDirIn(text: string, file: string): Promise<string> {
  const value = (await import('yaml')).parseDocument(text).get('data_dir');
  return resolve(dirname(file), typeof value === 'string' ? value : DEFAULTS.data_dir);
}

/** Returns the fields of a user's entry in the user database, or undefined if the user or getent does not exist. */
async function passwdEntry(user: string): Promise<string[] | undefined> {
  try {
    return (await promisify(execFile)('getent', ['passwd', user])).stdout.split(':');
  } catch (error) {
    const { code } = error as { code?: unknown };
    if (code === 2 || code === 'ENOENT') return undefined;
    throw error;
  }
}

/** Drops root's privileges. `user` is a name or a user ID. */
export async function switchUser(user: string): Promise<void> {
  const entry = await passwdEntry(user);
  if (entry === undefined)
    throw new Error(`system user "${user}" does not exist: set PGMM_USER to the user of the proxy`);
  const [name, , uid, gid, , home] = entry;
  (process as unknown as { initgroups(user: string, group: number): void }).initgroups(name, Number(gid));
  process.setgid?.(Number(gid));
  process.setuid?.(Number(uid));
  Object.assign(process.env, { HOME: home, USER: name });
}
