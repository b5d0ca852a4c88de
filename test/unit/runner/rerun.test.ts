import { describe, expect, it, vi } from 'vitest';
import { ALL_FILES, SAFETY_FILES, MATRIX_FILES } from '../../runner/files.ts';
import { withReruns } from '../../runner/rerun.ts';
import { hasPassed, type Failure, type StepResult } from '../../runner/results.ts';
import { summary } from '../../runner/summary.ts';

const FILE = 'test/quick/a.test.ts';
const SETUP = { test: 't', message: 'the port is in use', isSetup: true };
const TIMEOUT = { test: 't', message: 'timed out', isSetup: false };

const stepOf = (files: readonly string[], ...failures: Failure[]): StepResult => ({
  name: 'step',
  seconds: 1,
  problems: [],
  files: files.map((file) => ({ file, seed: 1, seconds: 1, passed: 2 - failures.length, skipped: 0, failures })),
});
const passing = async (file: string) => stepOf([file]);

describe('the gate', () => {
  it('names files that exist', () => {
    expect(ALL_FILES).toEqual(expect.arrayContaining([...MATRIX_FILES, ...SAFETY_FILES]));
  });

  it('prints a pass after a failed setup as FLAKY', async () => {
    const result = await withReruns(stepOf([FILE], SETUP), 1, passing);
    expect(hasPassed(result)).toBe(true);
    expect(summary([result], 'run').slice(-4)).toEqual([
      `FLAKY ${FILE} > t`,
      `    ${SETUP.message}`,
      `  to repeat it: PGMM_TEST_SEED=1 run ${FILE}`,
      '2 passed, 0 failed, 0 skipped',
    ]);
  });

  it('names every failed file in its last lines', () => {
    const step = stepOf([FILE, 'test/quick/b.test.ts'], { ...TIMEOUT, message: 'timed out\nat line 1' });
    expect(summary([step], 'run').slice(-3)).toEqual([
      `failed: ${FILE}: timed out (t)`,
      'failed: test/quick/b.test.ts: timed out (t)',
      '2 passed, 2 failed, 0 skipped',
    ]);
  });

  it.each([
    ['a failed test', stepOf([FILE], TIMEOUT)],
    ['a failed test beside a failed setup', stepOf([FILE], SETUP, TIMEOUT)],
    ['too many files', stepOf([FILE, 'test/quick/b.test.ts'], SETUP)],
    ['a file that did not run', { ...stepOf([FILE], SETUP), problems: ['did not run'] }],
  ])('runs nothing again after %s', async (_name, step) => {
    const runAlone = vi.fn(passing);
    expect(hasPassed(await withReruns(step, 1, runAlone))).toBe(false);
    expect(runAlone).not.toHaveBeenCalled();
  });

  it.each([
    ['fails', stepOf([FILE], SETUP)],
    ['does not run', { ...stepOf([]), problems: ['did not run'] }],
  ])('fails if the file %s the second time', async (_name, again) => {
    const result = await withReruns(stepOf([FILE], SETUP), 1, async () => again);
    expect([hasPassed(result), result.flaky]).toEqual([false, undefined]);
  });
});
