import { setFlagsFromString } from 'node:v8';

/**
 * V8 leaves a process that has been idle a few megabytes before its next full collection, and counts buffers against
 * them. A large transaction is all buffers: a proxy would spend more than half of its time collecting.
 */
const HEAP_GROWTH = '--heap-growing-percent=100';

/**
 * V8 optimizes a function after about 3,000 calls, and a commit calls most of its functions once. These flags, by the
 * version of V8, divide that number by four. A lower one slows a migration, which ends before the compilation pays.
 * Node.js 24 has an intermediate compiler, and gains nothing.
 */
const EARLY_OPTIMIZATION: Readonly<Partial<Record<string, readonly string[]>>> = {
  '11.3': ['--interrupt-budget=16000'],
  '12.4': ['--invocation-count-for-turbofan=700', '--minimum-invocations-after-ic-update=150'],
};

/** The flags for a value of `process.versions.v8`. V8 prints an error for a flag that it does not know. */
export function v8Flags(version: string): readonly string[] {
  return [HEAP_GROWTH, ...(EARLY_OPTIMIZATION[version.split('.', 2).join('.')] ?? [])];
}

/** Tunes V8 for a process that serves clients. */
export function tuneV8(): void {
  for (const flag of v8Flags(process.versions.v8)) setFlagsFromString(flag);
}
