import { setTimeout as sleep } from 'node:timers/promises';
import { DevError, reason } from './dev-error.ts';

export interface PollOptions {
  readonly timeoutMs: number;
  readonly everyMs?: number;
  readonly signal?: AbortSignal | undefined;
  /** Returns the detail for the timeout error. The default is the last error that the polled function threw. */
  readonly describe?: () => string | undefined;
}

/**
 * Calls `probe` until it returns a value other than undefined or false, and returns that value. If `probe` throws
 * anything but a `FatalProbeError`, polling continues, and the last error is included in the timeout error.
 */
export async function poll<T>(
  what: string,
  probe: () => Promise<T | undefined | false> | T | undefined | false,
  options: PollOptions,
): Promise<T> {
  const started = performance.now();
  let last: string | undefined;
  for (;;) {
    options.signal?.throwIfAborted();
    try {
      const answer = await probe();
      if (answer !== undefined && answer !== false) return answer;
      last = undefined;
    } catch (error) {
      if (error instanceof FatalProbeError) throw new DevError(error.message);
      last = reason(error);
    }
    if (performance.now() - started > options.timeoutMs) {
      const state = options.describe?.() ?? last;
      throw new DevError(
        `${what}: not within ${options.timeoutMs / 1000} s${state === undefined ? '' : ` (${state})`}`,
      );
    }
    await sleep(options.everyMs ?? 50, undefined, { signal: options.signal });
  }
}

/** Thrown by a polled function to end `poll` at once, when the awaited condition can no longer become true. */
export class FatalProbeError extends Error {}
