import { execFile } from 'node:child_process';
import { chown, cp, mkdir, readdir, readFile, rename, rm, stat, writeFile } from 'node:fs/promises';
import { uptime } from 'node:os';
import { dirname, join, relative } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import { readProc } from '../../runtime/proc.ts';
import { findServerWithUnit, isUnitBusy } from '../../runtime/server-unit.ts';
import type { Manifest } from './base-backup/manifest.ts';
import type { Tablespace } from './base-backup/tablespaces.ts';
import { checkFile, exists, filesBelow, forEachFile } from './files.ts';
import { sync } from '../../runtime/durable-file.ts';
import { discardStaged, removeFormer, stagedFiles, stageTablespaces, swapTablespaces } from './tablespace-files.ts';

/** Matches the top-level entries of a data directory that PostgreSQL manages. All others belong to the operator. */
const POSTGRES_FILES = new RegExp(
  String.raw`^(base|global|pg_(?!hba\.conf$|ident\.conf$).*|PG_VERSION|postmaster\..*|` +
    String.raw`backup_(label|manifest).*|tablespace_map.*|current_logfiles|(standby|recovery)\.signal|logs?)$`,
);
/** Milliseconds that PostgreSQL may take to stop, or to start including recovery. */
const COMMAND_TIMEOUT = 120_000;

export interface Commands {
  readonly stop: string;
  readonly start: string;
}

/**
 * A data directory, and the copy in `<path>.pgmm-copy` that is to replace it.
 *
 * The marker file `<path>.pgmm-copy.complete` is created when the copy is verified and flushed, and is removed as the
 * last step of the installation. After a crash, the proxy therefore resumes the installation if the marker exists, and
 * discards the copy otherwise.
 *
 * The copy of each tablespace is staged in that tablespace's location (tablespace-files.ts). The symbolic links in the
 * copy's pg_tblspc point to those locations.
 */
export class DataDirectory {
  readonly path: string;
  readonly copy: string;
  readonly #complete: string;

  constructor(path: string) {
    this.path = path;
    this.copy = `${path}.pgmm-copy`;
    this.#complete = `${this.copy}.complete`;
  }

