/**
 * The steps of .ci/full. The first argument is the program directory of a PostgreSQL with client tools and pgvector.
 * Further arguments select test files.
 */
import { relative } from 'node:path';
import { requirePrograms } from '../support/programs.ts';
import { ALL_FILES, isInGate, isInNpmTest } from './files.ts';
import type { StepResult } from './results.ts';
import { runStep, vitestStep } from './step.ts';
import { finish } from './summary.ts';

const [postgresBin, ...named] = process.argv.slice(2);
const files = named.length === 0 ? ALL_FILES : named.map((file) => relative('.', file));

// The files that .ci/run also runs use the same PostgreSQL as they do there.
const steps = [
  vitestStep('files of npm test', files.filter(isInNpmTest)),
  vitestStep(
    'safety files',
    files.filter((file) => isInGate(file) && !isInNpmTest(file)),
  ),
  vitestStep(
    'other files',
    files.filter((file) => !isInGate(file)),
    { PGMM_TEST_POSTGRES_BIN: postgresBin },
  ),
];

requirePrograms();
const results: StepResult[] = [];
for (const step of steps) if (step.files?.length !== 0) results.push(await runStep(step));
finish(results, '.ci/full');
