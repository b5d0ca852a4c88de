import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { killDescendants } from '../support/processes.ts';
import { makeTempDir, removeTempDir } from '../support/temp-dir.ts';
import { hasPassed, type StepResult } from './results.ts';

export interface Step {
  readonly name: string;
  readonly command: readonly string[];
  /** The test files that the command must run. */
  readonly files?: readonly string[];
  readonly env?: NodeJS.ProcessEnv;
  /** The file in which the results are kept as they arrive. By default, it is temporary. */
  readonly report?: string;
}

export const vitestStep = (name: string, files: readonly string[], env: NodeJS.ProcessEnv = {}): Step => ({
  name,
  command: ['npx', 'vitest', 'run', ...files],
  files,
  env,
});

/** The problem that is reported for a step that its AbortSignal has stopped. */
export const STOPPED = 'was stopped before its end';
const MOST_NAMED = 10;

type Report = Pick<StepResult, 'files' | 'problems'>;

export const readReport = (file: string): Report =>
  existsSync(file) ? (JSON.parse(readFileSync(file, 'utf8')) as Report) : { files: [], problems: [] };

/**
 * Runs a command, and returns the results that reporter.ts has recorded. `signal` kills the command and its servers.
 */
export async function runStep(step: Step, signal?: AbortSignal): Promise<StepResult> {
  const { name, command, files = [], env } = step;
  const isStopped = (): boolean => signal?.aborted === true;
  if (isStopped()) return { name, seconds: 0, files: [], problems: [STOPPED] };
  const began = performance.now();
  // The step gets its own TMPDIR, because a killed step cannot remove the data of its servers.
  const dir = makeTempDir('step');
  const report = step.report ?? join(dir, 'report.json');
  const child = spawn(command[0], command.slice(1), {
    env: { ...process.env, ...env, TMPDIR: dir, PGMM_TEST_REPORT: report },
    stdio: ['ignore', 'inherit', 'inherit'],
  });
  const kill = (): void => {
    killDescendants(child.pid!);
    child.kill('SIGKILL');
  };
  signal?.addEventListener('abort', kill);
  await once(child, 'exit');
  signal?.removeEventListener('abort', kill);
  const recorded = readReport(report);
  removeTempDir(dir);

  const problems = [...recorded.problems];
  const result = { name, seconds: (performance.now() - began) / 1000, files: recorded.files, problems };
  const absent = files.filter((file) => !result.files.some((one) => one.file === file));
  if (isStopped()) problems.push(STOPPED);
  else if (absent.length > 0)
    problems.push(`${absent.length} of ${files.length} files did not run: ${absent.slice(0, MOST_NAMED).join(', ')}`);
  else if (child.exitCode !== 0 && hasPassed(result))
    problems.push(`exited with ${String(child.exitCode ?? child.signalCode)}; its output is above`);
  return result;
}
