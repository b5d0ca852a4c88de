import { execFile } from 'node:child_process';
import { existsSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { parseArgs, promisify } from 'node:util';
import { DEFAULTS } from '../config/defaults.ts';
import { DEFAULT_CONFIG_FILE } from '../runtime/command-text.ts';

/** The commands that leave no file which the proxy needs, and may need root for the operator's files or commands. */
const STAY_ROOT = ['dev', 'backup', 'restore', 'import', 'verify', 'check', 'status', 'token'];

/**
 * Returns the user ID for a command that root has started with the arguments `args`: the owner of the node's files in
 * `data_dir`. The proxy could not read files that root created there. Returns undefined if the command stays root.
 */
export async function ownerOfNode(args: string[]): Promise<string | undefined> {
  if (STAY_ROOT.includes(args[0])) return undefined;
  const options = { config: { type: 'string' }, 'data-dir': { type: 'string' } } as const;
  const { values } = parseArgs({ args, options, strict: false });
  const file = String(values.config ?? DEFAULT_CONFIG_FILE);
  const directory = existsSync(file) ? await dataDirIn(file) : String(values['data-dir'] ?? DEFAULTS.data_dir);
  if (directory === undefined) return undefined;
  const path = [join(directory, 'identity.json'), directory].find((one) => existsSync(one));
  const uid = path === undefined ? 0 : statSync(path).uid;
  // The owner of a container's volume may be unknown inside the container.
  return uid !== 0 && (await passwdEntry(String(uid))) !== undefined ? String(uid) : undefined;
}

/** Returns undefined if the file is invalid, which the command itself reports. */
async function dataDirIn(file: string): Promise<string | undefined> {
  const { ConfigError, loadConfig } = await import('../config/load.ts');
  try {
    return loadConfig(file).dataDir;
  } catch (error) {
    if (error instanceof ConfigError) return undefined;
    throw error;
  }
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
