#!/usr/bin/env node
// The entry point of `pgmm`. An installation from a git URL is built by the npm script `prepare`. If npm ran with
// scripts disabled, this file reports that the build is missing.
import { existsSync, readFileSync } from 'node:fs';

const { engines } = JSON.parse(readFileSync(new URL('../package.json', import.meta.url), 'utf8'));
const oldestNode = engines.node.replace('>=', '');
const program = new URL('../dist/main.js', import.meta.url);
// npm only warns about an older Node.js, under which the proxy would fail at some later time.
if (process.versions.node.localeCompare(oldestNode, 'en', { numeric: true }) < 0) {
  process.stderr.write(`pgmm needs Node.js ${oldestNode} or newer, but ${process.execPath} is ${process.version}\n`);
  process.exitCode = 1;
} else if (existsSync(program)) await import(program.href);
else {
  process.stderr
    .write(`pgmm is not built: ${program.pathname} is missing. In a clone, run \`npm ci && npm run build\`; from a git URL, install it
with --ignore-scripts=false, or install the package that \`npm pack\` makes in a clone.
`);
  process.exitCode = 1;
}
