import { execFileSync } from 'node:child_process';
import { existsSync, mkdirSync, symlinkSync, writeFileSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import { build } from 'esbuild';

const RELATIVE_IMPORT = /((?:from |import |import\()"\.[^"]*)\.ts"/g;
const COPY_SQL = 'packaging/copy-sql.mjs';

/**
 * Builds a commit in an empty directory, and returns its dist/main.js. The build uses the current dependencies, so that
 * it needs no network, and esbuild, which is much faster than tsc.
 */
export async function buildCommit(commit: string, dir: string): Promise<string> {
  const archive = join(dir, 'source.tar');
  execFileSync('git', ['archive', '--output', archive, commit]);
  execFileSync('tar', ['-xf', archive, '-C', dir]);
  symlinkSync(resolve('node_modules'), join(dir, 'node_modules'));
  const { outputFiles } = await build({
    absWorkingDir: dir,
    entryPoints: ['src/**/*.ts', 'src/**/*.js'],
    outbase: 'src',
    outdir: 'dist',
    target: 'node20',
    logLevel: 'error',
    write: false,
  });
  for (const { path, text } of outputFiles) {
    mkdirSync(dirname(path), { recursive: true });
    writeFileSync(path, text.replace(RELATIVE_IMPORT, '$1.js"'));
  }
  if (existsSync(join(dir, COPY_SQL))) execFileSync(process.execPath, [COPY_SQL], { cwd: dir });
  return join(dir, 'dist/main.js');
}
