import { describe } from 'vitest';
import { DEBIAN_BIN, has } from '../support/programs.ts';
import { testLivedIn } from './lived-in.ts';

describe.runIf(has('postgresql-15'))('an aged cluster of the oldest PostgreSQL', () => testLivedIn(DEBIAN_BIN));
