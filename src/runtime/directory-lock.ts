import { mkdirSync, readdirSync, readFileSync, renameSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { readProc } from './proc.ts';

/** Another process uses the directory. */
export class DirectoryInUse extends Error {
  override readonly name = 'DirectoryInUse';
}

export interface Holder {
  readonly pid: number;
  /**
   * The start time of the process, in clock ticks since boot. It distinguishes the process from a later one with the
   * same process ID. Null if the system does not provide it.
   */
  readonly began: string | null;
  /** The kernel's boot ID. After a reboot, another process may have the same process ID and the same start time. */
  readonly boot?: string | undefined;
  /** Whether the process reloads its configuration on SIGHUP. SIGHUP would kill any other process. */
  readonly reloads?: boolean;
}

const FILE = 'pgmm.lock';

/**
 * Locks a directory for this process, and returns a function that releases the lock. A stale lock file of a dead
 * process is replaced. Throws DirectoryInUse if a live process holds the lock, or is acquiring it.
 *
 * Checking and replacing the lock file is not atomic. Each process therefore first writes a file `pgmm.lock.<PID>`, and
 * then scans for such files of other processes. Of two concurrent processes, at least one finds the other; both may be
 * refused.
 */
export function lockDirectory(directory: string, { reloads = false } = {}): () => void {
  mkdirSync(directory, { recursive: true });
  const path = join(directory, FILE);
  const own = JSON.stringify({
    pid: process.pid,
    began: processStartTime(process.pid),
    boot: bootId(),
    reloads,
  } satisfies Holder);
  const candidate = `${path}.${process.pid}`;
  rmSync(candidate, { force: true });
  try {
    // The proxy must be able to read a lock file that an interrupted command of root has left.
    writeFileSync(candidate, own, { flag: 'wx', mode: 0o644 });
    const candidates = readdirSync(directory).filter((name) => name.startsWith(`${FILE}.`));
    // Check the lock file last, because another process may meanwhile rename its candidate file to the lock file.
    for (const name of [...candidates, FILE]) refuseOtherHolder(directory, name);
    renameSync(candidate, path);
  } finally {
    rmSync(candidate, { force: true });
  }
  return () => {
    if (JSON.stringify(readHolder(path)) === own) rmSync(path, { force: true });
  };
}

/** Returns the live process that has locked the directory, if any. */
export function lockHolder(directory: string): Holder | undefined {
  const path = join(directory, FILE);
  const holder = readHolder(path);
  return holder !== undefined && isAlive(holder, path) ? holder : undefined;
}

function refuseOtherHolder(directory: string, name: string): void {
  const path = join(directory, name);
  const holder = readHolder(path);
  if (holder !== undefined && holder.pid !== process.pid && isAlive(holder, path))
    throw new DirectoryInUse(`${directory} is in use by process ${holder.pid} (${path})`);
}

function readHolder(path: string): Holder | undefined {
  try {
    const holder = JSON.parse(readFileSync(path, 'utf8')) as Holder | null;
    return Number.isSafeInteger(holder?.pid) ? (holder as Holder) : undefined;
  } catch (error) {
    // A lock file that is missing, or was truncated by a crash, has no holder.
    if ((error as NodeJS.ErrnoException).code === 'ENOENT' || error instanceof SyntaxError) return undefined;
    throw error;
  }
}

function isAlive({ pid, began, boot }: Holder, path: string): boolean {
  if (boot !== undefined && boot !== (bootId() ?? boot)) return false;
  const now = processStartTime(pid);
  if (began !== null && now !== null) return now === began;
  try {
    process.kill(pid, 0);
    return true;
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'EPERM') return false;
    // EPERM means that the process belongs to another user. If the current user owns the lock file, that process cannot
    // have written it, and merely has the same process ID.
    const owner = statSync(path, { throwIfNoEntry: false })?.uid;
    return owner !== undefined && owner !== process.geteuid?.();
  }
}

const bootId = (): string | undefined => readProc('sys/kernel/random/boot_id');

/**
 * Returns a process's `starttime`, field 22 of /proc/PID/stat. Fields are counted from the end of the command name
 * (field 2), because that name can contain spaces.
 */
function processStartTime(pid: number): string | null {
  const stat = readProc(`${pid}/stat`);
  return stat?.slice(stat.lastIndexOf(')') + 2).split(' ')[19] ?? null;
}
