#!/usr/bin/env node
import { loadProgram } from './cli/program.ts';
import { asServiceUser } from './cli/service.ts';
import { isBug } from './runtime/errors.ts';
import { lookUpNamesWith } from './runtime/name-lookups.ts';
import { Resolver } from './runtime/resolver.ts';
import { showSourcesInStackTraces } from './runtime/stack-traces.ts';

showSourcesInStackTraces();
lookUpNamesWith(new Resolver().lookup);
try {
  await asServiceUser(
    () => loadProgram(process.argv[2]),
    (program) => program.parseAsync(),
  );
} catch (error) {
  console.error(isBug(error) ? error : `pgmm: ${(error as Error).message}`);
  process.exitCode = 1;
}
