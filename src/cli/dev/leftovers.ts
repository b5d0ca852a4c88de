import { existsSync, readFileSync, rmdirSync } from 'node:fs';
import { basename, join } from 'node:path';
import * as z from 'zod';
import { errorCode } from './dev-error.ts';
import type { PlaygroundDirectory } from './directory.ts';
import { poll } from './poll.ts';
import { commandLine, descendants, isAlive, processInfo, sendSignal } from './processes.ts';
import type { ProcessRef } from './processes.ts';

/** A process that was orphaned when its playground was killed, and still occupies ports and a data directory. */
export interface Leftover {
  readonly name: string;
  readonly kind: 'proxy' | 'postgres';
  readonly process: ProcessRef;
  /** The temporary directory that contains the server's Unix-domain socket. */
  readonly socketDir?: string | undefined;
}

const nodeSchema = z.object({ id: z.number(), pids: z.object({ proxy: z.number().nullable() }) });
const clusterSchema = z.object({
  nodes: z.array(nodeSchema),
  witnesses: z.array(nodeSchema).default([]),
  followers: z.array(nodeSchema).default([]),
  router: z.object({ uri: z.string(), pid: z.number().nullable() }).optional(),
});

/**
 * Finds the processes that a killed playground left running. A saved process ID may since have been reused by another
 * program, so the process must also have a path from `directory`, or the router's port, on its command line.
 */
export function findLeftovers(directory: PlaygroundDirectory, nodes: readonly number[]): Leftover[] {
  const { router, ...cluster } = readClusterFile(directory);
  const proxies = new Map(
    Object.values(cluster)
      .flat()
      .map(({ id, pids }) => [id, pids.proxy]),
  );
  const found: Leftover[] = [];
  const routing = router && processUsing(router.pid, 'router') && processUsing(router.pid, new URL(router.uri).port);
  if (routing !== undefined) found.push({ name: 'the router', kind: 'proxy', process: routing });
  for (const id of nodes) {
    const { config, postgresData } = directory.node(id);
    const proxy = processUsing(proxies.get(id), config);
    if (proxy !== undefined) found.push({ name: `node ${id}'s proxy`, kind: 'proxy', process: proxy });
    const lock = postmasterLock(postgresData);
    const postgres = processUsing(lock?.pid, postgresData);
    if (postgres !== undefined) {
      found.push({ name: `node ${id}'s PostgreSQL`, kind: 'postgres', process: postgres, socketDir: lock?.socketDir });
    }
  }
  return found;
}

/** Stops orphaned processes in the order of a normal shutdown: first the proxies, then the servers. */
export async function stopLeftovers(leftovers: readonly Leftover[]): Promise<void> {
  for (const kind of ['proxy', 'postgres'] as const) {
    const those = leftovers.filter((leftover) => leftover.kind === kind);
    await Promise.all(those.map(end));
  }
  for (const socketDir of new Set(leftovers.map((leftover) => leftover.socketDir))) {
    if (socketDir === undefined || !basename(socketDir).startsWith('pgmm-')) continue;
    try {
      rmdirSync(socketDir); // The directory is empty if the servers have shut down cleanly.
    } catch (error) {
      if (!['ENOENT', 'ENOTEMPTY'].includes(errorCode(error) ?? '')) throw error;
    }
  }
}

async function end({ name, process }: Leftover): Promise<void> {
  const family = descendants(process.pid);
  for (const member of [...family, process]) sendSignal(member, 'SIGCONT');
  sendSignal(process, 'SIGINT');
  const started = performance.now();
  await poll(
    `${name} ends`,
    () => {
      if (performance.now() - started > 10_000)
        for (const member of [process, ...family]) sendSignal(member, 'SIGKILL');
      return ![process, ...family].some(isAlive);
    },
    { timeoutMs: 20_000 },
  );
}

function processUsing(pid: number | null | undefined, path: string): ProcessRef | undefined {
  if (pid === undefined || pid === null || !(pid > 0) || !commandLine(pid).includes(path)) return undefined;
  const info = processInfo(pid);
  return info === undefined ? undefined : { pid, started: info.started };
}

function readClusterFile({ clusterFile }: PlaygroundDirectory): z.output<typeof clusterSchema> {
  return clusterSchema.parse(existsSync(clusterFile) ? JSON.parse(readFileSync(clusterFile, 'utf8')) : { nodes: [] });
}

/** Reads postmaster.pid, which has the process ID on line 1 and the socket directory on line 5. */
function postmasterLock(dataDir: string): { pid: number; socketDir: string } | undefined {
  const file = join(dataDir, 'postmaster.pid');
  if (!existsSync(file)) return undefined;
  const lines = readFileSync(file, 'utf8').split('\n');
  return { pid: Number.parseInt(lines[0], 10), socketDir: lines[4] ?? '' };
}
