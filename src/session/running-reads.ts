import { setTimeout as sleep } from 'node:timers/promises';
import { LEASE_TIMES } from '../commit/core/lease-times.ts';
import type { Segment } from './backend/segments.ts';

/** A read in a transaction block that the server has not answered. Its backend may not have locked any table yet. */
export interface RunningRead {
  readonly request: Segment;
  /** In monotonic milliseconds. */
  readonly requestedAt: number;
}

/** Resolves when each read is answered, or is old enough to have its table locks. */
export async function awaitTableLocks(reads: readonly RunningRead[]): Promise<void> {
  const began = performance.now();
  for (const { request, requestedAt } of reads)
    while (!request.done && performance.now() - requestedAt < LEASE_TIMES.readTakesLocks)
      await sleep(LEASE_TIMES.migrationPollInterval(performance.now() - began));
}
