import { spawnSync } from 'node:child_process';

/** The first 24 bits of the commit's hash; 1 outside a repository. */
function seedOfCommit(): number {
  const { status, stdout } = spawnSync('git', ['rev-parse', 'HEAD'], { encoding: 'utf8' });
  return status === 0 ? Number.parseInt(stdout.slice(0, 6), 16) : 1;
}

/** The seed of the run, from which every test derives its own. PGMM_TEST_SEED repeats the run of another commit. */
export const RUN_SEED = Number(process.env['PGMM_TEST_SEED'] ?? seedOfCommit());

/** The value of an environment variable, or else the seed of the run. */
export const seedFrom = (variable: string): number => Number(process.env[variable] ?? RUN_SEED);

/** The value of an environment variable, or else a number from `least` to `most` that the seed of the run chooses. */
export const roundsFrom = (variable: string, least: number, most: number): number =>
  Number(process.env[variable] ?? least + (RUN_SEED % (most - least + 1)));
