import { setFlagsFromString } from 'node:v8';

/**
 * V8 leaves a process that has been idle a few megabytes before its next full collection, and counts buffers against
 * them. A large transaction is all buffers: a proxy would spend more than half of its time collecting.
 */
export function letHeapGrow(): void {
  setFlagsFromString('--heap-growing-percent=100');
}
