import { existsSync, readFileSync } from 'node:fs';
import { availableParallelism, totalmem } from 'node:os';
import type { Config } from '../config/schema.ts';

export interface Machine {
  readonly cores: number;
  /** Bytes. */
  readonly memory: number;
}

/** With fewer cores PostgreSQL and the core have a use for all of them. */
const FEWEST_CORES = 4;
/** A short read costs PostgreSQL about twice what it costs a worker. */
const CORES_PER_WORKER = 3;
/** A worker at work has about 140 MB. */
const MEMORY_PER_WORKER = 512 * 2 ** 20;
const MOST = 8;

/** What `auto` stands for. */
export function automaticWorkers({ cores, memory }: Machine): number {
  if (cores < FEWEST_CORES) return 0;
  const count = Math.min(Math.ceil(cores / CORES_PER_WORKER), Math.floor(memory / MEMORY_PER_WORKER), MOST);
  return count < 2 ? 0 : count;
}

/** PGMM_AUTO_WORKERS says what `auto` stands for where several proxies share a machine, as in tests. */
export function workerCount(setting: Config['session']['workers']): number {
  if (setting !== 'auto') return setting;
  const given = process.env['PGMM_AUTO_WORKERS'];
  if (given === undefined) return process.platform === 'win32' ? 0 : automaticWorkers(thisMachine());
  if (!/^\d{1,2}$/.test(given)) throw new Error(`PGMM_AUTO_WORKERS: expected a whole number below 100, not "${given}"`);
  return Number(given);
}

/** Of a container, which Node.js 20 does not look at. */
const CPU_LIMIT = '/sys/fs/cgroup/cpu.max';

function thisMachine(): Machine {
  const [quota, period] = existsSync(CPU_LIMIT) ? readFileSync(CPU_LIMIT, 'utf8').split(' ').map(Number) : [NaN, NaN];
  return {
    cores: Math.min(availableParallelism(), Math.ceil(quota / period) || Infinity),
    memory: Math.min(totalmem(), process.constrainedMemory() || Infinity),
  };
}
