/** `npm run test:long -- [--minutes 120] [--only SEARCH] [--seed N]`: tries new seeds until one finds a fault. */
import { randomInt } from 'node:crypto';
import { parseArgs } from 'node:util';
import { installedBin, testedBin } from '../support/postgres.ts';
import { ALL_FILES } from './files.ts';
import { hasPassed, type StepResult } from './results.ts';
import { runStep, STOPPED, vitestStep, type Step } from './step.ts';
import { finish } from './summary.ts';

const matching = (pattern: RegExp): string[] => ALL_FILES.filter((file) => pattern.test(file));

/** One round runs each search with one seed. The caller's environment overrides these sizes. */
const SEARCHES: readonly Step[] = [
  vitestStep('simulator', matching(/^test\/sim\/sim/), { SEEDS: '1000' }),
  vitestStep('properties', matching(/^test\/unit\//), { PGMM_FUZZ_RUNS: '5000', SEEDS: '5000' }),
  vitestStep('differential', ['test/postgres/differential/differential.test.ts']),
  vitestStep('schedules', ['test/postgres/differential/schedules.test.ts'], { PGMM_SCHEDULES: '200' }),
  vitestStep('pairs', ['test/postgres/differential/pairs.test.ts'], { PGMM_PAIRS: '400' }),
  vitestStep('consistency', matching(/^test\/consistency\/(?!isolation)/), {
    PGMM_CONSISTENCY_SECONDS: '8',
    PGMM_CONSISTENCY_ROUNDS: '8',
  }),
  vitestStep('faults', matching(/\/(nemesis|crash-matrix|full-stop|day)\.test/), {
    PGMM_FAULT_ALL: '1',
    PGMM_FAULT_ROUNDS: '25',
  }),
  vitestStep('isolation', matching(/^test\/(consistency|postgres\/lease)\/isolation/), { PGMM_SCENARIO_ORDERS: 'all' }),
  { name: 'mutations', command: ['node', 'test/sim/mutations-main.ts'] },
];
/** Tests count up from the seed of their round. The distance is odd, so that the versions of PostgreSQL alternate. */
const SEED_DISTANCE = 100_001;

const { values } = parseArgs({
  options: {
    minutes: { type: 'string', default: '120' },
    only: { type: 'string' },
    seed: { type: 'string', default: String(randomInt(2 ** 24)) },
  },
});
const searches = SEARCHES.filter(({ name }) => name === (values.only ?? name));
if (searches.length === 0) throw new Error(`--only must be one of ${SEARCHES.map(({ name }) => name).join(', ')}`);
for (const option of ['minutes', 'seed'] as const)
  if (!/^[1-9]\d*$/.test(values[option])) throw new Error(`--${option} must be a positive integer`);

const limit = AbortSignal.timeout(Number(values.minutes) * 60_000);
const results: StepResult[] = [];
let variables = '';
for (let turn = 0; !limit.aborted && results.every(hasPassed); turn++) {
  const search = searches[turn % searches.length];
  const seed = Number(values.seed) + Math.floor(turn / searches.length) * SEED_DISTANCE;
  const settings = Object.entries({
    ...search.env,
    PGMM_TEST_FILE_MINUTES: values.minutes,
    PGMM_TEST_POSTGRES_BIN: seed % 2 === 1 ? (installedBin ?? testedBin) : testedBin,
  }).map(([variable, value]) => [variable, process.env[variable] ?? value] as const);
  variables = settings.map((pair) => pair.join('=')).join(' ');
  const name = `${search.name}, seed ${seed}`;
  console.log(`${name}: ${variables}`);
  const env = { ...Object.fromEntries(settings), PGMM_TEST_SEED: String(seed) };
  const result = await runStep({ ...search, name, env }, limit);
  const isCut = result.problems.includes(STOPPED);
  const problems = result.problems.filter((problem) => problem !== STOPPED);
  results.push({ ...result, name: isCut ? `${name}, until the time limit` : name, problems });
}
finish(results, `${variables} npx vitest run`);
