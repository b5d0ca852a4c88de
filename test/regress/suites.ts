import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { chmodSync, cpSync, existsSync, mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

/** The folders of src/test in PostgreSQL's source, with their drivers and schedules. */
export const SUITES = {
  regress: { driver: 'pg_regress', schedule: 'parallel_schedule' },
  isolation: { driver: 'pg_isolation_regress', schedule: 'isolation_schedule' },
} as const;
export type Suite = keyof typeof SUITES;

/** The seconds after which a test's client is ended, so that the test differs instead of stopping the run. */
const TEST_TIMEOUT = 900;
/** Makes the isolation tester cancel a step after six seconds. The variable's name depends on the version. */
const STEP_TIMEOUT = { PGISOLATIONTIMEOUT: '6', PG_TEST_TIMEOUT_DEFAULT: '3' };

export const pgConfig = (bin: string, option: string): string =>
  execFileSync(join(bin, 'pg_config'), [option], { encoding: 'utf8' }).trim();

export function scheduledTests(tree: string, suite: Suite): string[] {
  const schedule = readFileSync(join(tree, 'src/test', suite, SUITES[suite].schedule), 'utf8');
  return [...schedule.matchAll(/^test: (.*)/gm)].flatMap(([, names]) => names.trim().split(/\s+/));
}

/** Copies the suites to a directory that the servers can read, and builds the C functions that the tests load. */
export function prepareSuites(tree: string, bin: string, directory: string): void {
  for (const suite of Object.keys(SUITES)) {
    cpSync(join(tree, 'src/test', suite), join(directory, suite), { recursive: true });
    // The servers write files to both.
    mkdirSync(join(directory, suite, 'results'), { recursive: true });
    for (const path of [suite, `${suite}/results`]) chmodSync(join(directory, path), 0o777);
  }
  const headers = pgConfig(bin, '--includedir-server');
  if (!existsSync(join(headers, 'postgres.h')))
    throw new Error(`${headers} lacks the server's headers, which Debian has in postgresql-server-dev`);
  const source = join(directory, 'regress/regress.c');
  // The headers of conda-forge include this file, which glibc has merged into locale.h.
  writeFileSync(join(directory, 'xlocale.h'), '');
  const includes = ['-I', headers, '-I', pgConfig(bin, '--includedir'), '-idirafter', directory];
  execFileSync('cc', ['-shared', '-fPIC', '-D_GNU_SOURCE', ...includes, '-o', join(directory, 'regress.so'), source]);
  for (const library of ['refint.so', 'autoinc.so'])
    symlinkSync(join(pgConfig(bin, '--pkglibdir'), library), join(directory, library));
}

export interface SuiteRun {
  readonly suite: Suite;
  readonly tests: readonly string[];
  readonly bin: string;
  /** The directory of `prepareSuites`. */
  readonly directory: string;
  /** The URI of a proxy. */
  readonly uri: string;
}

/** Runs the tests one at a time in a new database, and returns the text of regression.diffs. */
export async function runSuite({ suite, tests, bin, directory, uri }: SuiteRun): Promise<string> {
  const { hostname, port, username } = new URL(uri);
  const driver = join(pgConfig(bin, '--pkglibdir'), 'pgxs/src/test', suite, SUITES[suite].driver);
  const files = join(directory, suite);
  const options = {
    host: hostname,
    port,
    user: username,
    bindir: bin,
    dlpath: directory,
    inputdir: files,
    outputdir: files,
    launcher: `timeout ${TEST_TIMEOUT}`,
  };
  const words = Object.entries(options).map(([name, value]) => `--${name}=${value}`);
  // A server may have to overwrite a file that psql has created under another user.
  const umask = process.umask(0);
  const child = spawn(driver, [...words, '--no-locale', ...tests], {
    stdio: ['ignore', 'inherit', 'inherit'],
    env: { ...process.env, ...STEP_TIMEOUT },
  });
  process.umask(umask);
  // The status is 1 if a test differs, and 2 if the driver has failed.
  const [status] = (await once(child, 'exit')) as [number | null];
  if (status !== 0 && status !== 1) throw new Error(`${SUITES[suite].driver} has failed with status ${status}`);
  return status === 0 ? '' : readFileSync(join(files, 'regression.diffs'), 'utf8');
}