  /** Whether there is a complete copy whose installation has not begun or not finished. */
  async isInstallPending(): Promise<boolean> {
    return exists(this.#complete);
  }

  /** Removes the remains of an earlier copy, and creates an empty directory for the new copy. */
  async beginCopy(): Promise<void> {
    await this.discardCopy();
    await mkdir(this.copy, { mode: 0o700 });
  }

  /** Creates the directories in which to unpack tablespaces, and returns them by OID. Call `beginCopy` first. */
  async beginTablespaces(places: readonly Tablespace[]): Promise<ReadonlyMap<string, string>> {
    return stageTablespaces(this, places);
  }

  async discardCopy(): Promise<void> {
    await rm(this.#complete, { force: true });
    await discardStaged(this.copy);
    await rm(this.copy, { recursive: true, force: true, maxRetries: 3 });
  }

  /**
   * Makes the received copy ready to install:
   *
   * 1. Verifies each file against the manifest, and throws if a file is missing or differs.
   * 2. Replaces the donor's configuration files and certificates with this node's.
   * 3. Calls `amend`, which may change the copy.
   * 4. Sets the files' owner, flushes them, and marks the copy as complete.
   */
  async completeCopy(manifest: Manifest, amend?: () => Promise<void>): Promise<void> {
    const expected = new Set(manifest.map(({ path }) => path));
    const staged = await stagedFiles(this.copy);
    const own = (await filesBelow(this.copy)).files.map((file) => relative(this.copy, file));
    await forEachFile(manifest, (file) => checkFile(staged.files.get(file.path) ?? join(this.copy, file.path), file));
    const unknown = [...own, ...staged.files.keys()].filter((path) => !expected.has(path));
    const unexpected = unknown.find((path) => !path.startsWith('pg_wal/'));
    if (unexpected !== undefined) throw new Error(`the copy has a file that is not in its manifest: ${unexpected}`);
    await this.#copyOperatorFiles();
    await amend?.();
    await this.#makeDurable();
    await writeFile(this.#complete, '', { flush: true });
    await sync(dirname(this.path));
  }

  async #copyOperatorFiles(): Promise<void> {
    for (const name of await readdir(this.copy))
      if (!POSTGRES_FILES.test(name)) await rm(join(this.copy, name), { recursive: true });
    for (const name of await readdir(this.path)) {
      if (POSTGRES_FILES.test(name)) continue;
      await cp(join(this.path, name), join(this.copy, name), {
        recursive: true,
        verbatimSymlinks: true,
        preserveTimestamps: true,
      });
    }
  }

  async #makeDurable(): Promise<void> {
    const { uid, gid } = await stat(this.path);
    const needsChown = process.getuid?.() === 0 && uid !== 0;
    const { files, directories } = await filesBelow(this.copy);
    const staged = await stagedFiles(this.copy);
    await forEachFile([...files, ...directories, ...staged.files.values(), ...staged.directories], async (path) => {
      if (needsChown) await chown(path, uid, gid);
      await sync(path);
    });
  }

  /**
   * Stops PostgreSQL, replaces its data with the complete copy, and starts it again. Returns the path of the old data
   * if that is kept. The old data directory is moved away before the tablespaces are swapped, and the new one is moved
   * in afterwards. PostgreSQL thus cannot be started on a mix of old and new files.
   */
  async install(commands: Commands, keepOld: boolean, now: Date): Promise<string | undefined> {
    const suffix = await this.#suffix(now);
    const old = `${this.path}.pgmm-old-${suffix}`;
    if (await exists(this.copy)) {
      await this.#stop(commands.stop);
      if (await exists(this.path)) await rename(this.path, old);
      await sync(dirname(this.path));
      await swapTablespaces(this.copy, suffix);
      await rename(this.copy, this.path);
      await sync(dirname(this.path));
    }
    if ((await this.#postmaster()) === undefined) await shell(commands.start);
    if (!(await exists(old))) return undefined;
    if (keepOld) return old;
    await removeFormer(old, this.path, suffix);
    await rm(old, { recursive: true });
    return undefined;
  }

  /**
   * Returns the timestamp that is appended to the names of the replaced directories. The first call stores it in the
   * file that marks the copy as complete, so that a resumed installation uses the same names.
   */
  async #suffix(now: Date): Promise<string> {
    const stored = await readFile(this.#complete, 'utf8');
    if (stored !== '') return stored;
    const suffix = now.toISOString().replaceAll(/[-:]|\.\d+/g, '');
    await writeFile(`${this.#complete}.new`, suffix, { flush: true });
    await rename(`${this.#complete}.new`, this.#complete);
    await sync(dirname(this.path));
    return suffix;
  }

  /** Ends the installation by removing the file that marks the copy as complete. */
  async finishInstall(): Promise<void> {
    await rm(this.#complete);
    await sync(dirname(this.path));
  }

  /** Whether a PostgreSQL server is running in the data directory. */
  async isServerRunning(): Promise<boolean> {
    return (await this.#postmaster()) !== undefined;
  }

  async restart({ stop, start }: Commands): Promise<void> {
    await this.#stop(stop);
    await shell(start);
  }

  async #stop(command: string): Promise<void> {
    if ((await this.#postmaster()) === undefined) return;
    await shell(command);
    const server = await findServerWithUnit(this.path);
    const isStopping = async (): Promise<boolean> =>
      (await this.isServerRunning()) || (server !== undefined && (await isUnitBusy(server)));
    for (let waited = 0; await isStopping(); waited += 100) {
      if (waited >= COMMAND_TIMEOUT)
        throw new Error(`PostgreSQL still runs in ${this.path} after reclone.stop: ${command}`);
      await sleep(100);
    }
  }

  /** Returns the process ID from postmaster.pid, or undefined if that server is not running. */
  async #postmaster(): Promise<number | undefined> {
    const file = join(this.path, 'postmaster.pid');
    if (!(await exists(file))) return undefined;
    const pid = Number.parseInt(await readFile(file, 'utf8'), 10);
    return isAlive(pid) && !(await isReused(pid, file)) ? pid : undefined;
  }
}

/**
 * Whether postmaster.pid was left by a power failure and another program now has its process ID. Two tests must agree,
 * because each can be wrong:
 *
 * - The process is not named like PostgreSQL. But the server may run in a container with its own process IDs.
 * - The file is older than the last boot. But the clock may have jumped.
 */
async function isReused(pid: number, file: string): Promise<boolean> {
  const program = readProc(`${pid}/comm`);
  if (program === undefined || /postgres|postmaster/.test(program)) return false;
  return (await stat(file)).mtimeMs < Date.now() - 1000 * uptime();
}

function isAlive(pid: number): boolean {
  try {
    process.kill(pid, 0);
    return true;
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === 'EPERM';
  }
}

async function shell(command: string): Promise<void> {
  try {
    await promisify(execFile)('/bin/sh', ['-c', command], { timeout: COMMAND_TIMEOUT });
  } catch (error) {
    const { stderr = '', message } = error as Error & { stderr?: string };
    throw new Error(`${command}: ${stderr.trim() === '' ? message : stderr.trim()}`, { cause: error });
  }
}
