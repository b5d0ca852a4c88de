import { execFileSync } from 'node:child_process';
import { cpSync, existsSync, mkdirSync, readdirSync, symlinkSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { bundle, ENTRY_POINTS } from '../../packaging/bundle.mjs';

const COPY_SQL = 'packaging/copy-sql.mjs';

/** Releases up to 0.10 cannot use the current versions of these packages. package.json has theirs under an alias. */
const CHANGED_PACKAGES = ['libpg-query', 'tar'];

/** The build uses the installed packages, so that it needs no network. */
async function buildIn(dir: string, entryPoints: readonly string[], older: readonly string[] = []): Promise<string> {
  mkdirSync(join(dir, 'node_modules'));
  for (const name of readdirSync('node_modules'))
    symlinkSync(resolve('node_modules', older.includes(name) ? `${name}-0.10` : name), join(dir, 'node_modules', name));
  await bundle(dir, entryPoints);
  if (existsSync(join(dir, COPY_SQL))) execFileSync(process.execPath, [COPY_SQL], { cwd: dir });
  return join(dir, 'dist/main.js');
}

/** Builds a released commit in an empty directory, and returns its dist/main.js. */
export async function buildCommit(commit: string, dir: string): Promise<string> {
  const archive = join(dir, 'source.tar');
  execFileSync('git', ['archive', '--output', archive, commit]);
  execFileSync('tar', ['-xf', archive, '-C', dir]);
  // Older releases lack some of the entry points.
  const present = ENTRY_POINTS.filter((file) => existsSync(join(dir, 'src', file)));
  return await buildIn(dir, present, CHANGED_PACKAGES);
}

/** Builds the current source in an empty directory, such that a test can import and alter the given modules. */
export async function buildExposing(modules: readonly string[], dir: string): Promise<string> {
  for (const path of ['src', 'package.json', 'tsconfig.json', 'config.schema.json', COPY_SQL])
    cpSync(path, join(dir, path), { recursive: true });
  return await buildIn(dir, [...ENTRY_POINTS, ...modules]);
}
