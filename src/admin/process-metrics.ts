import { readdir, readFile } from 'node:fs/promises';
import { getHeapStatistics } from 'node:v8';
import { Counter, Gauge, type Registry } from 'prom-client';
import type { Build } from '../cluster/build.ts';

type Reading = readonly [name: string, help: string, read: () => number | Promise<number>];

const GAUGES: readonly Reading[] = [
  ['process_resident_memory_bytes', 'Resident memory of the main process.', () => process.memoryUsage.rss()],
  [
    'process_start_time_seconds',
    'Start time of the main process, as a Unix time.',
    () => performance.timeOrigin / 1000,
  ],
  ['process_open_fds', 'Open file descriptors of the main process.', async () => (await readdir('/dev/fd')).length - 1],
  ['process_max_fds', 'Limit of open file descriptors; NaN except on Linux.', readDescriptorLimit],
  [
    'nodejs_heap_size_used_bytes',
    'Used JavaScript heap of the main process.',
    () => getHeapStatistics().used_heap_size,
  ],
];

/**
 * Registers the build, and the standard metrics of a process. All are read at a scrape. prom-client's
 * `collectDefaultMetrics` is not used, because it starts a timer that wakes an idle process every 10 ms.
 */
export function registerProcessMetrics(registry: Registry, build: Build | undefined): void {
  const registers = [registry];
  const help = 'Always 1. The labels identify the program.';
  const labelNames = ['version', 'commit', 'protocol', 'nodejs'];
  const info = new Gauge({ name: 'pgmm_build_info', help, labelNames, registers });
  if (build !== undefined)
    info.labels(build.version, build.commit, String(build.protocolVersion), process.versions.node).set(1);

  new Counter({
    name: 'process_cpu_seconds_total',
    help: 'Processor time of the main process, without its workers.',
    registers,
    collect() {
      const { user, system } = process.cpuUsage();
      this.reset();
      this.inc((user + system) / 1e6);
    },
  });
  for (const [name, help, read] of GAUGES) {
    const gauge: Gauge = new Gauge({ name, help, registers, collect: async () => gauge.set(await valueOf(read)) });
  }
}

/** Returns NaN if the system lacks the file, or the process lacks a free descriptor, so that the scrape succeeds. */
async function valueOf(read: Reading[2]): Promise<number> {
  try {
    return await read();
  } catch (error) {
    if (['ENOENT', 'EACCES', 'EMFILE', 'ENFILE'].includes((error as NodeJS.ErrnoException).code ?? '')) return NaN;
    throw error;
  }
}

async function readDescriptorLimit(): Promise<number> {
  return Number(/^Max open files +(\d+)/m.exec(await readFile('/proc/self/limits', 'utf8'))?.[1]);
}
