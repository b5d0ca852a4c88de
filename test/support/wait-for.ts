import { setTimeout as sleep } from 'node:timers/promises';
import { inspect } from 'node:util';
import { poll } from '../../src/cli/dev/poll.ts';
import { timedOut } from './cleanup.ts';

/**
 * Milliseconds after which a test considers a server hung. On a loaded machine, a healthy node can need more than a
 * minute to start and catch up. The limit is below that of a whole test, whose error would not name the condition.
 */
export const HANG_TIMEOUT = 150_000;

export interface WaitOptions {
  /** The default is HANG_TIMEOUT. */
  readonly timeoutMs?: number;
  readonly everyMs?: number;
  /** Returns the state to show after a timeout. The default is the probe's last result or error. */
  readonly describe?: () => unknown;
}

type Truthy<T> = Exclude<T, undefined | null | false | 0 | ''>;

/**
 * Polls until `probe` returns a truthy value, and returns that value. A probe that throws is retried. The timeout error
 * names the condition and the last result.
 */
export async function waitFor<T>(
  what: string,
  probe: () => Promise<T> | T,
  options: WaitOptions = {},
): Promise<Truthy<T>> {
  const { timeoutMs = HANG_TIMEOUT, everyMs = 25, describe } = options;
  let took = 0;
  let last: unknown = 'nothing seen yet';
  const found = await poll<{ value: Truthy<T> }>(
    what,
    async () => {
      // Back off after a costly probe, such as one that connects, to leave processor time for the awaited work.
      if (options.everyMs === undefined && took > 1) await sleep(Math.min(3 * took, 150));
      const began = performance.now();
      try {
        last = await probe();
      } catch (error) {
        last = error;
        return undefined;
      } finally {
        took = performance.now() - began;
      }
      return Boolean(last) && { value: last as Truthy<T> };
    },
    { timeoutMs, everyMs, signal: timedOut.signal },
  ).catch(async (error: unknown) => {
    timedOut.signal.throwIfAborted();
    const state = inspect(describe === undefined ? last : await describe(), { depth: 4 });
    throw new Error(`${(error as Error).message} (${state})`);
  });
  return found.value;
}
