import { execFileSync, spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { buildExposing } from '../support/builds.ts';
import { makeTempDir, removeTempDir } from '../support/temp-dir.ts';

const dir = makeTempDir('a build');
let main: string;

beforeAll(async () => {
  main = await buildExposing(['consensus/core/invariant.ts'], dir);
});
afterAll(() => removeTempDir(dir));

/** Runs the built program, and returns the value of `expression` at its exit. */
function atExit(words: readonly string[], expression: string): string {
  const script = `import { invariant } from './dist/consensus/core/invariant.js';
    process.on('exit', () => { try { console.log('RESULT', ${expression}) } catch (e) { console.log('RESULT', e) } });
    process.execArgv = [];
    await import('./dist/main.js');`;
  const args = ['--input-type=module', '-e', script, main, ...words];
  return execFileSync(process.execPath, args, { cwd: dir, encoding: 'utf8' }).split('RESULT ')[1];
}

it('names the source file and its line in a stack trace', () => {
  const [, file, line] = /at invariant \((.*):(\d+)\)/.exec(atExit(['--version'], `invariant(false, 'x')`))!;
  expect(file).toBe('src/consensus/core/invariant.ts');
  expect(readFileSync(file, 'utf8').split('\n')[Number(line) - 1]).toContain('throw new');
});

it.each([
  [['--version'], ['commander']],
  [
    ['status', '--help'],
    ['commander', 'damerau-levenshtein', 'follow-redirects', 'yaml', 'zod'],
  ],
])('loads only the packages that %j needs', (words, packages) => {
  const sources = atExit(words, '[...pgmmSourceLines.values()].flatMap(JSON.parse).map((one) => one.file).join()');
  expect(new Set(sources.match(/(?<=node_modules\/)[^/]+/g))).toEqual(new Set(packages));
});

it('refuses an older Node.js at once', () => {
  const older = `data:text/javascript,Object.defineProperty(process.versions, 'node', { value: '26.3.12' })`;
  const { status, stderr } = spawnSync(process.execPath, ['--import', older, 'bin/pgmm.js', '--version']);
  expect([status, String(stderr)]).toEqual([1, expect.stringMatching(/^pgmm needs Node\.js 26\.4\.0 or newer/)]);
});
