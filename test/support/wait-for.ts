import { setTimeout as sleep } from 'node:timers/promises';
import { inspect } from 'node:util';
import { poll } from '../../src/cli/dev/poll.ts';

export interface WaitOptions {
  /** 60 seconds when not given: the limit only ends a test that hangs, and other test files load the machine. */
  readonly timeoutMs?: number;
  readonly everyMs?: number;
  /** What to show of the state when the deadline passes; by default what the probe last returned or threw. */
  readonly describe?: () => unknown;
}

type Truthy<T> = Exclude<T, undefined | null | false | 0 | ''>;

/**
 * Waits until `probe` returns something true and returns that. A probe that throws counts as not yet. The error at the
 * deadline says what was waited for and what was seen last.
 */
export async function waitFor<T>(
  what: string,
  probe: () => Promise<T> | T,
  options: WaitOptions = {},
): Promise<Truthy<T>> {
  const { timeoutMs = 60_000, everyMs = 25, describe } = options;
  let took = 0;
  let last: unknown = 'nothing seen yet';
  const found = await poll<{ value: Truthy<T> }>(
    what,
    async () => {
      // A costly probe, such as one that connects, must not take the processor from what it waits for.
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
    { timeoutMs, everyMs },
  ).catch(async (error: unknown) => {
    const state = inspect(describe === undefined ? last : await describe(), { depth: 4 });
    throw new Error(`${(error as Error).message} (${state})`);
  });
  return found.value;
}
