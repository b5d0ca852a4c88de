import { execFile } from 'node:child_process';
import { appendFileSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { onTestFinished, vi } from 'vitest';
import { makeTempDir, removeTempDir } from './temp-dir.ts';

const LIBRARY = `
#define _GNU_SOURCE
#include <dlfcn.h>
#include <netdb.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

int getaddrinfo(const char *host, const char *port, const struct addrinfo *hints, struct addrinfo **result) {
  __typeof__(getaddrinfo) *next = dlsym(RTLD_NEXT, "getaddrinfo");
  if (host == NULL || strstr(host, ".test") == NULL) return next(host, port, hints, result);
  if (strcmp(host, "unknown.test") == 0) return EAI_NONAME;
  char stall[1024];
  snprintf(stall, sizeof stall, FOLDER "/%s", host);
  FILE *log = fopen(FOLDER "/log", "a");
  if (log == NULL) return EAI_FAIL;
  fprintf(log, "%s %d\\n", host, getpid());
  fclose(log);
  while (access(stall, F_OK) == 0) usleep(10000);
  return next("127.0.0.1", port, hints, result);
}

int getnameinfo(const struct sockaddr *address, socklen_t size, char *host, socklen_t length, char *port,
                socklen_t port_length, int flags) {
  __typeof__(getnameinfo) *next = dlsym(RTLD_NEXT, "getnameinfo");
  char number[64];
  int failure = next(address, size, number, sizeof number, port, port_length, NI_NUMERICHOST | NI_NUMERICSERV);
  if (failure == 0) snprintf(host, length, flags & NI_NUMERICHOST ? "%s" : "%s.test", number);
  return failure;
}`;

export interface SlowNames {
  /** Lookups of these names do not end until `release`. */
  stall(...names: string[]): void;
  release(name: string): void;
  /** Returns the process ID of each lookup of the name that has begun since it was last stalled. */
  lookups(name: string): number[];
}

/**
 * Replaces the resolver of the processes that the test starts from now on. Every name in the domain "test" means the
 * loopback address, except unknown.test, and the name of an address is ADDRESS.test. No name server is asked. Needs
 * gcc.
 */
export async function slowNames(): Promise<SlowNames> {
  const folder = makeTempDir('names');
  const [source, library, log] = ['names.c', 'names.so', 'log'].map((name) => join(folder, name));
  onTestFinished(() => {
    vi.unstubAllEnvs();
    removeTempDir(folder);
  });
  writeFileSync(source, LIBRARY);
  writeFileSync(log, '');
  await promisify(execFile)('gcc', ['-shared', '-fPIC', `-DFOLDER="${folder}"`, '-o', library, source, '-ldl']);
  vi.stubEnv('LD_PRELOAD', library);
  return {
    stall(...names) {
      for (const name of names) {
        writeFileSync(join(folder, name), '');
        appendFileSync(log, `${name} stalled\n`);
      }
    },
    release: (name) => rmSync(join(folder, name)),
    lookups(name) {
      const lines = readFileSync(log, 'utf8').split('\n');
      const since = lines.slice(lines.lastIndexOf(`${name} stalled`) + 1).map((line) => line.split(' '));
      return since.filter(([host]) => host === name).map(([, pid]) => Number(pid));
    },
  };
}
