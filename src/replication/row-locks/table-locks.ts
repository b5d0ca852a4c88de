import type { ServerConnection } from '../../postgres/connection.ts';
import type { TableLock } from './lock-record.ts';
import { waitForLockTransfer } from './lock-transfer.ts';

type Row = readonly (string | null)[];

/** Maps pg_locks mode names to LOCK TABLE syntax. Omits the weak modes that queries and row changes take. */
const TABLE_MODES: ReadonlyMap<string, string> = new Map([
  ['ShareUpdateExclusiveLock', 'SHARE UPDATE EXCLUSIVE'],
  ['ShareLock', 'SHARE'],
  ['ShareRowExclusiveLock', 'SHARE ROW EXCLUSIVE'],
  ['ExclusiveLock', 'EXCLUSIVE'],
  ['AccessExclusiveLock', 'ACCESS EXCLUSIVE'],
]);

const ALL_TABLE_MODES: ReadonlyMap<string, string> = new Map([
  ['AccessShareLock', 'ACCESS SHARE'],
  ['RowShareLock', 'ROW SHARE'],
  ['RowExclusiveLock', 'ROW EXCLUSIVE'],
  ...TABLE_MODES,
]);

/** Converts a schema, a table and a mode of pg_locks. */
export const readTableLock = ([schema, table, mode]: Row): TableLock => ({
  schema: schema ?? '',
  table: table ?? '',
  mode: ALL_TABLE_MODES.get(mode ?? '') ?? '',
});

/** An SQL condition for the relations that exist on all nodes. */
export const SHARED = `c.relpersistence = 'p' AND c.oid >= 16384 AND n.nspname <> 'multimaster'`;
export const REPLICATED = `c.relkind IN ('r', 'p') AND ${SHARED}`;

/** The statements that TableLocks needs on its connection. Each row begins with a transaction ID. */
export const PREPARE_TABLE_LOCKS = `
PREPARE in_backend (xid[]) AS
SELECT backend_xid FROM pg_catalog.pg_stat_get_activity(NULL) WHERE backend_xid = ANY ($1);

PREPARE tables (xid[]) AS
WITH locks AS MATERIALIZED (
  SELECT virtualtransaction, pid, transactionid, database, relation, mode FROM pg_catalog.pg_locks
  WHERE mode IN (${[...TABLE_MODES.keys()].map((mode) => `'${mode}'`).join(', ')})
    AND (locktype = 'relation' OR locktype = 'transactionid' AND mode = 'ExclusiveLock' AND transactionid = ANY ($1)))
SELECT x.transactionid, t.nspname, t.relname, l.mode
FROM locks x JOIN locks l ON l.virtualtransaction = x.virtualtransaction AND l.pid IS NOT DISTINCT FROM x.pid,
  LATERAL (
    SELECT n.nspname, c.relname FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
    WHERE c.oid = l.relation AND ${REPLICATED}
      AND l.database = (SELECT oid FROM pg_catalog.pg_database WHERE datname = pg_catalog.current_database())
    OFFSET 0) t
WHERE x.transactionid IS NOT NULL AND l.relation IS NOT NULL`;

/**
 * Lists the table locks of committing transactions. pg_locks copies the server's whole lock table, so the transactions
 * that ask during one query share the next.
 */
export class TableLocks {
  readonly #connection: ServerConnection;
  /** The latest query, which may not have been sent yet. */
  #latest: Promise<readonly Row[]> = Promise.resolve([]);
  /** The transactions of the query that has not been sent yet. */
  readonly #waiting: number[] = [];

  constructor(connection: ServerConnection) {
    this.#connection = connection;
  }

  /** Returns the locks in modes from SHARE UPDATE EXCLUSIVE up. */
  async of(xid: number, isUnprepared: boolean): Promise<TableLock[]> {
    const { isInBackend, locks } = await this.#query(xid);
    if (isUnprepared || !isInBackend) return locks;
    await this.transferred(xid);
    return (await this.#query(xid)).locks;
  }

  /** Resolves when pg_locks shows all locks of a prepared transaction. */
  transferred(xid: number): Promise<void> {
    return waitForLockTransfer(
      async () => (await this.#connection.query(`EXECUTE in_backend ('{${xid}}')`)).length > 0,
    );
  }

  async #query(xid: number): Promise<{ isInBackend: boolean; locks: TableLock[] }> {
    const send = (): Promise<readonly Row[]> => {
      const xids = `'{${this.#waiting.splice(0).join(',')}}'`;
      // The order matters: the list is complete if the backend had released the transaction before it was read.
      return this.#connection.query(`EXECUTE in_backend (${xids}); EXECUTE tables (${xids})`);
    };
    if (this.#waiting.push(xid) === 1) this.#latest = this.#latest.then(send, send);
    const rows = (await this.#latest).filter(([id]) => Number(id) === xid);
    const locks = rows.filter((row) => row.length > 1).map((row) => readTableLock(row.slice(1)));
    return { isInBackend: locks.length < rows.length, locks };
  }
}
