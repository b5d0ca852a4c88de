import { LOCKED_ROWS_CURSOR, SCHEMA_NAMES } from '../../catalog/sql/constants.ts';
import { isSuperuser } from '../../catalog/sql/fragments.ts';
import type { ServerConnection } from '../../postgres/connection.ts';
import { PgError } from '../../runtime/errors.ts';
import { literal, quote } from '../../runtime/sql-text.ts';
import { FrontendWriter } from '../../wire/frontend.ts';
import { exactText, tableName } from '../apply/rows/statements.ts';
import { byteRows, type ByteRow } from './byte-rows.ts';
import type { RowLocks } from './lock-record.ts';
import { formatCtid, type Ctid } from './locked-file.ts';
import type { RelationFile } from './wal-record.ts';

type LockedTable = Omit<RowLocks, 'mode' | 'rows'>;

/** The result of multimaster.locked_table(). */
export interface TableDescription {
  readonly table: LockedTable;
  /** See catalog/sql/replay/exact-text.sql. */
  readonly lossyColumns: readonly string[];
  /** Whether a query of the table may run a user's code. The answer assumes that `superusers` remain superusers. */
  readonly needsOwner: boolean;
  readonly superusers: readonly string[];
}

/** Reads the keys of one table's rows by their ctids. */
export interface KeyReader {
  readonly table: LockedTable;
  read(ctids: readonly Ctid[]): Promise<ByteRow[]>;
}

/** The transaction that has locked the rows. */
export interface LockHolder {
  readonly xid: number;
  /** Resolves when pg_locks shows all locks of the transaction (lock-transfer.ts). */
  readonly transferred?: (() => Promise<void>) | undefined;
}

/** PostgreSQL can report a lock timeout as a cancel request, if the lock is granted in the same moment. */
const LOCK_TIMEOUTS: ReadonlySet<string> = new Set(['55P03', '57014']);

export const nameOf = ({ schema, table }: Pick<LockedTable, 'schema' | 'table'>): string =>
  tableName({ schema, name: table });

const tidArray = (ctids: readonly Ctid[]): string => `'{"${ctids.map(formatCtid).join('","')}"}'`;

/** Runs statements in one transaction. The first row is a function's result, and the remaining rows are returned. */
async function fetchKeys(connection: ServerConnection, statements: string, lockTimeout = '1ms'): Promise<ByteRow[]> {
  const sql = `SET LOCAL lock_timeout = '${lockTimeout}'; ${statements}`;
  return (await byteRows(connection, new FrontendWriter(sql.length + 64).query(sql).take())).slice(1);
}

/**
 * Reads the keys of any table. Waiting for the table's lock could deadlock: the read may queue behind an ALTER TABLE,
 * which waits for the locking transaction, whose commit waits for the read.
 *
 * So if the lock is not free, the rows are read through an alias: a temporary catalog entry that has the same data file
 * but a lock of its own (catalog/sql/locks/locked-rows.sql).
 */
export class GeneralKeyReader implements KeyReader {
  readonly table: LockedTable;
  readonly #connection: ServerConnection;
  readonly #holder: LockHolder;
  /** True once a lock on the table or one of its indexes has timed out. */
  #needsAlias = false;

  constructor(connection: ServerConnection, table: LockedTable, holder: LockHolder) {
    this.#connection = connection;
    this.table = table;
    this.#holder = holder;
  }

  async read(ctids: readonly Ctid[]): Promise<ByteRow[]> {
    const columns = this.table.columns.map(literal).join(', ');
    const rows = `${literal(nameOf(this.table))}, ARRAY[${columns}]::name[], ${tidArray(ctids)}`;
    if (!this.#needsAlias) {
      try {
        return await this.#fetch(`open_locked_rows(${rows})`);
      } catch (error) {
        if (!(error instanceof PgError) || !LOCK_TIMEOUTS.has(error.sqlstate)) throw error;
        this.#needsAlias = true;
        await this.#holder.transferred?.();
      }
    }
    return await this.#fetch(`open_locked_rows_by_alias(${rows}, '${this.#holder.xid}')`, '1s');
  }

  #fetch(call: string, lockTimeout?: string): Promise<ByteRow[]> {
    return fetchKeys(this.#connection, `SELECT multimaster.${call}; FETCH ALL FROM ${LOCKED_ROWS_CURSOR}`, lockTimeout);
  }
}

let preparedReaders = 0;

/**
 * Reads the keys of a table without user code, by prepared statements that query no catalog. Like a replay
 * (replication/apply/roles/access-checks.ts), each read first locks the table and confirms its description. The read
 * fails if the lock is not free, or if the description is out of date.
 */
export class PreparedKeyReader {
  readonly table: LockedTable;
  readonly #connection: ServerConnection;
  readonly #name = `keys_${++preparedReaders}`;
  /** The PREPARE commands, until the first read has sent them. */
  #prepare: readonly [check: string, query: string];

  /** `described` is the text that multimaster.locked_table() has returned for the table that is stored in `file`. */
  constructor(connection: ServerConnection, file: RelationFile, described: string) {
    const { table, lossyColumns, superusers } = JSON.parse(described) as TableDescription;
    this.#connection = connection;
    this.table = table;
    const name = literal(nameOf(table));
    const hasFile = `pg_catalog.pg_filenode_relation(${file.tablespace}, ${file.node}) = ${name}::pg_catalog.regclass`;
    const facts = [
      `multimaster.is_locked_table(${name}, ${literal(described)})`,
      hasFile,
      ...superusers.map(isSuperuser),
    ];
    const columns = table.columns.map((one) => (lossyColumns.includes(one) ? exactText(quote(one)) : quote(one)));
    this.#prepare = [
      `PREPARE ${this.#name}_check AS
        SELECT CASE WHEN ${facts.join(' AND ')} THEN true ELSE multimaster.raise_changed(${name}) END;`,
      `PREPARE ${this.#name} (pg_catalog.tid[]) AS
        SELECT ${columns.join(', ')} FROM ONLY ${nameOf(table)} WHERE ctid = ANY ($1);
      PREPARE ${this.#name}_current (pg_catalog.tid[]) AS
        SELECT $1 = ARRAY(SELECT pg_catalog.currtid2(${name}, pg_catalog.unnest($1)));`,
    ];
  }

  /** Returns undefined if another transaction has updated one of the rows, which a FOR KEY SHARE lock allows. */
  async read(ctids: readonly Ctid[]): Promise<ByteRow[] | undefined> {
    const [check, query] = this.#prepare;
    this.#prepare = ['', ''];
    const places = tidArray(ctids);
    const rows = await fetchKeys(
      this.#connection,
      `LOCK TABLE ${SCHEMA_NAMES}, ONLY ${nameOf(this.table)} IN ROW SHARE MODE;
      ${check} EXECUTE ${this.#name}_check;
      ${query} EXECUTE ${this.#name} (${places}); EXECUTE ${this.#name}_current (${places})`,
    );
    return rows.pop()?.[0]?.toString() === 't' ? rows : undefined;
  }

  /** Frees the prepared statements. A Close message cannot fail, even if the statement does not exist. */
  close(): void {
    this.#prepare = ['', ''];
    const request = new FrontendWriter(64);
    for (const suffix of ['_check', '', '_current']) request.closeStatement(this.#name + suffix);
    this.#connection.request(request.sync().take(), { done: () => undefined });
  }
}
