/** Gives every property test the seed of the run. Without one, fast-check draws a seed from the clock. */
import * as fc from 'fast-check';
import { seedFrom } from '../seed.ts';

fc.configureGlobal({ seed: seedFrom('PGMM_FUZZ_SEED') });
