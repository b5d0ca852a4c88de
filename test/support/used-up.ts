import type pg from 'pg';
import { expect } from 'vitest';
import { cleanUpLater } from './cleanup.ts';
import { openClient } from './clients.ts';
import { waitFor } from './wait-for.ts';

/**
 * Connects until a server or proxy refuses, and returns a function that closes the connections. Until then, it takes
 * every slot that becomes free, as one does when a proxy closes an idle connection of its own.
 */
export async function useUpConnections(to: string | pg.ClientConfig): Promise<() => Promise<void>> {
  const clients: pg.Client[] = [];
  const connectAll = async (): Promise<never> => {
    for (;;) clients.push(await openClient(to));
  };
  const useUp = async (): Promise<void> => {
    await expect(connectAll()).rejects.toMatchObject({ code: '53300' });
  };
  await useUp();
  let isFreed = false;
  let failure: Error | undefined;
  // waitFor() would retry after any error, so the first one ends it and is thrown by `stop`.
  const refill = (): Promise<unknown> => useUp().catch((error: unknown) => (failure = error as Error));
  const refilled = waitFor('the connections are freed', () => isFreed || refill(), { everyMs: 250 });
  const stop = async (): Promise<void> => {
    isFreed = true;
    await refilled;
    if (failure !== undefined) throw failure;
  };
  cleanUpLater(stop);
  return async () => {
    await stop();
    await Promise.all(clients.map((client) => client.end()));
  };
}
