import { spawnSync, type SpawnSyncReturns } from 'node:child_process';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';

it('the Debian package needs the licence texts of Node.js and of every npm package', () => {
  const root = mkdtempSync(join(tmpdir(), 'licences-'));
  onTestFinished(() => rmSync(root, { recursive: true }));
  const write = (path: string, text: string): void => {
    mkdirSync(dirname(join(root, path)), { recursive: true });
    writeFileSync(join(root, path), text);
  };
  const collect = (): SpawnSyncReturns<string> =>
    spawnSync(process.execPath, ['packaging/debian/copyright.mjs', root, join(root, 'bin/node')], { encoding: 'utf8' });
  const nested = 'node_modules/a/node_modules/@b/c';
  write(`${nested}/package.json`, '{ "name": "@b/c", "version": "1.0.0", "license": "MIT" }');
  write(`${nested}/README.md`, '# License\nMIT');
  const refused = collect();
  expect(refused.status).toBe(1);
  expect(refused.stderr).toMatch(/text of Node\.js.*text of @b\/c 1\.0\.0/s);

  write('LICENSE', 'Node.js is licensed like this');
  write(`${nested}/LICENSE.md`, 'The terms of c');
  write('node_modules/ffi-rs/package.json', '{ "name": "ffi-rs" }');
  write('node_modules/ffi-rs/LICENSE', 'The terms of ffi-rs');
  const accepted = collect();
  expect(accepted.status).toBe(0);
  expect(accepted.stdout).toMatch(/licensed like this.*The terms of c.*libffi, the C library/s);
});
