import { availableParallelism, totalmem } from 'node:os';
import type { Config } from '../config/schema.ts';

export interface Machine {
  readonly cores: number;
  /** The usable memory, in bytes. */
  readonly memory: number;
}

/**
 * Below this number of CPUs, no workers are started, because PostgreSQL and the main process can keep all CPUs busy.
 */
const MIN_CORES = 4;
/**
 * One CPU for the worker and two for PostgreSQL. A short read costs about twice as much CPU time in PostgreSQL as in
 * the worker.
 */
const CORES_PER_WORKER = 3;
/** The machine memory required for each worker. A busy worker itself uses about 140 MB. */
const MEMORY_PER_WORKER = 512 * 2 ** 20;
const MAX_WORKERS = 8;

/** Returns the number of workers for the setting `auto`. */
export function automaticWorkers({ cores, memory }: Machine): number {
  if (cores < MIN_CORES) return 0;
  const count = Math.min(Math.ceil(cores / CORES_PER_WORKER), Math.floor(memory / MEMORY_PER_WORKER), MAX_WORKERS);
  return count < 2 ? 0 : count;
}

/**
 * Returns the number of workers to start. PGMM_AUTO_WORKERS overrides the value of `auto`, for proxies that share a
 * machine, as in tests.
 */
export function workerCount(setting: Config['session']['workers']): number {
  if (setting !== 'auto') return setting;
  const given = process.env['PGMM_AUTO_WORKERS'];
  if (given === undefined) return process.platform === 'win32' ? 0 : automaticWorkers(thisMachine());
  if (!/^\d{1,2}$/.test(given)) throw new Error(`PGMM_AUTO_WORKERS: expected a whole number below 100, not "${given}"`);
  return Number(given);
}

function thisMachine(): Machine {
  return {
    cores: availableParallelism(),
    memory: Math.min(totalmem(), process.constrainedMemory() || Infinity),
  };
}
