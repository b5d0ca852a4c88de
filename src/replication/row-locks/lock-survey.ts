import type { PossibleLocks } from '../../ports/commits.ts';
import { parseLsn, type Lsn } from '../../runtime/ids.ts';
import { PgError } from '../../runtime/errors.ts';
import { lruCache } from '../../runtime/lru.ts';
import type { ServerConnection } from '../../postgres/connection.ts';
import { FLUSH_WAL } from '../../postgres/flush-wal.ts';
import { audit, PREPARE_AUDIT } from '../audit/audit.ts';
import type { SentChanges } from '../audit/sent-changes.ts';
import { noFindings, type Findings } from './early-scan.ts';
import { GeneralKeyReader, nameOf, PreparedKeyReader } from './key-readers.ts';
import type { KeyReader, LockHolder, TableDescription } from './key-readers.ts';
import { encodeLocks, type TableLock } from './lock-record.ts';
import type { LockedFile, RowChoice } from './locked-file.ts';
import { RowKeys } from './row-keys.ts';
import { PREPARE_TABLE_LOCKS, readTableLock, REPLICATED, SHARED, TableLocks } from './table-locks.ts';
import type { TransactionLocks } from './transaction-locks.ts';
import { SharedWalIndex } from './wal-index.ts';
import type { RelationFile } from './wal-record.ts';
import { WalScanner, type ScanHooks } from './wal-scanner.ts';

/**
 * Identifies a transaction whose locks are needed, and its range of WAL. The transaction is either prepared, so that
 * its WAL is on disk, or unprepared and still open in its session (docs/internals/unprepared.md).
 */
export interface SurveyTarget extends Partial<PossibleLocks> {
  readonly xid: number;
  /** True for an unprepared transaction. */
  readonly isUnprepared?: boolean;
  /** An LSN before the transaction's first WAL record, and an LSN after its last. */
  readonly from: Lsn;
  readonly to: Lsn;
  /** What `scanAhead` has found while the transaction was running. */
  readonly early?: Findings | undefined;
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

/** The number of tables for which a connection keeps prepared statements. */
const PREPARED_TABLES = 200;

/** Omits the row locks that the transaction's own updates and deletes imply, because their replay takes them anyway. */
const BEYOND_CHANGES: RowChoice = { withChanged: false, sinceRound: 0 };

/**
 * The table lock modes that keep other transactions from locking or changing any row, so row locks need not be listed.
 * Under ACCESS EXCLUSIVE, which ALTER TABLE takes, the rows' keys could not even be read.
 */
const COVERS_ROWS: ReadonlySet<string> = new Set(['EXCLUSIVE', 'ACCESS EXCLUSIVE']);

/** A plan is kept while its table grows, so it must not scan a table that is still small. */
const PLANNING = 'SET plan_cache_mode = force_generic_plan; SET enable_seqscan = off; SET enable_tidscan = on';

/** The queries of LockSurvey. They are prepared once, because planning them takes longer than running them. */
const PREPARED = `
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
SELECT multimaster.locked_table(c.oid)
FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
WHERE c.oid = pg_catalog.pg_filenode_relation($1, $2) AND ${REPLICATED}`;

/**
 * Determines which rows and tables a local transaction has locked, from its WAL and from pg_locks. It uses a dedicated
 * connection, whose settings ensure that the text form of a key means the same on every node.
 */
export class LockSurvey {
  readonly #connection: ServerConnection;
  readonly #tables: TableLocks;
  readonly #wal: WalScanner;
  /** The readers of recently locked tables, by tablespace and relfilenode. */
  readonly #readers = lruCache<PreparedKeyReader>(PREPARED_TABLES, (reader) => reader.close());

  private constructor(connection: ServerConnection, wal: WalScanner) {
    this.#connection = connection;
    this.#tables = new TableLocks(connection);
    this.#wal = wal;
  }

  /**
   * `connection` must be a superuser's, and `slot` is the slot that the transactions are decoded from. Rejects if the
   * server was built with a nondefault WAL page size.
   */
  static async open(connection: ServerConnection, slot: string, index = new SharedWalIndex()): Promise<LockSurvey> {
    await connection.query(`${PLANNING}; ${PREPARED}; ${PREPARE_TABLE_LOCKS}; ${PREPARE_AUDIT}`);
    return new LockSurvey(connection, await WalScanner.open(connection, slot, index));
  }

