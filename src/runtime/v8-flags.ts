import { setFlagsFromString } from 'node:v8';

/**
 * Lets the heap double between full garbage collections. By default, V8 lets a previously idle process allocate only a
 * few megabytes, including buffers, before the next full collection. A large transaction consists mostly of buffers, so
 * the proxy would spend more than half of its time collecting garbage.
 */
const HEAP_GROWTH = '--heap-growing-percent=100';

/**
 * Makes V8's mid-tier compiler optimize functions about four times sooner. By default it waits for 400 calls, which for
 * most of the commit path means 400 commits, and for 500 more whenever a function meets a new type. Optimizing even
 * sooner would slow down a migration, which ends before the compilation pays off.
 */
const EARLY_OPTIMIZATION = ['--invocation-count-for-maglev=100', '--minimum-invocations-after-ic-update=100'];

export const V8_FLAGS: readonly string[] = [HEAP_GROWTH, ...EARLY_OPTIMIZATION];

/** Tunes V8 for a process that serves clients. The proxies of tests end before an early compilation pays off. */
export function tuneV8(): void {
  for (const flag of process.env['PGMM_SHORT_LIVED'] === '1' ? [HEAP_GROWTH] : V8_FLAGS) setFlagsFromString(flag);
}
