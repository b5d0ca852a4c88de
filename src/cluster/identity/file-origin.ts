/** Tells a file from a copy of it. Unlike ctime and the device, these values survive chown, a rename and a remount. */
import { statSync } from 'node:fs';
import { dirname } from 'node:path';

/**
 * Returns the file's time of creation, or its inode number if the file system has no such time. An inode number is the
 * second choice, because a copy can reuse it, and some network file systems change it at each mount.
 */
export function originOf(path: string): string {
  const { birthtimeNs, ino } = statSync(path, { bigint: true });
  // Where statx() is unavailable, Node.js reports ctime instead. A directory in use has changed since its creation.
  const directory = statSync(dirname(path), { bigint: true });
  return birthtimeNs === 0n || directory.birthtimeNs === directory.ctimeNs ? `inode ${ino}` : `born ${birthtimeNs}`;
}

/** Whether this is the file for which `originOf` has returned `origin`. */
export function hasOrigin(path: string, origin: string): boolean {
  const { birthtimeNs, ino } = statSync(path, { bigint: true });
  return origin === `born ${birthtimeNs}` || origin === `inode ${ino}`;
}