  /**
   * Returns a transaction's locks, encoded as records to append to its changes. The result is empty if replaying the
   * changes takes all of those locks anyway. `progress` is called after each chunk of WAL and after each record.
   * With `sent`, the same scan also audits the transaction, and can reject with AuditFailure.
   */
  async findLocks(target: SurveyTarget, progress: () => void = () => undefined, sent?: SentChanges): Promise<Buffer[]> {
    const { xid, from, to, isUnprepared = false, onlyRows = false, omitsKeyShare = false } = target;
    const findings = target.early ?? noFindings(xid);
    const { found, writes } = findings;
    const listing = onlyRows ? Promise.resolve([]) : this.#tables.of(xid, isUnprepared);
    const hooks = { progress, observe: sent && writes.observe };
    const [tables] = await Promise.all([listing, this.#scanUpTo(findings, from, to, hooks)]);
    if (sent !== undefined) await audit(this.#connection, writes, sent);
    const transferred = isUnprepared ? undefined : (): Promise<void> => this.#tables.transferred(xid);
    const choice = { ...BEYOND_CHANGES, omitsKeyShare };
    // An older transaction can still update a row that is locked FOR KEY SHARE, and the locked version can be pruned
    // before its key is read. The keys are read again if the later WAL has such an update.
    for (let scanned = to; ;) {
      const { followed } = found;
      const records = await this.encode(tables, found, () => choice, { progress, transferred });
      if (found.allowsUpdates && !omitsKeyShare) scanned = await this.#wal.scanRest(found, scanned, { progress });
      if (found.followed === followed) return records;
    }
  }

  /** Adds the flushed WAL of a running transaction, which begins after `from`, to the findings. */
  async scanAhead(findings: Findings, from: Lsn): Promise<void> {
    await this.#scanUpTo(findings, from, await this.#wal.flushed(), { observe: findings.writes.observe });
  }

  async #scanUpTo(findings: Findings, from: Lsn, to: Lsn, hooks: ScanHooks): Promise<void> {
    findings.position ??= await this.#wal.startOf(from, to);
    if (findings.position < to)
      findings.position = await this.#wal.scanFrom(findings.found, findings.position, to, hooks);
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
    const relations = rows.map((row) => {
      const [kind, node, roots] = row.slice(3);
      return {
        ...readTableLock(row),
        kind: kind ?? '',
        node: Number(node),
        roots: JSON.parse(roots ?? '[]') as string[],
      };
    });
    return { xid: xid === null ? undefined : Number(xid), to: parseLsn(position ?? ''), relations };
  }

  /** Encodes the table locks, and the row locks that `choose` selects. Omits the rows of exclusively locked tables. */
  async encode(
    tables: readonly TableLock[],
    found: TransactionLocks | undefined,
    choose: (file: LockedFile) => RowChoice,
    { progress, transferred }: Pick<ScanHooks, 'progress'> & Pick<LockHolder, 'transferred'> = {},
  ): Promise<Buffer[]> {
    const records: Buffer[] = [];
    if (tables.length > 0) records.push(encodeLocks({ tables, rows: [] }));
    if (found === undefined) return records;
    const covered = new Set(tables.filter(({ mode }) => COVERS_ROWS.has(mode)).map(nameOf));
    for (const file of found.files) {
      const choice = choose(file);
      if ((await file.count(choice, 0)) === 0) continue;
      const encodeRows = async (reader: KeyReader): Promise<Buffer[]> => {
        const encoded: Buffer[] = [];
        for await (const rows of new RowKeys(this.#connection, reader, found).of(file.batches(choice))) {
          encoded.push(encodeLocks({ tables: [], rows: [rows] }));
          progress?.();
        }
        return encoded;
      };
      const holder = { xid: found.xid, transferred };
      for (const record of await this.#withReader(file.file, covered, holder, encodeRows)) records.push(record);
    }
    return records;
  }

  /**
   * Calls `encodeRows` with a reader for the table that a file belongs to. Returns nothing if the table is among
   * `covered`, is not replicated, or was created by the transaction.
   */
  async #withReader(
    file: RelationFile,
    covered: ReadonlySet<string>,
    holder: LockHolder,
    encodeRows: (reader: KeyReader) => Promise<Buffer[]>,
  ): Promise<Buffer[]> {
    const key = `${file.tablespace}, ${file.node}`;
    const prepared = this.#readers.get(key);
    if (prepared !== undefined && !covered.has(nameOf(prepared.table))) {
      const general = new GeneralKeyReader(this.#connection, prepared.table, holder);
      const read: KeyReader['read'] = async (ctids) => (await prepared.read(ctids)) ?? (await general.read(ctids));
      try {
        return await encodeRows({ table: prepared.table, read });
      } catch (error) {
        // A schema change can make the prepared statements fail in many ways. An error with another cause recurs below.
        if (!(error instanceof PgError)) throw error;
        if (this.#readers.peek(key) === prepared) this.#readers.delete(key);
      }
    }
    const described = (await this.#connection.query(`EXECUTE table_of_file (${key})`)).at(0)?.[0] ?? null;
    if (described === null) return [];
    const { table, needsOwner } = JSON.parse(described) as TableDescription;
    if (covered.has(nameOf(table))) return [];
    const records = await encodeRows(new GeneralKeyReader(this.#connection, table, holder));
    if (!needsOwner && !this.#readers.has(key))
      this.#readers.set(key, new PreparedKeyReader(this.#connection, file, described));
    return records;
  }

  /** Adds the WAL records between `from` and `to` to `found`. Returns false if `isEnough` stopped the scan early. */
  read(found: TransactionLocks, from: Lsn, to: Lsn, hooks: ScanHooks): Promise<boolean> {
    return this.#wal.scan(found, from, to, hooks);
  }
}
