import { setImmediate } from 'node:timers/promises';
import pLimit from 'p-limit';
import type { ServerConnection } from '../../postgres/connection.ts';
import { PgError } from '../../runtime/errors.ts';
import { formatLsn, lsn, parseLsn, type Lsn } from '../../runtime/ids.ts';
import { FrontendWriter } from '../../wire/frontend.ts';
import { byteRows } from './byte-rows.ts';
import type { TransactionLocks } from './transaction-locks.ts';
import { entriesBetween, ExtentBuilder, forRecordsOf, LOCKERS, observeEntries } from './wal-extent.ts';
import type { LoadedExtent, RecordObserver } from './wal-extent.ts';
import type { SharedWalIndex, WalIndex } from './wal-index.ts';
import { WAL_PAGE, WalReader } from './wal-reader.ts';

export interface ScanHooks {
  /** Called at intervals during a long scan. */
  readonly progress?: () => void;
  /** Stops the scan if it returns true. */
  readonly isEnough?: () => boolean;
  /** Receives each of the transaction's records once, in order. Those that were rolled back may be missing. */
  readonly observe?: RecordObserver | undefined;
}

const PAGE = BigInt(WAL_PAGE);
/** The bytes of WAL that one query reads. Other work can run between two queries. */
const CHUNK = 64n * PAGE;
/** The end of a Bind message without parameters that asks for binary results. */
const BINARY_RESULT = Buffer.from([0, 0, 0, 0, 0, 1, 0, 1]);
const NO_ENTRIES = Buffer.alloc(0);

const OPEN = `
PREPARE wal (text, pg_catalog.int8, pg_catalog.int8) AS
SELECT pg_catalog.pg_read_binary_file('pg_wal/' || pg_catalog.pg_walfile_name($1::pg_catalog.pg_lsn), $2, $3);

PREPARE kept (name) AS
SELECT restart_lsn FROM pg_catalog.pg_get_replication_slots() WHERE slot_name = $1;

PREPARE flushed AS SELECT pg_catalog.pg_current_wal_flush_lsn();

SELECT pg_catalog.pg_size_bytes(pg_catalog.current_setting('wal_segment_size')),
  pg_catalog.current_setting('wal_block_size'), pg_catalog.pg_postmaster_start_time()`;

const least = (...positions: readonly bigint[]): bigint => positions.reduce((a, b) => (a < b ? a : b));
const roundDown = (position: bigint, unit: bigint): bigint => position - (position % unit);
const roundUp = (position: bigint, unit: bigint): bigint => roundDown(position + unit - 1n, unit);

/** Finds the WAL records of transactions. It reads from the server only the WAL that the WalIndex lacks. */
export class WalScanner {
  readonly #connection: ServerConnection;
  readonly #segmentSize: bigint;
  readonly #slot: string;
  readonly #index: WalIndex;
  /** The scans in progress. A read continues to the end of the latest, so that one query serves them all. */
  readonly #scans = new Set<{ readonly to: Lsn }>();
  /** The queue of reads. A scan queues again for each chunk, so a long scan does not block a short one. */
  readonly #reads = pLimit(1);

  private constructor(connection: ServerConnection, segmentSize: bigint, slot: string, index: WalIndex) {
    this.#connection = connection;
    this.#segmentSize = segmentSize;
    this.#slot = slot;
    this.#index = index;
  }

  /** Rejects if the server was built with a nondefault WAL page size. */
  static async open(connection: ServerConnection, slot: string, shared: SharedWalIndex): Promise<WalScanner> {
    const [[segment, page, startTime]] = await connection.query(OPEN);
    if (page !== String(WAL_PAGE))
      throw new PgError('0A000', `wal_block_size is ${page}, only ${WAL_PAGE} is supported`);
    return new WalScanner(connection, BigInt(segment ?? 0), slot, shared.of(startTime ?? ''));
  }

  /**
   * Adds a transaction's records between `from` and `to` to `found`. The WAL must be flushed up to `to`. Returns false
   * if `isEnough` stopped the scan early.
   */
  async scan(found: TransactionLocks, from: Lsn, to: Lsn, hooks: ScanHooks): Promise<boolean> {
    return (await this.scanFrom(found, await this.startOf(from, to), to, hooks)) !== undefined;
  }

