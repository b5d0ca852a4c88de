import { readFileSync } from 'node:fs';

/** ESRCH: the process exited during the read. EACCES, EPERM: hidepid or a security module hides it. */
const UNAVAILABLE = new Set<string | undefined>(['ENOENT', 'ESRCH', 'EACCES', 'EPERM']);

/** Reads a file below /proc. Returns undefined if its process has exited or is hidden, or if there is no /proc. */
export function readProc(path: string): string | undefined {
  try {
    return readFileSync(`/proc/${path}`, 'latin1').trim();
  } catch (error) {
    if (UNAVAILABLE.has((error as NodeJS.ErrnoException).code)) return undefined;
    throw error;
  }
}
