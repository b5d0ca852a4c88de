import { execFileSync } from 'node:child_process';
import { cpSync, existsSync, mkdirSync, symlinkSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { bundle, ENTRY_POINTS } from '../../packaging/bundle.mjs';

const COPY_SQL = 'packaging/copy-sql.mjs';

/** The build uses the current dependencies, so that it needs no network. */
async function buildIn(dir: string, entryPoints: readonly string[]): Promise<string> {
  symlinkSync(resolve('node_modules'), join(dir, 'node_modules'));
  await bundle(dir, entryPoints);
  if (existsSync(join(dir, COPY_SQL))) execFileSync(process.execPath, [COPY_SQL], { cwd: dir });
  return join(dir, 'dist/main.js');
}

/** Builds a released commit in an empty directory, and returns its dist/main.js. */
export async function buildCommit(commit: string, dir: string): Promise<string> {
  const archive = join(dir, 'source.tar');
  execFileSync('git', ['archive', '--output', archive, commit]);
  execFileSync('tar', ['-xf', archive, '-C', dir]);
  // The releases up to 0.10 use an interface of tar that version 8 lacks.
  mkdirSync(join(dir, 'src/node_modules'));
  symlinkSync(resolve('node_modules/tar-7'), join(dir, 'src/node_modules/tar'));
  // Older releases lack some of the entry points.
  const present = ENTRY_POINTS.filter((file) => existsSync(join(dir, 'src', file)));
  return await buildIn(dir, present);
}

/** Builds the current source in an empty directory, such that a test can import and alter the given modules. */
export async function buildExposing(modules: readonly string[], dir: string): Promise<string> {
  for (const path of ['src', 'package.json', 'tsconfig.json', 'config.schema.json', COPY_SQL])
    cpSync(path, join(dir, path), { recursive: true });
  return await buildIn(dir, [...ENTRY_POINTS, ...modules]);
}
