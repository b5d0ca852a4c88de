import { COMPARE_EXACTLY } from '../../catalog/sql/fragments.ts';
import type { Proof } from '../../cluster/bypassed-tables.ts';
import { readCommitted } from '../comparison/verify/snapshot.ts';
import type { ControlClient } from '../../postgres/control-client.ts';
import { literal } from '../../runtime/sql-text.ts';
import { MAX_BYTES, MAX_ROWS, sizeOf, TOO_LARGE, type Row, type Table, type TableChange } from './protocol.ts';
import { READ, type RowQuery } from './row-queries.ts';

const TABLES = `
SELECT multimaster.repair_describe(t.name::regclass) AS table
FROM (SELECT DISTINCT multimaster.repair_tables(n) COLLATE "C" FROM unnest($1::text[]) n) t (name) ORDER BY t.name`;

/**
 * Reads the WAL position, and commits a transaction with a new XID. A later snapshot then shows every transaction that
 * had committed up to that position, or lists it as running.
 */
const POSITION = 'SELECT pg_current_wal_insert_lsn()::text AS lsn, pg_current_xact_id()';
/**
 * Waits for the commits that are in the WAL, but stay invisible until a synchronous standby confirms them. The list of
 * running transactions does not suffice, because a table's alarm has only the XID of its last bypass.
 */
const AWAIT_STANDBY = `DO $$
DECLARE
  waiting integer;
BEGIN
  FOR attempt IN 1..100 LOOP
    SELECT pid INTO waiting FROM pg_stat_activity
    WHERE datname = current_database() AND wait_event = 'SyncRep' AND coalesce(query_start < now(), true);
    IF NOT FOUND THEN RETURN; END IF;
    PERFORM pg_sleep(0.05), pg_stat_clear_snapshot();
  END LOOP;
  RAISE object_in_use USING MESSAGE = format(
    'process %s is waiting for a synchronous standby: run the command again when it has committed', waiting);
END $$`;
const RUNNING = 'SELECT x::xid::text AS xid FROM pg_snapshot_xip(pg_current_snapshot()) x';

/** One comparison on this node: its snapshot, its tables, and the differences that the command has found in them. */
export class Round {
  readonly startedAt = new Date().toISOString();
  /** Whether the rows' hashes cover the exact text of their values. */
  isExact = false;
  readonly #client: ControlClient;
  readonly #lsn: string;
  readonly #changes = new Map<string, TableChange>();
  #running: number[] = [];
  /** A log index at or after that of the snapshot. */
  #index = 0;
  #hasAllTables = false;
  #rows = 0;
  #bytes = 0;

  private constructor(client: ControlClient, lsn: string) {
    this.#client = client;
    this.#lsn = lsn;
  }

  /** Must be called before the snapshot is taken. */
  static async begin(client: ControlClient): Promise<Round> {
    await client.ask(`SET client_connection_check_interval = '1s'`);
    const [{ lsn }] = (await client.ask<{ lsn: string }>(POSITION)).rows;
    await client.ask(AWAIT_STANDBY);
    return new Round(client, lsn);
  }

  async compareExactly(): Promise<void> {
    await this.#client.ask(COMPARE_EXACTLY);
    this.isExact = true;
  }

  /** Imports a snapshot, and describes the named tables in it. Null stands for all tables. */
  async open(snapshot: string, names: readonly string[] | null): Promise<Table[]> {
    this.#index = (await readCommitted(this.#client)).highest;
    await this.#client.ask(`BEGIN ISOLATION LEVEL REPEATABLE READ; SET TRANSACTION SNAPSHOT ${literal(snapshot)}`);
    this.#running = (await this.#ask<{ xid: string }>(RUNNING, [])).map(({ xid }) => Number(xid));
    for (const { table } of await this.#ask<{ table: Table }>(TABLES, [names ?? [null]]))
      this.#changes.set(table.name, { table, deleted: [], inserted: [] });
    this.#hasAllTables = names === null;
    return this.tables;
  }

  get tables(): Table[] {
    return [...this.#changes.values()].map(({ table }) => table);
  }

  get changes(): TableChange[] {
    return [...this.#changes.values()].filter(({ deleted, inserted }) => deleted.length + inserted.length > 0);
  }

  async read<Result>(table: string, { sql, result }: RowQuery<Result>): Promise<Result> {
    const [{ answer }] = await this.#ask<{ answer: unknown }>(READ, [this.#find(table).table.name, sql]);
    return result.parse(answer);
  }

  /** Adds rows to those that the repair will delete or insert. */
  add(table: string, list: 'deleted' | 'inserted', rows: readonly Row[]): void {
    const change = this.#find(table);
    for (const row of rows) {
      if (row.fields.length !== change.table.columns.length) throw new Error(`a row of ${table} has other columns`);
      this.#bytes += sizeOf(row);
      if (++this.#rows > MAX_ROWS || this.#bytes > MAX_BYTES) throw new Error(TOO_LARGE);
      change[list].push(row);
    }
  }

  /** Whether this node's sequence may still return one of the numbers. */
  async mayRepeat(sequence: string, numbers: readonly string[]): Promise<boolean> {
    const sql = 'SELECT WHERE multimaster.repair_may_repeat($1, $2)';
    return (await this.#ask(sql, [sequence, numbers])).length > 0;
  }

  /** Returns what this round proves if its tables are equal on all nodes. */
  proofs(key: string): Proof[] {
    const oids = this.#hasAllTables ? [null] : this.tables.map(({ oid }) => oid);
    return oids.map((oid) => ({ key, oid, lsn: this.#lsn, running: this.#running, index: this.#index }));
  }

  /** Runs a query, and then releases its locks and discards its helper objects. */
  async #ask<Result extends object>(sql: string, values: unknown[]): Promise<Result[]> {
    await this.#client.ask('SAVEPOINT one');
    const { rows } = await this.#client.ask<Result>(sql, values);
    await this.#client.ask('ROLLBACK TO one; RELEASE one; SELECT pg_advisory_unlock_all()');
    return rows;
  }

  #find(table: string): TableChange {
    const change = this.#changes.get(table);
    if (change === undefined) throw new Error(`table ${table} is not among the tables to repair`);
    return change;
  }
}
