#!/usr/bin/env node
import { loadProgram } from './cli/program.ts';
import { asServiceUser } from './cli/service.ts';

try {
  await asServiceUser(
    () => loadProgram(process.argv[2]),
    (program) => program.parseAsync(),
  );
} catch (error) {
  // An expected failure is explained by its message. Print the stack trace only for errors that indicate a bug.
  const isBug = !(error instanceof Error) || error instanceof TypeError || error instanceof RangeError;
  console.error(isBug ? error : `pgmm: ${error.message}`);
  process.exitCode = 1;
}
