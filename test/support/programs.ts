import { spawnSync } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';
import { delimiter, join } from 'node:path';
import { RELEASES, type Release } from './releases.ts';

/** The programs of the PostgreSQL 15 that Debian installs, the oldest supported version. */
export const DEBIAN_BIN = '/usr/lib/postgresql/15/bin';

const onPath = (program: string) => (): boolean =>
  (process.env['PATH'] ?? '').split(delimiter).some((directory) => existsSync(join(directory, program)));
const inDebian = (library: string) => (): boolean => existsSync(join(DEBIAN_BIN, '..', 'lib', `${library}.so`));
const succeeds = (program: string, words: string) => (): boolean => spawnSync(program, words.split(' ')).status === 0;
const isInGit = ({ commit }: Release): boolean => succeeds('git', `cat-file -e ${commit}:package.json`)();

/** Returns the directory of this process's control group of version 2. */
export function ownCgroup(): string | undefined {
  if (process.platform !== 'linux') return undefined;
  const root = /^\S+ (\S+) cgroup2 rw/m.exec(readFileSync('/proc/mounts', 'utf8'))?.[1];
  return root && join(root, /^0::(.*)/m.exec(readFileSync('/proc/self/cgroup', 'utf8'))?.[1] ?? '');
}

/** The test requirements that npm does not install, each with a check for its presence. */
const NEEDS = {
  'postgresql-15': () => existsSync(join(DEBIAN_BIN, 'postgres')),
  'postgresql-15-cron': inDebian('pg_cron'),
  'postgresql-15-partman': inDebian('pg_partman_bgw'),
  'postgresql-15-postgis-3': inDebian('postgis_topology-3'),
  'postgresql-15-repack': inDebian('pg_repack'),
  'postgresql-15-wal2json': inDebian('wal2json'),
  psql: onPath('psql'),
  pgbench: onPath('pgbench'),
  pg_dump: onPath('pg_dump'),
  'redis-server': onPath('redis-server'),
  chromium: onPath('chromium'),
  git: onPath('git'),
  gcc: onPath('gcc'),
  curl: onPath('curl'),
  haproxy: () => existsSync('/usr/sbin/haproxy'),
  pgbouncer: () => existsSync('/usr/sbin/pgbouncer'),
  pgbackrest: onPath('pgbackrest'),
  kubectl: onPath('kubectl'),
  openssl: () => /^OpenSSL [3-9]/.test(String(spawnSync('openssl', ['version']).stdout)),
  micromamba: onPath('micromamba'),
  systemd: () => existsSync('/lib/systemd/systemd') && onPath('dbus-daemon')() && ownCgroup() !== undefined,
  'loop devices (root)': () => process.getuid?.() === 0 && succeeds('losetup', '--find')() && onPath('mkfs.ext4')(),
  'the last release in git': () => RELEASES.slice(-1).every(isInGit),
  'all releases in git': () => RELEASES.every(isInGit),
  'network namespaces (root and ip)': succeeds('unshare', '--net --pid --fork ip link add type veth'),
  'mount namespaces (root)': succeeds('unshare', '--mount mount -t tmpfs tmpfs /tmp'),
};
export type Need = keyof typeof NEEDS;

/** Returns the requirements in `needs` that this machine lacks. The default is all requirements. */
export const missing = (needs = Object.keys(NEEDS) as Need[]): Need[] => needs.filter((need) => !NEEDS[need]());

/**
 * A condition for `describe.runIf` and `it.runIf`. The run lists each skipped test, and .ci/full fails if a requirement
 * is missing.
 */
export const has = (...needs: Need[]): boolean => missing(needs).length === 0;

/** Throws if a test would be skipped because this machine lacks a program. */
export function requirePrograms(needs?: Need[]): void {
  const lacking = missing(needs);
  if (lacking.length > 0) throw new Error(`the tests need ${lacking.join(', ')}, which this machine lacks`);
}
