import { isUtf8 } from 'node:buffer';
import { execFile } from 'node:child_process';
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import type { ServerConnection } from '../../../postgres/connection.ts';
import { programEnvironment } from '../../../postgres/environment.ts';
import { InvalidText } from './invalid-text.ts';
import type { DumpTools } from './tools.ts';

/** The libpq environment variables with which pg_dump connects to the server. */
export type LibpqEnvironment = Readonly<Record<string, string>>;

/** The statements that create a database's objects, split into those to run before and after loading its rows. */
export interface SchemaDump {
  readonly before: string;
  readonly after: string;
}

/** The maximum size of a dump in bytes, and the milliseconds that pg_dump waits for a lock. */
const MAX_OUTPUT = 512 * 1024 * 1024;
const LOCK_WAIT = 5000;
/** Tablespace assignments are not copied, because each node has its own tablespaces. */
const OMIT_OPTIONS = ['--no-tablespaces'];

/**
 * Dumps the schema of a database as of an exported snapshot, whose transaction must stay open meanwhile. `signal`
 * aborts the dump. Rejects with the error output of pg_dump or pg_restore.
 */
export async function dumpSchema(
  tools: DumpTools,
  environment: LibpqEnvironment,
  { database, snapshot, signal }: { database: string; snapshot: string; signal: AbortSignal },
  reader: ServerConnection,
): Promise<SchemaDump> {
  const [[encoding]] = await reader.query('SHOW server_encoding');
  const directory = await mkdtemp(join(tmpdir(), 'pgmm-copy-'));
  const archive = join(directory, 'archive');
  const list = join(directory, 'list');
  const run = async (program: string, args: readonly string[]): Promise<Buffer> => {
    const output = await runTool(program, args, { ...environment, PGDATABASE: database }, signal);
    return reader.codec?.toUtf8(output) ?? output;
  };
  try {
    await run(tools.dump, [
      ...['--format=custom', '--compress=0', '--schema-only', '--exclude-schema=multimaster'],
      ...[`--encoding=${encoding}`, '--no-password', ...OMIT_OPTIONS],
      ...[`--snapshot=${snapshot}`, `--lock-wait-timeout=${LOCK_WAIT}`, `--file=${archive}`],
    ]);
    await writeFile(list, wantedEntries((await run(tools.restore, ['--list', archive])).toString()));
    const section = async (name: string) =>
      withoutRestriction(
        decodeScript(
          database,
          await run(tools.restore, [`--section=${name}`, `--use-list=${list}`, '--file=-', ...OMIT_OPTIONS, archive]),
        ),
      );
    return { before: await section('pre-data'), after: await section('post-data') };
  } finally {
    await rm(directory, { recursive: true, force: true });
  }
}

/** Decodes a dump's script. If it is not valid UTF-8, the error names the object from the heading of its entry. */
function decodeScript(database: string, script: Buffer): string {
  if (isUtf8(script)) return script.toString();
  const entries = script.toString('latin1').split('\n-- Name: ');
  const invalid = entries.map((entry) => Buffer.from(entry, 'latin1')).find((entry) => !isUtf8(entry));
  throw new InvalidText(`object ${String(invalid).split(/[;\n]/, 1)[0]} in database "${database}"`);
}

async function runTool(
  program: string,
  args: readonly string[],
  environment: LibpqEnvironment,
  signal: AbortSignal,
): Promise<Buffer> {
  try {
    const env = programEnvironment({ ...environment, LC_ALL: 'C' });
    const { stdout } = await promisify(execFile)(program, args, {
      env,
      signal,
      maxBuffer: MAX_OUTPUT,
      encoding: 'buffer',
    });
    return stdout;
  } catch (error) {
    const { stderr = '', message } = error as Error & { stderr?: Buffer };
    const errorOutput = stderr.toString().trim();
    throw new Error(errorOutput === '' ? message : `${program}: ${errorOutput}`, { cause: error });
  }
}

/**
 * Filters the output of `pg_restore --list`. It removes the proxy's event triggers and publication, and the internal
 * constraint triggers of partitions. pg_dump lists those constraint triggers if the proxy has enabled them for replay.
 * Their entries cannot be restored on another node, because the triggers' names contain the donor's OIDs.
 */
export function wantedEntries(list: string): string {
  const unwanted = [
    / EVENT TRIGGER - multimaster_\d/,
    / (COMMENT|ACL) - EVENT TRIGGER multimaster_\d/,
    / PUBLICATION - pgmm /,
    / TRIGGER .* (PK|Unique|RI)_ConstraintTrigger_/,
  ];
  return list
    .split('\n')
    .filter((line) => line.startsWith(';') || !unwanted.some((pattern) => pattern.test(line)))
    .join('\n');
}

/** Removes the psql commands `\restrict` and `\unrestrict`, which newer releases put around a dump. */
export function withoutRestriction(script: string): string {
  const key = /^\\restrict (\S+)$/m.exec(script)?.[1];
  if (key === undefined) return script;
  return script.replace(`\\restrict ${key}\n`, '').replace(`\\unrestrict ${key}\n`, '');
}