  /** Returns where the scan of a transaction's records between `from` and `to` begins. */
  async startOf(from: Lsn, to: Lsn): Promise<Lsn> {
    return lsn(roundDown(await this.#firstRetained(from, to), PAGE));
  }

  async flushed(): Promise<Lsn> {
    return parseLsn((await this.#connection.query('EXECUTE flushed'))[0][0] ?? '');
  }

  /** Continues a scan that ended at `from` up to the end of the flushed WAL. Returns where to continue next. */
  async scanRest(found: TransactionLocks, from: Lsn, hooks: ScanHooks): Promise<Lsn> {
    return (await this.scanFrom(found, from, await this.flushed(), hooks)) ?? from;
  }

  /** Returns the LSN before which all records have been added, or undefined if `isEnough` stopped the scan. */
  async scanFrom(
    found: TransactionLocks,
    from: bigint,
    to: Lsn,
    { progress, isEnough, observe }: ScanHooks,
  ): Promise<Lsn | undefined> {
    const isOwn = (xid: number): boolean => (xid === LOCKERS ? found.allowsUpdates : found.includes(xid));
    const add = (record: Buffer, owner: number): void => (owner === LOCKERS ? found.follow(record) : found.add(record));
    const scan = { to };
    this.#scans.add(scan);
    try {
      let at = from;
      for (let pausedAt = at; at < to;) {
        if (isEnough?.() === true) return undefined;
        const extent = this.#cached(at, isOwn) ?? (await this.#queueRead(at, isOwn));
        // No extent means that `to` is inside a record, which therefore belongs to another transaction.
        if (extent === undefined) break;
        const entries = extent.xids.some(isOwn) ? entriesBetween(extent, at, to) : NO_ENTRIES;
        forRecordsOf(entries, isOwn, add);
        if (observe !== undefined) observeEntries(entries, extent.start, (xid) => found.includes(xid), observe);
        at = extent.end;
        if (at - pausedAt < CHUNK / 2n) continue;
        pausedAt = at;
        progress?.();
        await setImmediate();
      }
      return lsn(least(at, to));
    } finally {
      this.#scans.delete(scan);
    }
  }

  /**
   * Returns the slot's restart_lsn if that is after `from`, because older WAL may have been removed. No lock is missed:
   * a slot retains the WAL from the first record of every open transaction (ReorderBufferGetOldestTXN in logical.c). A
   * short range within one segment needs no query, because the WAL is removed in whole segments.
   */
  async #firstRetained(from: Lsn, to: Lsn): Promise<Lsn> {
    if (to - from <= CHUNK && from >= roundDown(to, this.#segmentSize)) return from;
    const kept = (await this.#connection.query(`EXECUTE kept ('${this.#slot}')`)).at(0)?.[0] ?? null;
    return kept === null || parseLsn(kept) < from ? from : parseLsn(kept);
  }

  /** Returns the extent at an LSN from the index. Its records are needed only if the transaction wrote in it. */
  #cached(at: bigint, isOwn: (xid: number) => boolean): LoadedExtent | undefined {
    const extent = this.#index.find(at);
    if (extent === undefined || extent.start > at) return undefined;
    return extent.xids.some(isOwn) ? this.#index.load(extent) : { ...extent, entries: NO_ENTRIES };
  }

  #queueRead(at: bigint, isOwn: (xid: number) => boolean): Promise<LoadedExtent | undefined> {
    return this.#reads(() => this.#cached(at, isOwn) ?? this.#read(at));
  }

  /** Parses a chunk of WAL, or more if the first record is longer, and adds the resulting extent to the index. */
  async #read(start: bigint): Promise<LoadedExtent | undefined> {
    const flushed = [...this.#scans].reduce((latest, { to }) => (to > latest ? to : latest), start);
    const known = this.#index.find(start);
    const missingUntil = known === undefined ? flushed : roundUp(known.start > start ? known.start : known.end, PAGE);
    const base = roundDown(start, PAGE);
    const reader = new WalReader(base);
    const builder = new ExtentBuilder(base, start);
    for (let at = base; at < flushed;) {
      const bytes = await this.#readFile(at, at < missingUntil ? least(missingUntil + PAGE, flushed) : flushed);
      at += BigInt(bytes.length);
      for (let page = 0; page < bytes.length; page += WAL_PAGE) {
        reader.feed(bytes.subarray(page, page + WAL_PAGE));
        while (reader.next()) builder.add(reader.record);
      }
      const end = reader.isSwitched ? roundUp(reader.position, this.#segmentSize) : reader.position;
      if (end <= start) continue;
      const extent = builder.finish(end);
      this.#index.add(extent);
      return extent;
    }
    return undefined;
  }

  /** Reads a chunk of WAL, without crossing the end of a segment. `from` must be the start of a page. */
  async #readFile(from: bigint, to: bigint): Promise<Buffer> {
    const offset = from % this.#segmentSize;
    const length = least(to - from, CHUNK, this.#segmentSize - offset);
    // Add 1, because pg_walfile_name() can assign an LSN at a segment boundary to the previous segment.
    const within = formatLsn(lsn(from + 1n));
    const request = new FrontendWriter(256).parse('', `EXECUTE wal ('${within}', ${offset}, ${length})`);
    request.bindPortal('', '', BINARY_RESULT).execute().sync();
    const [[bytes]] = await byteRows(this.#connection, request.take(), true);
    if (bytes !== null && BigInt(bytes.length) === length) return bytes;
    throw new PgError('58030', 'the WAL of a transaction ends before the transaction does');
  }
}
