import { execFile } from 'node:child_process';
import { existsSync, mkdirSync, renameSync, rmSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';
import { findBinaries } from '../../src/cli/dev/binaries.ts';
import { errorCode } from '../../src/cli/dev/dev-error.ts';
import { PostgresServer } from '../../src/cli/dev/postgres-server.ts';
import { runUser } from '../../src/cli/dev/run-user.ts';

/** The number of copies that this test file has taken, by directory of programs. */
const taken = new Map<string, number>();

/**
 * Creates a data directory by copying one that initdb made earlier in the run, which takes a tenth of the time. The
 * n-th server of each test file is a copy of the n-th template, so the servers of one file have different system
 * identifiers. Outside a test run there are no templates, and initdb runs.
 */
export async function copyDataDirectory(bin: string, dataDir: string): Promise<void> {
  const templates = process.env['PGMM_TEST_TEMPLATES'];
  mkdirSync(dirname(dataDir), { recursive: true });
  if (templates === undefined) {
    await initdb(bin, dataDir);
    return;
  }
  const number = (taken.get(bin) ?? 0) + 1;
  taken.set(bin, number);
  const template = join(templates, `${bin.replaceAll(/\W/g, '_')}-${number}`);
  if (!existsSync(template)) await createTemplate(bin, template);
  await promisify(execFile)('cp', ['-Rp', template, dataDir]);
}

/** Runs statements, one on each line, on a server that is not running. Returns the values of all result rows. */
export async function inSingleUserMode(
  bin: string,
  dataDir: string,
  sql: string,
  database = 'postgres',
): Promise<string[]> {
  const user = runUser();
  const { postgres } = await findBinaries({ bin, user, print: console.log });
  const options = ['--single', '-F', '--exit-on-error=on', '--config-file=/dev/null', '-D', dataDir, database];
  const running = promisify(execFile)(postgres, options, { cwd: dataDir, uid: user?.uid, gid: user?.gid });
  running.child.stdin?.end(`${sql}\n`);
  return [...(await running).stdout.matchAll(/ = "(.*)"\t\(typeid/g)].map(([, value]) => value);
}

/** Creates an ordinary role that owns database `postgres`, in a server that is not running. */
export async function createOwner(bin: string, dataDir: string, role: string): Promise<void> {
  await inSingleUserMode(bin, dataDir, `CREATE ROLE ${role} LOGIN\nALTER DATABASE postgres OWNER TO ${role}`);
}

async function initdb(bin: string, dataDir: string): Promise<void> {
  const user = runUser();
  const binaries = await findBinaries({ bin, user, print: console.log });
  const unused = { logFile: '', port: 0, socketDir: undefined, settings: {} };
  await new PostgresServer({ name: dataDir, binaries, user, dataDir, ...unused }).init();
}

async function createTemplate(bin: string, template: string): Promise<void> {
  const dataDir = `${template}.${process.pid}`;
  await initdb(bin, dataDir);
  try {
    renameSync(dataDir, template);
  } catch (error) {
    // Another test file created the same template in the meantime.
    if (errorCode(error) !== 'ENOTEMPTY') throw error;
    rmSync(dataDir, { recursive: true });
  }
}
