import { describe, expect, it, vi } from 'vitest';
import { ALL_FILES, RIGHTS_FILES, SAFETY_FILES } from '../../runner/files.ts';
import { withReruns } from '../../runner/rerun.ts';
import { hasPassed, type Failure, type StepResult } from '../../runner/results.ts';
import { summary } from '../../runner/summary.ts';
import { TIMING } from '../../support/timing.ts';

const FILE = 'test/quick/a.test.ts';
const TIMEOUT = { test: 't', message: 'timed out', isAssertion: false };
const WRONG = { test: 't', message: 'expected 1 to be 2', isAssertion: true };

const stepOf = (files: readonly string[], ...failures: Failure[]): StepResult => ({
  name: 'step',
  seconds: 1,
  problems: [],
  files: files.map((file) => ({ file, seed: 1, seconds: 1, passed: 2 - failures.length, skipped: 0, failures })),
});
const passing = async (file: string) => stepOf([file]);

describe('the gate', () => {
  it('names files that exist', () => {
    expect(ALL_FILES).toEqual(expect.arrayContaining([...RIGHTS_FILES, ...SAFETY_FILES]));
  });

  it.each([TIMEOUT, { ...WRONG, message: `${TIMING}: a gap` }])(
    'prints a pass after $message as FLAKY',
    async (one) => {
      const result = await withReruns(stepOf([FILE], one), 1, passing);
      expect(hasPassed(result)).toBe(true);
      expect(summary([result], 'run').slice(-4)).toEqual([
        `FLAKY ${FILE} > t`,
        `    ${one.message}`,
        `  to repeat it: PGMM_TEST_SEED=1 run ${FILE}`,
        '2 passed, 0 failed, 0 skipped',
      ]);
    },
  );

  it('names every failed file in its last lines', () => {
    const step = stepOf([FILE, 'test/quick/b.test.ts'], { ...TIMEOUT, message: 'timed out\nat line 1' });
    expect(summary([step], 'run').slice(-3)).toEqual([
      `failed: ${FILE}: timed out (t)`,
      'failed: test/quick/b.test.ts: timed out (t)',
      '2 passed, 2 failed, 0 skipped',
    ]);
  });

  it.each([
    ['a wrong result', stepOf([FILE], WRONG)],
    ['a wrong result beside a timeout', stepOf([FILE], TIMEOUT, WRONG)],
    ['an error in a test of rights', stepOf([RIGHTS_FILES[0]], TIMEOUT)],
    ['a file without servers', stepOf(['test/sim/sim.test.ts'], TIMEOUT)],
    ['too many files', stepOf([FILE, 'test/quick/b.test.ts'], TIMEOUT)],
    ['a file that did not run', { ...stepOf([FILE], TIMEOUT), problems: ['did not run'] }],
  ])('runs nothing again after %s', async (_name, step) => {
    const runAlone = vi.fn(passing);
    expect(hasPassed(await withReruns(step, 1, runAlone))).toBe(false);
    expect(runAlone).not.toHaveBeenCalled();
  });

  it.each([
    ['fails', stepOf([FILE], TIMEOUT)],
    ['does not run', { ...stepOf([]), problems: ['did not run'] }],
  ])('fails if the file %s the second time', async (_name, again) => {
    const result = await withReruns(stepOf([FILE], TIMEOUT), 1, async () => again);
    expect([hasPassed(result), result.flaky]).toEqual([false, undefined]);
  });
});
