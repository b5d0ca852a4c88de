import { describe } from 'vitest';
import { has } from '../support/programs.ts';
import { RELEASES } from '../support/releases.ts';
import { describeRelease } from './releases/suite.ts';

describe.runIf(has('all releases in git'))('the first three releases', () => {
  for (const release of RELEASES.slice(0, 3)) describeRelease(release);
});
