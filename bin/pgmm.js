#!/usr/bin/env node
// The entry point of `pgmm`. An installation from a git URL is built by the npm script `prepare`. If npm ran with
// scripts disabled, this file reports that the build is missing.
import { existsSync } from 'node:fs';

const program = new URL('../dist/main.js', import.meta.url);
if (existsSync(program)) await import(program.href);
else {
  process.stderr
    .write(`pgmm is not built: ${program.pathname} is missing. In a clone, run \`npm ci && npm run build\`; from a git URL, install it
with --ignore-scripts=false, or install the package that \`npm pack\` makes in a clone.
`);
  process.exitCode = 1;
}
