import { spawnSync } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';
import { dirname } from 'node:path';
import { DevError } from './dev-error.ts';

/** The operating system's user that PostgreSQL runs as. */
export interface RunUser {
  readonly name: string;
  readonly uid: number;
  readonly gid: number;
}

/**
 * Returns the user to run PostgreSQL as, or undefined for the current user. PostgreSQL refuses to run as root, so under
 * root this returns the user `postgres`, or else `nobody`. An arbitrary UID would not do, because initdb requires an
 * entry in /etc/passwd.
 */
export function runUser(uid = process.getuid?.(), passwd = '/etc/passwd'): RunUser | undefined {
  if (uid !== 0) return undefined;
  const entries = new Map(
    readFileSync(passwd, 'utf8')
      .split('\n')
      .map((line) => line.split(':'))
      .filter((fields) => fields.length >= 4)
      .map((fields) => [fields[0], { name: fields[0], uid: Number(fields[2]), gid: Number(fields[3]) }]),
  );
  const user = [entries.get('postgres'), entries.get('nobody')].find((entry) => entry !== undefined && entry.uid > 0);
  if (user === undefined) {
    throw new DevError(
      'PostgreSQL cannot run as root, and there is no user `postgres` or `nobody`: create one, or run this ' +
        'command as another user',
    );
  }
  return user;
}

/** Returns the spawn options that run a process as `user`, or as the current user if `user` is undefined. */
export function asUser(user: RunUser | undefined): { uid?: number; gid?: number } {
  return user === undefined ? {} : { uid: user.uid, gid: user.gid };
}

/**
 * Whether `user` can enter the directory, or its nearest existing ancestor. The test runs `cd` as that user, so that
 * the kernel evaluates the permissions.
 */
export function canAccess(user: RunUser | undefined, directory: string): boolean {
  let path = directory;
  while (!existsSync(path)) path = dirname(path);
  const found = spawnSync('/bin/sh', ['-c', 'cd -- "$1"', 'sh', path], { ...asUser(user), cwd: '/', stdio: 'ignore' });
  return found.status === 0;
}
