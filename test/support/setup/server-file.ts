/** Gives a test file that uses servers a deadline, keeps their logs if it fails, and ends what it leaves running. */
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { aroundAll, beforeEach, type RunnerTask } from 'vitest';
import { copyLogs } from '../logs.ts';
import { killDescendants } from '../processes.ts';
import { numberFrom } from '../seed.ts';
import { removeTempDir, tempDirs } from '../temp-dir.ts';

// For the proxies that a test starts without `startCluster`.
process.env['PGMM_WAL_AUDIT'] ??= 'all';

declare module 'vitest' {
  interface TaskMeta {
    /** The directory with the logs of a file that has failed. */
    logs?: string;
  }
}

const MINUTES = numberFrom('PGMM_TEST_FILE_MINUTES', 20);
const LOGS = join('test-logs', `${new Date().toISOString().slice(0, 19).replaceAll(':', '')}-${process.pid}`);

let late: Error | undefined;

const hasFailed = (task: RunnerTask): boolean =>
  task.result?.state === 'fail' || ('tasks' in task && task.tasks.some(hasFailed));

function keepLogs({ file }: RunnerTask): void {
  file.meta.logs = LOGS;
  for (const dir of tempDirs.existing) copyLogs(dir, LOGS);
  if (file.projectName !== 'quick') return;
  for (const dir of JSON.parse(process.env['PGMM_TEST_SHARED_CLUSTERS'] ?? '[]') as string[]) copyLogs(dir, LOGS);
}

beforeEach(({ task, onTestFailed }) => {
  if (late !== undefined) throw late;
  // The copies end where the first test failed.
  onTestFailed(() => keepLogs(task));
});

// Vitest demands a pattern as the second parameter.
aroundAll(async (run, {}, { file }) => {
  // A test may stop its servers before its failure is known.
  tempDirs.beforeRemoval = (dir) => copyLogs(dir, LOGS);
  const deadline = setTimeout(() => {
    late = new Error(`the file did not end within ${MINUTES} minutes, and its servers were killed`);
    killDescendants(process.pid);
  }, MINUTES * 60_000);
  await run();
  clearTimeout(deadline);
  killDescendants(process.pid);
  if (late === undefined && !hasFailed(file)) {
    rmSync(LOGS, { recursive: true, force: true });
    return;
  }
  keepLogs(file);
  for (const dir of tempDirs.existing) removeTempDir(dir);
  if (late !== undefined) throw late;
});
