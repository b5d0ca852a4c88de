import { setTimeout as sleep } from 'node:timers/promises';
import type { LogIndex } from '../../../runtime/ids.ts';
import { ServerConnection, type ConnectionOptions } from '../../../postgres/connection.ts';
import { errorCode } from '../../../postgres/errors.ts';
import { COPY_READER } from '../../../replication/apply/locks/process-kinds.ts';
import { quote } from '../../../runtime/sql-text.ts';
import type { PausedRead } from '../../../replication/commit/commit-pauses.ts';
import { listTables, readEmptyTables, readTables, type SourceTable } from './contents.ts';
import { InvalidText } from './invalid-text.ts';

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
const OUT_OF_MEMORY = '53200';
/** The limit on a reader's nested savepoints. Each takes memory, and slows down the visibility checks of rows. */
const MAX_SAVEPOINTS = 100;

/**
 * Takes a _cut_: a snapshot of each database at the same log index, while commits are paused. A snapshot does not
 * protect against a later TRUNCATE or table rewrite, so every table is also locked in ACCESS SHARE mode.
 *
 * Locking thousands of tables takes too long for the pause. A second connection, the _holder_, therefore locks them
 * before the pause, and is closed when the reader has its own locks. A failed attempt is retried. Rejects with the last
 * attempt's error.
 */
export async function takeCut({ server, databases, pauseCommits }: CutOptions): Promise<Cut> {
  for (let left = ATTEMPTS; ; left--) {
    const readers: ServerConnection[] = [];
    const holders: ServerConnection[] = [];
    try {
      for (const database of databases) {
        readers.push(await connectReader(server, database));
        holders.push(await connectReader(server, database));
      }
      await Promise.all(holders.map(lockAll));
      const { index, found } = await pauseCommits(COMMIT_PAUSE_LIMIT, () => Promise.all(readers.map(exportSnapshot)));
      const cuts = readers.map(async (reader, at): Promise<CutDatabase> => {
        return { name: databases[at], reader, snapshot: found[at], tables: await takeOverLocks(reader, holders[at]) };
      });
      return { index, databases: await Promise.all(cuts) };
    } catch (error) {
      for (const connection of [...readers, ...holders]) connection.destroy();
      if (error instanceof InvalidText) throw error;
      const { message } = error as Error;
      // Each further attempt would fill the lock table again, which makes the statements of clients fail too.
      if (errorCode(error) === OUT_OF_MEMORY)
        throw new Error(`could not lock all tables: ${message}; raise max_locks_per_transaction on the donor`, {
          cause: error,
        });
      if (left <= 1) throw new Error(`could not obtain a snapshot of all databases: ${message}`, { cause: error });
      await sleep(RETRY_DELAY);
    }
  }
}

/** Opens a connection that reads data for a copy. It has no statement timeout, because the receiver may be slow. */
export function connectReader(server: CutOptions['server'], database: string): Promise<ServerConnection> {
  return ServerConnection.connect({
    ...server,
    database,
    applicationName: COPY_READER,
    // PostgreSQL can read back every interval only in this style.
    settings: { lock_timeout: `${LOCK_TIMEOUT}ms`, row_security: 'off', IntervalStyle: 'iso_8601' },
  });
}

const lock = (table: string): string => `LOCK TABLE ONLY ${table} IN ACCESS SHARE MODE`;

async function lockAll(holder: ServerConnection): Promise<void> {
  const tables = await listTables(holder);
  await holder.query(['BEGIN', ...tables.map(({ name }) => lock(name))].join(';'));
}

async function exportSnapshot(reader: ServerConnection): Promise<string> {
  await reader.query('BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY');
  const [[snapshot]] = await reader.query('SELECT pg_catalog.pg_export_snapshot()');
  return snapshot ?? '';
}

/**
 * Locks the snapshot's tables on `reader`, closes `holder`, and returns the tables to copy. Rejects unless `holder` has
 * kept every table locked since the snapshot.
 */
async function takeOverLocks(reader: ServerConnection, holder: ServerConnection): Promise<SourceTable[]> {
  const all = await listTables(reader);
  const tables = await readTables(reader);
  await reader.query(lockStatements(tables, await readEmptyTables(reader)).join(';'));
  const held = new Set(
    (await holder.query(`SELECT relation FROM pg_catalog.pg_locks WHERE pid = ${holder.pid}`)).flat(),
  );
  const created = all.find(({ oid }) => !held.has(oid));
  if (created !== undefined) throw new Error(`table ${created.name} was created meanwhile`);
  await holder.query('ROLLBACK');
  holder.end();
  return tables;
}

/**
 * Returns statements that lock the tables so that they can be unlocked one by one. Each lock follows its own savepoint,
 * and ROLLBACK TO releases it once the table has been read. Beyond MAX_SAVEPOINTS, several tables share a savepoint.
 *
 * ROLLBACK TO also releases all later locks, so the tables are locked in reverse reading order. The tables in `empty`
 * come last: their rows are not copied, so they are needed only until the schema is dumped.
 */
export function lockStatements(tables: readonly SourceTable[], empty: readonly string[]): string[] {
  const locks = tables.map((table, at) => [
    ...(hasSavepoint(at, tables.length) ? [`SAVEPOINT ${savepoint(at)}`] : []),
    ...(table.isLockable ? [lock(`${quote(table.schema)}.${quote(table.name)}`)] : []),
  ]);
  return [...locks.reverse().flat(), `SAVEPOINT ${SCHEMA}`, ...empty.map(lock)];
}

const SCHEMA = 'schema';
const savepoint = (at: number): string => `table_${at}`;
const hasSavepoint = (at: number, tables: number): boolean =>
  (tables - 1 - at) % Math.ceil(tables / MAX_SAVEPOINTS) === 0;

/** Unlocks the tables that are copied without rows. Call it when the schema has been dumped. */
export async function releaseSchema({ reader }: CutDatabase): Promise<void> {
  await reader.query(`ROLLBACK TO ${SCHEMA}`);
}

/** Unlocks a table once all tables of its savepoint have been read. Tables must be released in reading order. */
export async function releaseTable({ reader, tables }: CutDatabase, at: number): Promise<void> {
  if (hasSavepoint(at, tables.length)) await reader.query(`ROLLBACK TO ${savepoint(at)}`);
}
