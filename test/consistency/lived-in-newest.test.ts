import { describe } from 'vitest';
import { canAge } from '../support/lived-in/age.ts';
import { testedBin } from '../support/postgres.ts';
import { testLivedIn } from './lived-in.ts';

describe.runIf(canAge(testedBin))('an aged cluster of the newest PostgreSQL', () => testLivedIn(testedBin));
