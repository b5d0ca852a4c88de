import { execSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { secondsOf, shards } from '../../runner/durations.ts';
import { ALL_FILES } from '../../runner/files.ts';
import { Progress, testedState } from '../../runner/progress.ts';
import { has } from '../../support/programs.ts';
import { makeTempDir, removeTempDir } from '../../support/temp-dir.ts';

let dir: string;
beforeEach(() => void (dir = makeTempDir('progress')));
afterEach(() => removeTempDir(dir));

it('omits only the files whose last run has passed, and remembers their failures', () => {
  const report = (outcomes: Record<string, boolean>, ...problems: string[]) => {
    const files = Object.entries(outcomes).map(([file, passes]) => ({ file, failures: passes ? [] : [{}] }));
    writeFileSync(new Progress(dir).nextReport(), JSON.stringify({ files, problems }));
  };
  report({ steady: true, mended: false, broken: true, unselected: true });
  report({ mended: true, broken: false });
  report({ doubtful: true }, 'a worker has died');
  const files = ['steady', 'mended', 'broken', 'doubtful', 'new'];
  expect(new Progress(dir).passed(files).map(({ file }) => file)).toEqual(['steady', 'mended']);
  expect(new Progress(dir).flaky(files).map(({ file }) => file)).toEqual(['mended']);
});

it.runIf(has('git'))('does not resume after a commit, an edit, a new file or another seed', () => {
  const commit = 'git add . && git -c user.name=t -c user.email=t@t -c commit.gpgsign=false commit -qm t';
  const states = [`git init -q; echo 1 >a; ${commit}`, 'echo 2 >a', 'echo 1 >b', 'echo 2 >b', commit].map((change) => {
    execSync(change, { cwd: dir });
    return testedState(dir);
  });
  expect(testedState(dir)).toBe(states.at(-1));
  vi.stubEnv('PGMM_TEST_SEED', 'another');
  expect(new Set([...states, testedState(dir)]).size).toBe(6);
});

it.each([2, 5])('puts each file into one of %i shards of equal duration', (count) => {
  const parts = shards(ALL_FILES, count);
  expect(parts.flat().sort()).toEqual(ALL_FILES.toSorted());
  expect(shards(ALL_FILES.toReversed(), count)).toEqual(parts);
  const seconds = parts.map((files) => files.reduce((sum, file) => sum + secondsOf(file), 0));
  expect(Math.max(...seconds) / Math.min(...seconds)).toBeLessThan(1.05);
});
