import type { Lsn } from '../../runtime/ids.ts';
import { formatLsn, lsn, parseLsn } from '../../runtime/ids.ts';
import { PgError } from '../../runtime/errors.ts';
import type { ServerConnection } from '../../postgres/connection.ts';
import { FLUSH_WAL } from '../../postgres/flush-wal.ts';
import { FrontendWriter } from '../../wire/frontend.ts';
import { tableName } from '../apply/statements.ts';
import { byteRows } from './byte-rows.ts';
import { waitForLockTransfer } from './lock-transfer.ts';
import { encodeLocks, type TableLock } from './lock-record.ts';
import type { LockedFile, RowChoice } from './locked-file.ts';
import { RowKeys, type LockedTable } from './row-keys.ts';
import { TransactionLocks } from './transaction-locks.ts';
import { WAL_PAGE, WalReader } from './wal-reader.ts';

/**
 * Identifies a transaction whose locks are needed, and its range of WAL. The transaction is either prepared, so that
 * its WAL is on disk, or unprepared and still open in its session (docs/internals/unprepared.md).
 */
export interface SurveyTarget {
  readonly xid: number;
  /** True for an unprepared transaction. */
  readonly isUnprepared?: boolean;
  /** An LSN before the transaction's first WAL record, and an LSN after its last. */
  readonly from: Lsn;
  readonly to: Lsn;
}

/** A lock of an open transaction on a table or materialized view. */
export interface LockedRelation extends TableLock {
  /** pg_class.relkind and relfilenode. */
  readonly kind: string;
  readonly node: number;
  /** The root tables of the relation's partition or inheritance tree. Multiple inheritance can give several. */
  readonly roots: readonly string[];
}

export interface OpenTransaction {
  readonly xid: number | undefined;
  /** An LSN after the transaction's latest record. The WAL is flushed up to this point. */
  readonly to: Lsn;
  /** All table locks of the transaction, including the weak locks that queries and row changes take. */
  readonly relations: readonly LockedRelation[];
}

const nameOf = ({ schema, table }: { readonly schema: string; readonly table: string }): string =>
  tableName({ schema, name: table });

/** The bytes of WAL that one query reads. Other work can run between two queries. */
const CHUNK = 512 * 1024;
/** The end of a Bind message without parameters that asks for binary results. */
const BINARY_RESULT = Buffer.from([0, 0, 0, 0, 0, 1, 0, 1]);

/** Omits the row locks that the transaction's own updates and deletes imply, because their replay takes them anyway. */
const BEYOND_CHANGES: RowChoice = { withChanged: false, sinceRound: 0 };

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

/**
 * The table lock modes that keep other transactions from locking or changing any row, so row locks need not be listed.
 * Under ACCESS EXCLUSIVE, which ALTER TABLE takes, the rows' keys could not even be read.
 */
const COVERS_ROWS: ReadonlySet<string> = new Set(['EXCLUSIVE', 'ACCESS EXCLUSIVE']);

const tableLocks = (rows: readonly (readonly (string | null)[])[]): TableLock[] =>
  rows.map(([schema, table, mode]) => ({
    schema: schema ?? '',
    table: table ?? '',
    mode: ALL_TABLE_MODES.get(mode ?? '') ?? '',
  }));

/** An SQL condition for the relations that exist on all nodes. */
const SHARED = `c.relpersistence = 'p' AND c.oid >= 16384 AND n.nspname <> 'multimaster'`;
const REPLICATED = `c.relkind IN ('r', 'p') AND ${SHARED}`;

