import { mkdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { readProc } from './proc.ts';

/** Another process uses the directory. */
export class DirectoryInUse extends Error {
  override readonly name = 'DirectoryInUse';
}

export interface Holder {
  readonly pid: number;
  /**
   * When that process began, in the kernel's ticks since boot: a number that is used again is told apart. Null where
   * that can't be had.
   */
  readonly began: string | null;
  /** The kernel's boot ID. A service may get the same process ID at the same tick after each boot. */
  readonly boot?: string | undefined;
  /** It reads its configuration anew on SIGHUP, which ends others, proxies of earlier versions among them. */
  readonly reloads?: boolean;
}

const FILE = 'pgmm.lock';

/**
 * Takes a directory for this process. A file that a killed process has left is taken over. Throws DirectoryInUse.
 * Gives what releases it.
 */
export function lockDirectory(directory: string, { reloads = false } = {}): () => void {
  mkdirSync(directory, { recursive: true });
  const path = join(directory, FILE);
  const own = JSON.stringify({
    pid: process.pid,
    began: beganAt(process.pid),
    boot: bootId(),
    reloads,
  } satisfies Holder);
  const holder = readHolder(path);
  if (holder !== undefined && holder.pid !== process.pid && isAlive(holder, path)) {
    throw new DirectoryInUse(`${directory} is in use by process ${holder.pid} (${path})`);
  }
  rmSync(path, { force: true });
  // Of two that came at the same moment one finds the other's file here.
  writeFileSync(path, own, { flag: 'wx', mode: 0o600 });
  return () => {
    if (readFileSync(path, 'utf8') === own) rmSync(path);
  };
}

/** The process that uses the directory; undefined while there is none. */
export function lockHolder(directory: string): Holder | undefined {
  const path = join(directory, FILE);
  const holder = readHolder(path);
  return holder !== undefined && isAlive(holder, path) ? holder : undefined;
}

function readHolder(path: string): Holder | undefined {
  try {
    const holder = JSON.parse(readFileSync(path, 'utf8')) as Holder | null;
    return Number.isSafeInteger(holder?.pid) ? (holder as Holder) : undefined;
  } catch (error) {
    // Missing, or cut short by a crash: nobody's.
    if ((error as NodeJS.ErrnoException).code === 'ENOENT' || error instanceof SyntaxError) return undefined;
    throw error;
  }
}

function isAlive({ pid, began, boot }: Holder, path: string): boolean {
  if (boot !== undefined && boot !== (bootId() ?? boot)) return false;
  const now = beganAt(pid);
  if (began !== null && now !== null) return now === began;
  try {
    process.kill(pid, 0);
    return true;
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'EPERM') return false;
    // The process is another user's, so it has not written a file that this user owns.
    const owner = statSync(path, { throwIfNoEntry: false })?.uid;
    return owner !== undefined && owner !== process.geteuid?.();
  }
}

const bootId = (): string | undefined => readProc('sys/kernel/random/boot_id');

/** "starttime" of proc(5), the 22nd field; the second one may hold spaces. */
function beganAt(pid: number): string | null {
  const stat = readProc(`${pid}/stat`);
  return stat?.slice(stat.lastIndexOf(')') + 2).split(' ')[19] ?? null;
}
