/** Runs in each proxy. After a full garbage collection, it writes the size of the heap to the node's directory. */
import { renameSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { constants, PerformanceObserver } from 'node:perf_hooks';
import { getHeapSpaceStatistics } from 'node:v8';

const file = join(dirname(process.argv[process.argv.indexOf('--config') + 1]), 'heap-bytes');

function report() {
  // Machine code is left out, because V8 goes on compiling rarely used functions for hours.
  const spaces = getHeapSpaceStatistics().filter(({ space_name }) => /^(old|large_object)_space$/.test(space_name));
  writeFileSync(`${file}.new`, String(spaces.reduce((sum, { space_used_size }) => sum + space_used_size, 0)));
  renameSync(`${file}.new`, file);
}

if (process.env.PGMM_SOAK_STAGE === 'leak') {
  // Each array takes about 80 kB, so the heap grows by 5 MB a minute.
  const leaked = [];
  setInterval(() => leaked.push(new Array(10_000).fill(0)), 1000).unref();
}

report();
new PerformanceObserver((list) => {
  if (list.getEntries().some(({ detail }) => detail.kind === constants.NODE_PERFORMANCE_GC_MAJOR)) report();
}).observe({ type: 'gc' });