/** The queries of LockSurvey. They are prepared once, because planning them takes longer than running them. */
const PREPARED = `
PREPARE wal (text, pg_catalog.int8, pg_catalog.int8) AS
SELECT pg_catalog.pg_read_binary_file('pg_wal/' || pg_catalog.pg_walfile_name($1::pg_catalog.pg_lsn), $2, $3);

PREPARE preparing (xid) AS
SELECT 1 FROM pg_catalog.pg_stat_get_activity(NULL) WHERE backend_xid = $1;

PREPARE tables (xid, pg_catalog.bool) AS
WITH locks AS MATERIALIZED (SELECT * FROM pg_catalog.pg_locks WHERE pid IS NULL OR $2)
SELECT n.nspname, c.relname, l.mode
FROM locks x
JOIN locks l ON l.virtualtransaction = x.virtualtransaction AND l.locktype = 'relation'
JOIN pg_catalog.pg_class c ON c.oid = l.relation JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
WHERE x.locktype = 'transactionid' AND x.transactionid = $1
  AND l.database = (SELECT oid FROM pg_catalog.pg_database WHERE datname = pg_catalog.current_database())
  AND l.mode IN (${[...TABLE_MODES.keys()].map((mode) => `'${mode}'`).join(', ')}) AND ${REPLICATED};

PREPARE kept (name) AS
SELECT restart_lsn FROM pg_catalog.pg_get_replication_slots() WHERE slot_name = $1;

PREPARE progress (pg_catalog.int4) AS
SELECT (SELECT backend_xid FROM pg_catalog.pg_stat_get_activity($1)), pg_catalog.pg_current_wal_insert_lsn();

PREPARE flush AS ${FLUSH_WAL} WHERE pg_catalog.pg_current_wal_flush_lsn() < pg_catalog.pg_current_wal_insert_lsn();

PREPARE relations_of_backend (pg_catalog.int4) AS
SELECT n.nspname, c.relname, l.mode, c.relkind, c.relfilenode, (
  WITH RECURSIVE above (oid) AS (
    SELECT c.oid UNION SELECT i.inhparent FROM above a JOIN pg_catalog.pg_inherits i ON i.inhrelid = a.oid)
  SELECT pg_catalog.json_agg((SELECT r.relname FROM pg_catalog.pg_class r WHERE r.oid = a.oid)) FROM above a
  WHERE NOT EXISTS (SELECT FROM pg_catalog.pg_inherits i WHERE i.inhrelid = a.oid))
FROM pg_catalog.pg_locks l
JOIN pg_catalog.pg_class c ON c.oid = l.relation JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
WHERE l.pid = $1 AND l.locktype = 'relation' AND l.granted AND l.mode <> 'SIReadLock'
  AND c.relkind IN ('r', 'p', 'm') AND ${SHARED}
ORDER BY c.oid, l.mode;

PREPARE table_of_file (oid, oid) AS
SELECT n.nspname, c.relname, k.keys IS NOT NULL, coalesce(k.keys, (
  SELECT pg_catalog.json_agg(a.attname ORDER BY a.attnum) FROM pg_catalog.pg_attribute a
  WHERE a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped AND a.attgenerated = ''))
FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
LEFT JOIN LATERAL (
  SELECT pg_catalog.json_agg(a.attname ORDER BY u.n) AS keys
  FROM pg_catalog.pg_index i, pg_catalog.unnest(i.indkey::pg_catalog.int2[]) WITH ORDINALITY u (attnum, n)
  JOIN pg_catalog.pg_attribute a ON a.attnum = u.attnum
  WHERE i.indrelid = c.oid AND a.attrelid = c.oid AND u.n <= i.indnkeyatts
    AND CASE c.relreplident WHEN 'd' THEN i.indisprimary WHEN 'i' THEN i.indisreplident ELSE false END
) k ON true
WHERE c.oid = pg_catalog.pg_filenode_relation($1, $2) AND ${REPLICATED}`;

/**
 * Determines which rows and tables a local transaction has locked, from its WAL and from pg_locks. It uses a dedicated
 * connection, whose settings ensure that the text form of a key means the same on every node.
 */
export class LockSurvey {
  readonly #connection: ServerConnection;
  readonly #segmentSize: bigint;
  readonly #slot: string;

  private constructor(connection: ServerConnection, segmentSize: bigint, slot: string) {
    this.#connection = connection;
    this.#segmentSize = segmentSize;
    this.#slot = slot;
  }

  /**
   * `connection` must be a superuser's, and `slot` is the slot that the transactions are decoded from. Rejects if the
   * server was built with a nondefault WAL page size.
   */
  static async open(connection: ServerConnection, slot: string): Promise<LockSurvey> {
    const [[segment, page]] = await connection.query(
      `SELECT (SELECT setting FROM pg_catalog.pg_settings WHERE name = 'wal_segment_size'),
        pg_catalog.current_setting('wal_block_size')`,
    );
    if (page !== String(WAL_PAGE))
      throw new PgError('0A000', `wal_block_size is ${page}, only ${WAL_PAGE} is supported`);
    await connection.query(`SET plan_cache_mode = force_generic_plan; ${PREPARED}`);
    return new LockSurvey(connection, BigInt(segment ?? 0), slot);
  }

