import { execFileSync } from 'node:child_process';
import { symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { findBinaries } from '../../src/cli/dev/binaries.ts';
import { runUser } from '../../src/cli/dev/run-user.ts';
import { testedBin } from './postgres.ts';
import { makeTempDir, removeTempDir } from './temp-dir.ts';

export interface SlowDisk {
  /** A directory of PostgreSQL programs whose flushes are delayed. */
  readonly postgresBin: string;
  /** The environment that delays the flushes of the proxies. */
  readonly env: NodeJS.ProcessEnv;
  /** Replaces the delay, and limits it to the files below `directory`. */
  set(milliseconds: number, directory?: string): void;
  remove(): void;
}

/** The library reads the delay and the path prefix from the file `control` at each flush. */
const source = (control: string): string => String.raw`#include <stdio.h>
#include <string.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>
static int flush(long call, int fd) {
  char link[64], prefix[4096] = "", path[4096] = "";
  double milliseconds = 0;
  FILE *control = fopen(${JSON.stringify(control)}, "re");
  if (control) { fscanf(control, "%lf %4095[^\n]", &milliseconds, prefix); fclose(control); }
  sprintf(link, "/proc/self/fd/%d", fd);
  if (milliseconds > 0 && readlink(link, path, 4095) > 0 && !strncmp(path, prefix, strlen(prefix))) {
    struct timespec left = { milliseconds / 1000, (long) (milliseconds * 1e6) % 1000000000 };
    while (nanosleep(&left, &left) != 0);
  }
  return syscall(call, fd);
}
int fsync(int fd) { return flush(SYS_fsync, fd); }
int fdatasync(int fd) { return flush(SYS_fdatasync, fd); }
`;

const quoted = (word: string): string => `'${word.replaceAll("'", String.raw`'\''`)}'`;

/** Delays every flush by `milliseconds`, using an LD_PRELOAD library. Needs Linux and a C compiler. */
export async function slowDisk(milliseconds: number, postgresBin: string | undefined): Promise<SlowDisk> {
  const { postgres, initdb } = await findBinaries({
    bin: postgresBin ?? testedBin,
    user: runUser(),
    print: console.log,
  });
  const dir = makeTempDir('slow-disk');
  const library = join(dir, 'slow-disk.so');
  const control = join(dir, 'delay');
  const set: SlowDisk['set'] = (delay, directory = '/') => writeFileSync(control, `${delay} ${join(directory, '/')}`);
  set(milliseconds);
  try {
    execFileSync('cc', ['-shared', '-fPIC', '-o', library, '-xc', '-'], { input: source(control) });
  } catch (error) {
    removeTempDir(dir);
    throw new Error('a slow disk needs Linux and the C compiler cc', { cause: error });
  }
  // Servers do not inherit this process's environment, so a wrapper script sets LD_PRELOAD.
  const script = `#!/bin/sh\nLD_PRELOAD=${quoted(library)} exec ${quoted(postgres)} "$@"\n`;
  writeFileSync(join(dir, 'postgres'), script, { mode: 0o755 });
  symlinkSync(initdb, join(dir, 'initdb'));
  return { postgresBin: dir, env: { LD_PRELOAD: library }, set, remove: () => removeTempDir(dir) };
}
