/** Gives a test file that uses servers a deadline, keeps their logs if it fails, and ends what it leaves running. */
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { aroundAll, aroundEach, beforeEach, type RunnerTask } from 'vitest';
import { copyLogs } from '../logs.ts';
import { killDescendants } from '../processes.ts';
import { numberFrom } from '../seed.ts';
import { removeTempDir, tempDirs } from '../temp-dir.ts';
import { timedOut, withCleanup } from '../cleanup.ts';

declare module 'vitest' {
  interface TaskMeta {
    /** The directory with the logs of a file that has failed. */
    logs?: string;
  }
}

const MINUTES = numberFrom('PGMM_TEST_FILE_MINUTES', 40);
const LOGS = join('test-logs', `${new Date().toISOString().slice(0, 19).replaceAll(':', '')}-${process.pid}`);

const hasFailed = (task: RunnerTask): boolean =>
  task.result?.state === 'fail' || ('tasks' in task && task.tasks.some(hasFailed));

function keepLogs({ file }: RunnerTask): void {
  file.meta.logs = LOGS;
  for (const dir of tempDirs.existing) copyLogs(dir, LOGS);
  if (file.projectName !== 'quick') return;
  for (const dir of JSON.parse(process.env['PGMM_TEST_SHARED_CLUSTERS'] ?? '[]') as string[]) copyLogs(dir, LOGS);
}

/** Vitest cannot interrupt a test. Without its servers, the test fails at its next query or wait. */
function stopFile(reason: string): void {
  timedOut.abort(new Error(`${reason}, and the servers of the file were killed`));
  killDescendants(process.pid);
}

aroundEach((run) => withCleanup(run));

beforeEach(({ task, signal, onTestFailed }) => {
  timedOut.signal.throwIfAborted();
  signal.addEventListener('abort', () => stopFile(`test "${task.name}" timed out`));
  // The copies end where the first test failed.
  onTestFailed(() => keepLogs(task));
});

// Vitest demands a pattern as the second parameter.
aroundAll(async (run, {}, { file }) => {
  // A test may stop its servers before its failure is known.
  tempDirs.beforeRemoval = (dir) => copyLogs(dir, LOGS);
  const deadline = setTimeout(() => stopFile(`the file did not end within ${MINUTES} minutes`), MINUTES * 60_000);
  let hasPassed = false;
  try {
    await withCleanup(run);
    timedOut.signal.throwIfAborted();
    hasPassed = !hasFailed(file);
  } finally {
    clearTimeout(deadline);
    killDescendants(process.pid);
    if (!hasPassed) keepLogs(file);
    for (const dir of tempDirs.existing) removeTempDir(dir);
    if (hasPassed) rmSync(LOGS, { recursive: true, force: true });
  }
});
