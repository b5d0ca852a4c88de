/** Fails if a test would be skipped because this machine lacks a program. */
import { missing } from '../test/support/programs.ts';

for (const need of missing()) {
  process.stderr.write(`the tests need ${need}, which this machine lacks\n`);
  process.exitCode = 1;
}
