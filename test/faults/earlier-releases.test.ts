import { describe } from 'vitest';
import { has } from '../support/programs.ts';
import { RELEASES } from '../support/releases.ts';
import { describeRelease } from './releases/suite.ts';

describe.runIf(has('all releases in git'))('earlier releases', () => {
  for (const release of RELEASES.slice(3, -1)) describeRelease(release);
});
