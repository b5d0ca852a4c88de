import { spawnSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import { delimiter, join } from 'node:path';
import { defineConfig } from 'vitest/config';

/** Where .ci/run wants the machine-readable report; without it only the usual output is printed. */
const report = process.env['PGMM_TEST_REPORT'];

/** Of test/postgres: those that kill, pause or cut off nodes, and those that load the machine as much as they can. */
const ALONE = [
  'advisory-locks',
  'cluster-pgbench',
  'dev-lifecycle',
  'dev',
  'garbage',
  'read-levels',
  'replay-early',
  'replay-large',
  'workers',
].map((name) => `test/postgres/${name}.test.ts`);

/** Of test/faults: those that wait for data to be copied, however long it takes. */
const PATIENT = ['logical-copy', 'retention', 'tablespace'].map((name) => `test/faults/${name}.test.ts`);

/** Long ones. CI runs one of these lists, chosen by the commit; `PGMM_TEST_ALL=1` runs all; a file runs when it is named. */
const BY_TURNS = [
  ['faults/amnesia', 'faults/referee-redis', 'faults/clocks'],
  ['faults/retention', 'faults/logical-copy', 'faults/maintenance'],
  ['faults/referee', 'faults/groups', 'faults/join'],
  ['faults/day', 'faults/large-row', 'postgres/row-locks'],
  ['faults/full-stop', 'faults/witness', 'faults/slot-lost'],
  ['faults/commit-order', 'consistency/workloads'],
  ['postgres/replay-large', 'faults/peer-tls', 'faults/two-phase'],
  ['postgres/databases', 'faults/nemesis', 'faults/slow-member'],
  ['faults/vanish', 'faults/return', 'faults/backup'],
  ['consistency/faults', 'consistency/scenarios/scenarios'],
  ['postgres/replication-bulk', 'postgres/advisory-locks', 'faults/tablespace'],
  ['postgres/cluster-pgbench', 'faults/lifecycle', 'faults/live-slot'],
  ['faults/manual'],
  ['postgres/dev-lifecycle', 'faults/join-interrupted', 'faults/restore-third-vote'],
  ['faults/planned-stop', 'faults/full-disk', 'faults/missing-database', 'postgres/reclone-sequences'],
].map((names) => names.map((name) => `test/${name}.test.ts`));
const commit = spawnSync('git', ['rev-parse', '--short=7', 'HEAD'], { encoding: 'utf8' }).stdout;
const turn = process.env['CI'] === undefined ? undefined : (Number.parseInt(commit, 16) || 0) % BY_TURNS.length;
const isAskedFor = (file: string): boolean =>
  process.env['PGMM_TEST_ALL'] !== undefined || process.argv.some((word) => word.includes('/') && file.includes(word));
const othersTurn = BY_TURNS.flatMap((files, n) => (n === turn ? [] : files)).filter((file) => !isAskedFor(file));

/** Programs that npm does not bring, and the tests that drive them. */
const DRIVEN = [
  ['psql', ['test/faults/return.test.ts', 'test/faults/vanish.test.ts', 'test/postgres/cluster-pgbench.test.ts']],
  ['pgbench', ['test/postgres/cluster-pgbench.test.ts']],
  ['chromium', ['test/faults/status-page.test.ts']],
  [
    'redis-server',
    ['test/faults/referee.test.ts', 'test/faults/referee-redis.test.ts', 'test/faults/restore-third-vote.test.ts'],
  ],
] as const;
const isInstalled = (program: string): boolean =>
  (process.env['PATH'] ?? '').split(delimiter).some((directory) => existsSync(join(directory, program)));
/** Where .ci/run has installed them, one that is missing is a failure; elsewhere its tests are left out, and named at the end. */
const missing = process.env['CI'] === undefined ? DRIVEN.filter(([program]) => !isInstalled(program)) : [];
const leftOut = [...missing.flatMap(([, files]) => files), ...othersTurn];

const tellLeftOut = {
  onTestRunEnd: (): void => {
    for (const [program, files] of missing)
      process.stdout.write(`left out, as ${program} is not installed: ${files.join(', ')}\n`);
    if (othersTurn.length > 0)
      process.stdout.write(`left out, as they take long (PGMM_TEST_ALL=1 runs them): ${othersTurn.join(', ')}\n`);
  },
};

export default defineConfig({
  test: {
    teardownTimeout: 60_000,
    reporters:
      report === undefined ? ['default', tellLeftOut] : ['default', tellLeftOut, ['json', { outputFile: report }]],
    projects: [
      {
        test: {
          name: 'unit',
          include: ['test/{unit,transcripts,sim}/**/*.test.ts'],
          // The simulator's runs are many small steps in one process: long for a unit test, and deterministic.
          testTimeout: 60_000,
          sequence: { groupOrder: 0 },
        },
      },
      {
        test: {
          name: 'postgres',
          include: ['test/postgres/**/*.test.ts', ...PATIENT],
          exclude: [...ALONE, ...leftOut],
          testTimeout: 180_000,
          hookTimeout: 180_000,
          // Real servers that wait more than they compute: two files keep a machine of two cores busy.
          maxWorkers: 2,
          sequence: { groupOrder: 1 },
        },
      },
      {
        test: {
          name: 'faults',
          include: ['test/{faults,consistency}/**/*.test.ts', ...ALONE],
          exclude: [...PATIENT, ...leftOut],
          testTimeout: 180_000,
          hookTimeout: 180_000,
          // Timing is part of what they test: one file at a time.
          fileParallelism: false,
          sequence: { groupOrder: 2 },
        },
      },
    ],
  },
});
