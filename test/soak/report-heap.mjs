/** Runs in each proxy. After a full garbage collection, it writes the size of the heap beside the configuration file. */
import { renameSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { constants, PerformanceObserver } from 'node:perf_hooks';

const file = join(dirname(process.argv[process.argv.indexOf('--config') + 1]), 'heap-bytes');

function report() {
  writeFileSync(`${file}.new`, String(process.memoryUsage().heapUsed));
  renameSync(`${file}.new`, file);
}

report();
new PerformanceObserver((list) => {
  if (list.getEntries().some(({ detail }) => detail.kind === constants.NODE_PERFORMANCE_GC_MAJOR)) report();
}).observe({ type: 'gc' });
