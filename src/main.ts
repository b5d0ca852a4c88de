#!/usr/bin/env node
import { loadProgram } from './cli/program.ts';
import { asServiceUser } from './cli/service.ts';

try {
  await asServiceUser(
    () => loadProgram(process.argv[2]),
    (program) => program.parseAsync(),
  );
} catch (error) {
  // What a command could not do is said in its message; where in the program that was is of use for a mistake of the
  // program's only.
  const isMistake = !(error instanceof Error) || error instanceof TypeError || error instanceof RangeError;
  console.error(isMistake ? error : `pgmm: ${error.message}`);
  process.exitCode = 1;
}
