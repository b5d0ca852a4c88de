import { describe } from 'vitest';
import { has } from '../support/programs.ts';
import { RELEASES } from '../support/releases.ts';
import { describeRelease } from './releases/suite.ts';

describe.runIf(has('the last release in git', 'postgresql-15'))('the last release', () => {
  for (const release of RELEASES.slice(-1)) describeRelease(release);
});
