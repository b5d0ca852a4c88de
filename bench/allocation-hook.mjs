/**
 * `npm run bench -- costs` preloads this file into a proxy. Each SIGUSR2 writes the bytes that JavaScript has allocated
 * since the previous signal to PGMM_ALLOCATION_DIR/PID.
 */
import { renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { GCProfiler, getHeapStatistics } from 'node:v8';

const file = join(process.env.PGMM_ALLOCATION_DIR, String(process.pid));
const profiler = new GCProfiler();
let used = 0;

process.on('SIGUSR2', () => {
  let bytes = getHeapStatistics().used_heap_size - used;
  for (const { beforeGC, afterGC } of profiler.stop()?.statistics ?? [])
    bytes += beforeGC.heapStatistics.usedHeapSize - afterGC.heapStatistics.usedHeapSize;
  writeFileSync(`${file}.part`, String(bytes));
  renameSync(`${file}.part`, file);
  profiler.start();
  used = getHeapStatistics().used_heap_size;
});