  /**
   * Returns a transaction's locks, encoded as records to append to its changes. The result is empty if replaying the
   * changes takes all of those locks anyway. `progress` is called after each chunk of WAL and after each record.
   */
  async findLocks(target: SurveyTarget, progress: () => void = () => undefined): Promise<Buffer[]> {
    const found = new TransactionLocks(target.xid);
    const [tables] = await Promise.all([this.#tables(target), this.read(found, target.from, target.to, { progress })]);
    return await this.encode(tables, found, () => BEYOND_CHANGES, progress);
  }

  /** Describes the transaction that a backend has open, in one round trip. */
  async transactionOf(backend: number): Promise<OpenTransaction> {
    // Read the WAL position before the table locks. Every table that the transaction's WAL mentions up to that position
    // is then among the locked tables.
    const [[[xid, position]], rows] = await Promise.all([
      this.#connection.query(`EXECUTE progress (${backend})`),
      this.#connection.query(`EXECUTE relations_of_backend (${backend})`),
      this.#connection.query('EXECUTE flush'),
    ]);
    const relations = tableLocks(rows).map((lock, at) => {
      const [kind, node, roots] = rows[at].slice(3);
      return { ...lock, kind: kind ?? '', node: Number(node), roots: JSON.parse(roots ?? '[]') as string[] };
    });
    return { xid: xid === null ? undefined : Number(xid), to: parseLsn(position ?? ''), relations };
  }

  /** Encodes the table locks, and the row locks that `choose` selects. Omits the rows of exclusively locked tables. */
  async encode(
    tables: readonly TableLock[],
    found: TransactionLocks | undefined,
    choose: (file: LockedFile) => RowChoice,
    progress: () => void = () => undefined,
  ): Promise<Buffer[]> {
    const records: Buffer[] = [];
    if (tables.length > 0) records.push(encodeLocks({ tables, rows: [] }));
    if (found === undefined) return records;
    const covered = new Set(tables.filter(({ mode }) => COVERS_ROWS.has(mode)).map(nameOf));
    for (const file of found.files) {
      const choice = choose(file);
      if ((await file.count(choice, 0)) === 0) continue;
      const target = await this.#describe(file);
      if (target === undefined || covered.has(nameOf(target))) continue;
      for await (const rows of new RowKeys(this.#connection, target, found).of(file.batches(choice))) {
        records.push(encodeLocks({ tables: [], rows: [rows] }));
        progress();
      }
    }
    return records;
  }

  /**
   * Adds the WAL records between `from` and `to` to `found`. Returns false if `isEnough` stopped the scan early.
   *
   * The scan starts no earlier than the slot's restart_lsn, because older WAL may have been removed. No lock is missed:
   * a slot retains the WAL from the first record of every open transaction (ReorderBufferGetOldestTXN in logical.c).
   */
  async read(
    found: TransactionLocks,
    from: Lsn,
    to: Lsn,
    { progress, isEnough }: { readonly progress?: () => void; readonly isEnough?: () => boolean },
  ): Promise<boolean> {
    const kept = (await this.#connection.query(`EXECUTE kept ('${this.#slot}')`)).at(0)?.[0] ?? null;
    const first = kept === null || parseLsn(kept) < from ? from : parseLsn(kept);
    const start = first - (first % BigInt(WAL_PAGE));
    const reader = new WalReader(start);
    for (let at: bigint = start; at < to;) {
      if (isEnough?.() === true) return false;
      const bytes = await this.#readWal(at, to);
      for (let page = 0; page < bytes.length; page += WAL_PAGE)
        for (const record of reader.push(bytes.subarray(page, page + WAL_PAGE))) found.add(record);
      at += BigInt(bytes.length);
      progress?.();
    }
    return true;
  }

  /** Reads a chunk of WAL, without crossing the end of a segment. `from` must be the start of a page. */
  async #readWal(from: bigint, to: bigint): Promise<Buffer> {
    const offset = from % this.#segmentSize;
    const end = [to - from, BigInt(CHUNK), this.#segmentSize - offset].reduce((a, b) => (a < b ? a : b));
    // Add 1, because pg_walfile_name() can assign an LSN at a segment boundary to the previous segment.
    const within = formatLsn(lsn(from + 1n));
    const request = new FrontendWriter(256).parse('', `EXECUTE wal ('${within}', ${offset}, ${end})`);
    request.bindPortal('', '', BINARY_RESULT).execute().sync();
    const [[bytes]] = await byteRows(this.#connection, request.take(), true);
    if (bytes !== null && BigInt(bytes.length) === end) return bytes;
    throw new PgError('58030', 'the WAL of a transaction that locked rows ends before the transaction does');
  }

  async #tables({ xid, isUnprepared: isUnprepared = false }: SurveyTarget): Promise<TableLock[]> {
    if (!isUnprepared)
      await waitForLockTransfer(async () => (await this.#connection.query(`EXECUTE preparing ('${xid}')`)).length > 0);
    return tableLocks(await this.#connection.query(`EXECUTE tables ('${xid}', ${isUnprepared})`));
  }

  /**
   * Returns the table that a file belongs to. Undefined if it is not replicated, or if the transaction has created it.
   */
  async #describe({ file }: LockedFile): Promise<LockedTable | undefined> {
    const described = await this.#connection.query(`EXECUTE table_of_file (${file.tablespace}, ${file.node})`);
    if (described.length === 0) return undefined;
    const [schema, table, byKey, names] = described[0];
    const columns = JSON.parse(names ?? '[]') as string[];
    return { schema: schema ?? '', table: table ?? '', columns, byKey: byKey === 't' };
  }
}
