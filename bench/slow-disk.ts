import { execFileSync } from 'node:child_process';
import { symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { findBinaries } from '../src/cli/dev/binaries.ts';
import { runUser } from '../src/cli/dev/run-user.ts';
import { testedBin } from '../test/support/postgres.ts';
import { makeTempDir, removeTempDir } from '../test/support/temp-dir.ts';
import { BenchError } from './pgbench.ts';

export interface SlowDisk {
  /** A directory of PostgreSQL programs whose flushes are delayed. */
  readonly postgresBin: string;
  /** The environment that delays the flushes of the proxies. */
  readonly env: NodeJS.ProcessEnv;
  remove(): void;
}

const source = (milliseconds: number): string => `#include <sys/syscall.h>
#include <unistd.h>
static int flush(long call, int fd) { usleep(${milliseconds * 1000}); return syscall(call, fd); }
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
  try {
    execFileSync('cc', ['-shared', '-fPIC', '-o', library, '-xc', '-'], { input: source(milliseconds) });
  } catch (error) {
    removeTempDir(dir);
    throw new BenchError(`--slow-disk needs Linux and the C compiler cc: ${(error as Error).message}`);
  }
  // Servers do not inherit this process's environment, so a wrapper script sets LD_PRELOAD.
  const script = `#!/bin/sh\nLD_PRELOAD=${quoted(library)} exec ${quoted(postgres)} "$@"\n`;
  writeFileSync(join(dir, 'postgres'), script, { mode: 0o755 });
  symlinkSync(initdb, join(dir, 'initdb'));
  return { postgresBin: dir, env: { LD_PRELOAD: library }, remove: () => removeTempDir(dir) };
}
