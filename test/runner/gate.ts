/** The steps of .ci/run. The first that fails stops the others. */
import { requirePrograms } from '../support/programs.ts';
import { ALL_FILES, isInNpmTest, SAFETY_FILES } from './files.ts';
import { withReruns } from './rerun.ts';
import { hasPassed, type StepResult } from './results.ts';
import { runStep, vitestStep, type Step } from './step.ts';
import { finish } from './summary.ts';

const MOST_RERUNS = 3;
/** The steps are stopped after this time, so that a run that hangs still prints its summary. */
const DEADLINE_MINUTES = 85;

/**
 * Runs a command at the lowest priority. Linux divides processor time among sessions (autogroups) first and within each
 * session second, so both priorities are lowered.
 */
const IN_IDLE_TIME = '[ ! -w /proc/self/autogroup ] || echo 19 >/proc/self/autogroup; exec nice -n 19';
const CHECK: Step = {
  name: 'npm run check',
  command: ['setsid', '--wait', 'bash', '--norc', '-c', `${IN_IDLE_TIME} npm run check`],
  // A larger young generation saves the compiler and ESLint much of their garbage collection.
  env: { NODE_OPTIONS: '--max-semi-space-size=128' },
};
const TESTS: readonly Step[] = [
  { name: 'npm test', command: ['npm', 'test'], files: ALL_FILES.filter(isInNpmTest) },
  vitestStep('safety files', SAFETY_FILES),
];

const results: StepResult[] = [];
const stop = new AbortController();

async function runInTurn(steps: readonly Step[]): Promise<void> {
  for (const step of steps) {
    if (stop.signal.aborted) return;
    const first = await runStep(step, stop.signal);
    const reruns = MOST_RERUNS - results.flatMap(({ flaky = [] }) => flaky).length;
    const result = await withReruns(first, reruns, (file) => runStep(vitestStep(file, [file]), stop.signal));
    results.push(result);
    if (!hasPassed(result)) stop.abort();
  }
}

requirePrograms(['postgresql-15', 'openssl']);
setTimeout(() => stop.abort(), DEADLINE_MINUTES * 60_000).unref();
for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => stop.abort());
await Promise.all([runInTurn(TESTS), runInTurn([CHECK])]);
finish(results, 'npx vitest run');
