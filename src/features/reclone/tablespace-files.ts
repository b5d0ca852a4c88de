import { chown, mkdir, readdir, readFile, readlink, realpath, rename, rm, stat, symlink } from 'node:fs/promises';
import { dirname, join, relative, sep } from 'node:path';
import type { Tablespace } from './base-backup/tablespaces.ts';
import { exists, filesBelow } from './files.ts';
import { sync } from '../../runtime/durable-file.ts';

/**
 * The names of two directories in a tablespace's location, beside PostgreSQL's own PG_<version> directory: one for the
 * staged copy, and one for the replaced files.
 */
const COPY = 'pgmm-copy';
const oldName = (suffix: string): string => `pgmm-old-${suffix}`;

/** Returns the locations of a data directory's tablespaces by OID, from the symbolic links in pg_tblspc. */
async function linksOf(directory: string): Promise<ReadonlyMap<string, string>> {
  const links = join(directory, 'pg_tblspc');
  const found = new Map<string, string>();
  if (!(await exists(links))) return found;
  for (const entry of await readdir(links, { withFileTypes: true }))
    if (entry.isSymbolicLink()) found.set(entry.name, await readlink(join(links, entry.name)));
  return found;
}

/**
 * Creates a staging directory in each tablespace's location, and links the location from the copy's pg_tblspc. Returns
 * the staging directories by OID. Throws if a location cannot be used.
 */
export async function stageTablespaces(
  data: { readonly path: string; readonly copy: string },
  places: readonly Tablespace[],
): Promise<ReadonlyMap<string, string>> {
  const present = new Set<string>();
  for (const location of (await linksOf(data.path)).values()) present.add(await realPath(location));
  const prefix = await versionPrefix(data.path);
  await mkdir(join(data.copy, 'pg_tblspc'), { mode: 0o700 });
  const staged = new Map<string, string>();
  for (const { oid, name, location } of places) {
    const real = await ensureLocation(location, name, data.path);
    if (isWithin(real, await realPath(data.path)))
      throw new Error(`tablespace "${name}" would go to ${location}, in the data directory: set reclone.tablespaces`);
    const isTaken = !present.has(real) && (await readdir(real)).some((entry) => entry.startsWith(prefix));
    if (isTaken)
      throw new Error(
        `tablespace "${name}" would go to ${location}, which another PostgreSQL uses: set reclone.tablespaces`,
      );
    await symlink(location, join(data.copy, 'pg_tblspc', oid));
    const to = join(location, COPY);
    await rm(to, { recursive: true, force: true });
    await mkdir(to, { mode: 0o700 });
    staged.set(oid, to);
  }
  return staged;
}

/** Creates a tablespace's location if it is missing, and returns its real path. The parent directory must exist. */
async function ensureLocation(location: string, name: string, data: string): Promise<string> {
  if (!(await exists(location))) {
    if (!(await exists(dirname(location))))
      throw new Error(
        `tablespace "${name}" would go to ${location}, but ${dirname(location)} does not exist: set ` +
          'reclone.tablespaces',
      );
    await mkdir(location, { mode: 0o700 });
    const { uid, gid } = await stat(data);
    if (process.getuid?.() === 0) await chown(location, uid, gid);
  }
  return realpath(location);
}

const realPath = async (path: string): Promise<string> => ((await exists(path)) ? realpath(path) : path);
const isWithin = (path: string, directory: string): boolean => path === directory || path.startsWith(directory + sep);

/**
 * Returns the name prefix of the directories that this major version creates in tablespaces. Without a PG_VERSION file,
 * the prefix matches every version.
 */
async function versionPrefix(directory: string): Promise<string> {
  if (!(await exists(join(directory, 'PG_VERSION')))) return 'PG_';
  return `PG_${(await readFile(join(directory, 'PG_VERSION'), 'utf8')).trim()}_`;
}

/** Removes the staged copies of tablespaces. */
export async function discardStaged(copy: string): Promise<void> {
  for (const location of (await linksOf(copy)).values())
    await rm(join(location, COPY), { recursive: true, force: true, maxRetries: 3 });
}

/** Lists the staged copies of tablespaces. `files` maps each path in the manifest to the path on disk. */
export async function stagedFiles(
  copy: string,
): Promise<{ files: ReadonlyMap<string, string>; directories: readonly string[] }> {
  const files = new Map<string, string>();
  const directories: string[] = [];
  for (const [oid, location] of await linksOf(copy)) {
    const found = await filesBelow(join(location, COPY));
    for (const file of found.files) files.set(join('pg_tblspc', oid, relative(join(location, COPY), file)), file);
    directories.push(...found.directories);
  }
  return { files, directories };
}

/**
 * Replaces the files of each tablespace with its staged copy, and moves the old files to `pgmm-old-<suffix>`. It can be
 * called again after an interruption at any point. No server that uses these locations may run or start meanwhile.
 */
export async function swapTablespaces(copy: string, suffix: string): Promise<void> {
  for (const location of (await linksOf(copy)).values()) {
    const staged = join(location, COPY);
    if (!(await exists(staged))) continue;
    for (const version of await readdir(staged)) {
      const place = join(location, version);
      if (await exists(place)) {
        await mkdir(join(location, oldName(suffix)), { recursive: true, mode: 0o700 });
        await rename(place, join(location, oldName(suffix), version));
        await sync(join(location, oldName(suffix)));
      }
      await rename(join(staged, version), place);
    }
    await sync(location);
    await rm(staged, { recursive: true });
  }
}

/** Removes `pgmm-old-<suffix>` from the tablespace locations of the given data directories. */
export async function removeRetired(directories: readonly string[], suffix: string): Promise<void> {
  for (const directory of directories)
    for (const location of (await linksOf(directory)).values())
      await rm(join(location, oldName(suffix)), { recursive: true, force: true });
}

/**
 * Removes the old tablespace files after the data directory `former` has been replaced by `present`:
 *
 * - the `pgmm-old-<suffix>` directories;
 * - this major version's files in the locations that only `former` used.
 *
 * `former` may already be partly deleted.
 */
export async function removeFormer(former: string, present: string, suffix: string): Promise<void> {
  const inUse = new Set((await linksOf(present)).values());
  const left = new Set((await linksOf(former)).values());
  await removeRetired([present, former], suffix);
  const prefix = await versionPrefix(present);
  for (const location of left) {
    if (inUse.has(location) || !(await exists(location))) continue;
    for (const version of await readdir(location))
      if (version.startsWith(prefix)) await rm(join(location, version), { recursive: true });
  }
}
