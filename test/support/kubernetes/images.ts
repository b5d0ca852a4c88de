import { execFileSync } from 'node:child_process';
import { copyFileSync, mkdirSync, symlinkSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';

/** The files that an image adds to this machine's /usr, its /etc, and its environment. */
export interface Image {
  readonly directory: string;
  readonly env: Readonly<Record<string, string>>;
}

const PATH = '/usr/local/bin:/usr/sbin:/usr/bin';

function layer(directory: string, user: string): string {
  for (const path of ['usr/local/bin', 'etc']) mkdirSync(join(directory, path), { recursive: true });
  writeFileSync(join(directory, 'etc/passwd'), `root:x:0:0::/root:/bin/sh\n${user}\n`);
  writeFileSync(join(directory, 'etc/nsswitch.conf'), 'passwd: files\nhosts: files\n');
  return directory;
}

/** Imitates the image `postgres:18` with the programs in `bin`. */
export const postgresImage = (directory: string, bin: string): Image => ({
  directory: layer(directory, 'postgres:x:999:999::/var/lib/postgresql:/bin/bash'),
  env: { PATH: `${bin}:${PATH}`, PGDATA: '/var/lib/postgresql/18/docker', LANG: 'C.UTF-8' },
});

/** Imitates docker/Dockerfile, with the client programs in `bin`. As there, user 999 has no name. */
export function proxyImage(directory: string, bin: string): Image {
  layer(directory, 'node:x:1000:1000::/home/node:/bin/bash');
  const programs = join(directory, 'usr/local/bin');
  execFileSync(resolve('packaging/install-program'), [join(directory, 'usr/lib/pgmm')], { stdio: 'pipe' });
  copyFileSync(process.execPath, join(programs, 'node'));
  symlinkSync('/usr/lib/pgmm/bin/pgmm.js', join(programs, 'pgmm'));
  for (const name of ['psql', 'pg_dump', 'pg_restore', 'pg_isready'])
    symlinkSync(join(bin, name), join(programs, name));
  return { directory, env: { PATH } };
}
