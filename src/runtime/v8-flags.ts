import { setFlagsFromString } from 'node:v8';

/**
 * Lets the heap double between full garbage collections. By default, V8 lets a previously idle process allocate only a
 * few megabytes, including buffers, before the next full collection. A large transaction consists mostly of buffers, so
 * the proxy would spend more than half of its time collecting garbage.
 */
const HEAP_GROWTH = '--heap-growing-percent=100';

/**
 * The flags that make V8 optimize functions about four times sooner, by V8 version. By default, a function is optimized
 * after about 3,000 calls, which for most of the commit path means 3,000 commits. Optimizing even sooner would slow
 * down a migration, which ends before the compilation pays off. In Node.js 24, the flags are those of the mid-tier
 * compiler, which by default waits for 400 calls, and for 500 more whenever a function meets a new type.
 */
const EARLY_OPTIMIZATION: Readonly<Partial<Record<string, readonly string[]>>> = {
  '11.3': ['--interrupt-budget=16000'],
  '12.4': ['--invocation-count-for-turbofan=700', '--minimum-invocations-after-ic-update=150'],
  '13.6': ['--invocation-count-for-maglev=100', '--minimum-invocations-after-ic-update=100'],
};

/** The opposite, for the proxies of tests. They end before the compilation pays off. */
const LATE_OPTIMIZATION: typeof EARLY_OPTIMIZATION = { '11.3': ['--interrupt-budget=500000'] };

/**
 * Returns the flags for a V8 version, given as in `process.versions.v8`. They are chosen by version because V8 prints
 * an error for a flag that it does not know.
 */
export function v8Flags(version: string, isShortLived = false): readonly string[] {
  const optimization = isShortLived ? LATE_OPTIMIZATION : EARLY_OPTIMIZATION;
  return [HEAP_GROWTH, ...(optimization[version.split('.', 2).join('.')] ?? [])];
}

/** Tunes V8 for a process that serves clients. */
export function tuneV8(): void {
  const isShortLived = process.env['PGMM_SHORT_LIVED'] === '1';
  for (const flag of v8Flags(process.versions.v8, isShortLived)) setFlagsFromString(flag);
}
