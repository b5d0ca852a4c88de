import type { LogIndex } from '../../runtime/ids.ts';
import { ServerConnection, type ConnectionOptions } from '../../postgres/connection.ts';
import { COPY_READER } from '../../replication/apply/process-kinds.ts';
import { quote } from '../../runtime/sql-text.ts';
import type { PausedRead } from '../../replication/commit/commit-pauses.ts';
import { readEmptyTables, readTables, type SourceTable } from './contents.ts';

export interface CutOptions {
  readonly server: Omit<ConnectionOptions, 'database' | 'applicationName'>;
  readonly databases: readonly string[];
  /** Pauses this node's commits for at most `limit` milliseconds while the callback runs. */
  readonly pauseCommits: <T>(limit: number, read: () => Promise<T>) => Promise<PausedRead<T>>;
}

/** One database's snapshot within a cut, which is a set of snapshots taken at the same log index. */
export interface CutDatabase {
  readonly name: string;
  /** The connection whose open transaction has exported `snapshot`. */
  readonly reader: ServerConnection;
  readonly snapshot: string;
  /** The tables to copy, in the order in which they must be read. */
  readonly tables: readonly SourceTable[];
}

export interface Cut {
  readonly index: LogIndex;
  readonly databases: readonly CutDatabase[];
}

/** Limits in milliseconds: for the pause of commits while the snapshots are taken, and for each lock wait. */
const COMMIT_PAUSE_LIMIT = 1000;
const LOCK_TIMEOUT = 300;
const ATTEMPTS = 20;
const RETRY_DELAY = 500;

/**
 * Takes a _cut_: a snapshot of each database at the same log index, while commits are paused. A snapshot does not
 * protect against a later TRUNCATE or table rewrite, so every table is also locked in ACCESS SHARE mode during the
 * pause. An attempt that takes too long is retried. Rejects with the last attempt's error.
 */
export async function takeCut(options: CutOptions): Promise<Cut> {
  for (let left = ATTEMPTS; ; left--) {
    const readers: ServerConnection[] = [];
    try {
      for (const database of options.databases) readers.push(await connectReader(options.server, database));
      const { index, found } = await options.pauseCommits(COMMIT_PAUSE_LIMIT, () =>
        Promise.all(readers.map((reader, at) => begin(reader, options.databases[at]))),
      );
      return { index, databases: found };
    } catch (error) {
      for (const reader of readers) reader.destroy();
      const { message } = error as Error;
      if (left <= 1) throw new Error(`could not obtain a snapshot of all databases: ${message}`, { cause: error });
      await new Promise((resolve) => setTimeout(resolve, RETRY_DELAY));
    }
  }
}

/** Opens a connection that reads data for a copy. It has no statement timeout, because the receiver may be slow. */
export function connectReader(server: CutOptions['server'], database: string): Promise<ServerConnection> {
  return ServerConnection.connect({
    ...server,
    database,
    applicationName: COPY_READER,
    settings: { lock_timeout: `${LOCK_TIMEOUT}ms`, row_security: 'off' },
  });
}

async function begin(reader: ServerConnection, name: string): Promise<CutDatabase> {
  await reader.query('BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY');
  const [[snapshot]] = await reader.query('SELECT pg_catalog.pg_export_snapshot()');
  const tables = await readTables(reader);
  await reader.query(lockStatements(tables, await readEmptyTables(reader)).join(';'));
  return { name, reader, snapshot: snapshot ?? '', tables };
}

/**
 * Returns statements that lock the tables so that they can be unlocked one by one. Each lock follows its own savepoint,
 * and ROLLBACK TO releases it once the table has been read.
 *
 * ROLLBACK TO also releases all later locks, so the tables are locked in reverse reading order. The tables in `empty`
 * come last: their rows are not copied, so they are needed only until the schema is dumped.
 */
export function lockStatements(tables: readonly SourceTable[], empty: readonly string[]): string[] {
  const lock = (table: string) => `LOCK TABLE ONLY ${table} IN ACCESS SHARE MODE`;
  const locks = tables.map((table, at) => [
    `SAVEPOINT ${savepoint(at)}`,
    ...(table.isLockable ? [lock(`${quote(table.schema)}.${quote(table.name)}`)] : []),
  ]);
  return [...locks.reverse().flat(), `SAVEPOINT ${SCHEMA}`, ...empty.map(lock)];
}

const SCHEMA = 'schema';
const savepoint = (at: number): string => `table_${at}`;

/** Unlocks the tables that are copied without rows. Call it when the schema has been dumped. */
export async function releaseSchema({ reader }: CutDatabase): Promise<void> {
  await reader.query(`ROLLBACK TO ${SCHEMA}`);
}

/** Unlocks a table that has been read. Tables must be released in reading order. */
export async function releaseTable({ reader }: CutDatabase, at: number): Promise<void> {
  await reader.query(`ROLLBACK TO ${savepoint(at)}`);
}
