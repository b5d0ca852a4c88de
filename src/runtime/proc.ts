import { readFileSync } from 'node:fs';

/** Reads a file below /proc. Returns undefined if its process is gone or hidden, or if the system has no /proc. */
export function readProc(path: string): string | undefined {
  try {
    return readFileSync(`/proc/${path}`, 'latin1').trim();
  } catch {
    return undefined;
  }
}
