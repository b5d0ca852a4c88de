/** The steps of .ci/full. The first argument names the programs of a PostgreSQL with client tools and pgvector. */
import { join, relative } from 'node:path';
import { Command, InvalidArgumentError } from 'commander';
import { requirePrograms } from '../support/programs.ts';
import { recordDurations, shards } from './durations.ts';
import { ALL_FILES, isInGate, isInNpmTest } from './files.ts';
import { Progress, testedState } from './progress.ts';
import type { StepResult } from './results.ts';
import { runStep, vitestStep } from './step.ts';
import { finish } from './summary.ts';

function parseShard(text: string): [number, number] {
  const [part, count] = text.split('/').map(Number);
  if (!/^[1-9]\d*\/[1-9]\d{0,2}$/.test(text) || part > count) throw new InvalidArgumentError('An example is 2/3.');
  return [part, count];
}

const [postgresBin, ...words] = process.argv.slice(2);
const command = new Command('.ci/full')
  .argument('[path...]', 'test files or their folders (default: all)')
  .option('--resume', 'omit the files that have passed on this commit, with the same uncommitted changes')
  .option('--shard <part/count>', 'run one of several parts of equal duration', parseShard)
  .option('--record', 'write the durations to test/runner/durations.json')
  .parse(words, { from: 'user' });
const { resume, record, shard = [1, 1] } = command.opts<{ resume?: true; record?: true; shard?: [number, number] }>();

function filesIn(path: string): string[] {
  const found = ALL_FILES.filter((file) => `${file}/`.startsWith(`${relative('.', path)}/`));
  return found.length > 0 ? found : command.error(`error: "${path}" has no test file`);
}

const named = command.args.length === 0 ? ALL_FILES : [...new Set(command.args.flatMap(filesIn))];
const selected = shards(named, shard[1])[shard[0] - 1];
const progress = new Progress(join('test-logs', `full-${testedState()}`));
const earlier = resume ? progress.passed(selected) : [];
const files = selected.filter((file) => !earlier.some((one) => one.file === file));

// The files that .ci/run also runs use the same PostgreSQL as they do there.
const steps = [
  vitestStep('files of npm test', files.filter(isInNpmTest)),
  vitestStep(
    'safety files',
    files.filter((file) => isInGate(file) && !isInNpmTest(file)),
  ),
  vitestStep(
    'other files',
    files.filter((file) => !isInGate(file)),
    { PGMM_TEST_POSTGRES_BIN: postgresBin },
  ),
];

requirePrograms();
const stop = new AbortController();
for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => stop.abort());
const results: StepResult[] = [];
for (const step of steps)
  if (step.files?.length !== 0) results.push(await runStep({ ...step, report: progress.nextReport() }, stop.signal));
if (resume) {
  const name = `${earlier.length} files that had passed before`;
  results.unshift({ name, seconds: 0, files: earlier, problems: [], flaky: progress.flaky(selected) });
}
if (record) recordDurations(ALL_FILES, progress.passed(selected));
finish(results, '.ci/full');
