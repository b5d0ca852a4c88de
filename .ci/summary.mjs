/**
 * Ends .ci/run: prints the duration of each test file, the failures, and "N passed, N failed" as the last line. A step
 * that failed without a failed test counts as a failure, and so does a test file that did not run.
 *
 * Usage: summary.mjs REPORT [FAILED-STEP ...], where REPORT is what test/support/reporter.ts has written.
 */
import { readFileSync, readdirSync } from 'node:fs';

const [report, ...failedSteps] = process.argv.slice(2);
const files = readFileSync(report, 'utf8')
  .split('\n')
  .filter(Boolean)
  .map((line) => JSON.parse(line));
const sum = (field) => files.reduce((total, file) => total + file[field], 0);
const column = (seconds) => seconds.toFixed(1).padStart(8);

console.log(' seconds start-up  file (start-up is the time outside its tests)');
for (const { file, seconds, testSeconds } of files.toSorted((a, b) => a.seconds - b.seconds)) {
  if (seconds >= 1) console.log(`${column(seconds)} ${column(Math.max(0, seconds - testSeconds))}  ${file}`);
}

const failures = files.flatMap(({ file, failed }) =>
  failed.map(({ name, message = '' }) => `${file} > ${name}: ${message.replaceAll(/\s+/g, ' ').slice(0, 400)}`),
);
const notRun = readdirSync('test', { recursive: true })
  .map((name) => `test/${name}`)
  .filter((name) => name.endsWith('.test.ts') && !files.some(({ file }) => file === name));
failures.push(...notRun.map((file) => `${file}: did not run`));
for (const failure of [...failures, ...failedSteps.map((step) => `step: ${step}`)]) console.log(`FAILED ${failure}`);

const failed = Math.max(failures.length, failedSteps.length);
console.log(`${sum('passed')} passed, ${failed} failed, ${sum('skipped')} skipped`);
process.exitCode = failed > 0 ? 1 : 0;
