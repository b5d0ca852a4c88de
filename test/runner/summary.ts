import { existsSync, readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { tail } from '../../src/cli/dev/child.ts';
import { failedFiles, hasPassed, type FileResult, type StepResult } from './results.ts';

/** How much the summary shows. The output above it and the kept logs have the rest. */
const SHOWN = { failures: 3, messageLines: 15, logs: 8, logLines: 4, columns: 300, slowestFiles: 10 };

const indented = (text: string): string[] =>
  text
    .split('\n')
    .filter((line) => line !== '')
    .map((line) => `    ${line.slice(0, SHOWN.columns)}`);

function endsOfLogs(dir: string | undefined): string[] {
  if (dir === undefined || !existsSync(dir)) return [];
  return readdirSync(dir)
    .map((name) => join(dir, name))
    .sort((a, b) => statSync(a).mtimeMs - statSync(b).mtimeMs)
    .slice(-SHOWN.logs)
    .flatMap((log) => [`${log} ends with:`, ...indented(tail(log, 0, SHOWN.logLines))]);
}

/**
 * Returns the last lines of a failed file's logs, its first failures, and the command to repeat it. Returns no lines if
 * the file passed.
 */
export function explain(verdict: string, { file, seed, failures, logs }: FileResult, command: string): string[] {
  if (failures.length === 0) return [];
  return [
    ...endsOfLogs(logs),
    ...failures
      .slice(0, SHOWN.failures)
      .flatMap(({ test = 'outside its tests', message }) => [
        `${verdict} ${file} > ${test}`,
        ...indented(message).slice(0, SHOWN.messageLines),
      ]),
    ...(failures.length > SHOWN.failures ? [`  and ${failures.length - SHOWN.failures} more in this file`] : []),
    `  to repeat it: PGMM_TEST_SEED=${seed} ${command} ${file}`,
  ];
}

/** Describes a failed file in one line, for a CI system that shows only the end of the output. */
function headline({ file, failures }: FileResult): string {
  const [{ test = 'outside its tests', message }] = failures;
  return `failed: ${file}: ${message.split('\n')[0].slice(0, SHOWN.columns / 2)} (${test})`;
}

/** The durations, the failures, and "N passed, N failed, N skipped" as the last line. */
export function summary(steps: readonly StepResult[], command: string): string[] {
  const files = steps.flatMap((step) => step.files);
  const problems = steps.flatMap((step) => step.problems.map((problem) => `FAILED ${step.name}: ${problem}`));
  const sum = (of: (file: FileResult) => number): number => files.reduce((total, file) => total + of(file), 0);
  const failed = sum(({ failures }) => failures.length) + problems.length;
  const timed = (seconds: number, what: string): string => `${seconds.toFixed(0).padStart(6)} s  ${what}`;
  const slowest = files.toSorted((a, b) => a.seconds - b.seconds).slice(-SHOWN.slowestFiles);
  return [
    ...slowest.map(({ seconds, file }) => timed(seconds, file)),
    ...steps.map(({ seconds, name }) => timed(seconds, `step: ${name}`)),
    ...steps.flatMap(({ flaky = [] }) => flaky).flatMap((file) => explain('FLAKY', file, command)),
    ...files.flatMap((file) => explain('FAILED', file, command)),
    ...steps.flatMap(failedFiles).map(headline),
    ...problems,
    `${sum(({ passed }) => passed)} passed, ${failed} failed, ${sum(({ skipped }) => skipped)} skipped`,
  ];
}

/** Prints the summary and sets the exit status. */
export function finish(steps: readonly StepResult[], command: string): void {
  console.log(summary(steps, command).join('\n'));
  process.exitCode = steps.every(hasPassed) ? 0 : 1;
}
