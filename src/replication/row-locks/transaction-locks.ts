import {
  DELETE_IS_SUPER,
  HEAP,
  HEAP2,
  HEAP2_LOCK_UPDATED,
  HEAP2_MULTI_INSERT,
  HEAP_CONFIRM,
  HEAP_DELETE,
  HEAP_HOT_UPDATE,
  HEAP_INSERT,
  HEAP_LOCK,
  HEAP_UPDATE,
  INSERT_IS_SPECULATIVE,
  OPERATION,
} from './heap-codes.ts';
import { LEFT_PARTITION, LockedFile, ctid, type Ctid, type LockStrength } from './locked-file.ts';
import type { RecordPlace } from './wal-reader.ts';
import type { Block, WalRecord } from './wal-record.ts';
import { fileKey, readWalRecord, readXid } from './wal-record.ts';

/** Constants from PostgreSQL's access/rmgrlist.h, heapam_xlog.h and xact.h. */
const XACT = 1;
const XACT_ABORT = 0x20;
const XACT_HAS_INFO = 0x80;
const XINFO_HAS_DBINFO = 0x1;
const XINFO_HAS_SUBXACTS = 0x2;
const IS_MULTI = 0x01;
const EXCLUSIVE = 0x04;
const KEY_SHARE = 0x08;
const KEYS_UPDATED = 0x10;
const IS_PARTITION_MOVE = 0x10;

export const isAbort = (resourceManager: number, info: number): boolean =>
  resourceManager === XACT && (info & OPERATION) === XACT_ABORT;

/** Whether a record may lock or write a row. */
export function isRowRecord(resourceManager: number, info: number): boolean {
  if (resourceManager !== HEAP2) return resourceManager === HEAP;
  return (info & OPERATION) === HEAP2_LOCK_UPDATED || (info & OPERATION) === HEAP2_MULTI_INSERT;
}

/** Whether a record is an insert that is not speculative. The flags of xl_heap_insert are the record's last byte. */
export const isPlainInsert = ({ bytes, at, length }: RecordPlace): boolean =>
  bytes[at + 17] === HEAP &&
  (bytes[at + 16] & OPERATION) === HEAP_INSERT &&
  (bytes[at + length - 1] & INSERT_IS_SPECULATIVE) === 0;

/** Whether a record updates a row that another transaction may have locked, so that its xmax became a multixact. */
export function updatesSharedRow({ bytes, at, length }: RecordPlace): boolean {
  const operation = bytes[at + 16] & OPERATION;
  if (bytes[at + 17] !== HEAP || (operation !== HEAP_UPDATE && operation !== HEAP_HOT_UPDATE)) return false;
  return (readWalRecord(bytes.subarray(at, at + length)).data[6] & IS_MULTI) !== 0;
}

/** Yields the transaction or subtransaction that an abort record rolls back, and its children. */
export function* abortedBy({ xid, info, data }: WalRecord): Iterable<number> {
  yield xid;
  if ((info & XACT_HAS_INFO) === 0) return;
  const present = data.readUInt32LE(8);
  let at = 12 + ((present & XINFO_HAS_DBINFO) === 0 ? 0 : 8);
  if ((present & XINFO_HAS_SUBXACTS) === 0) return;
  for (let left = data.readInt32LE(at); left > 0; left--) yield data.readUInt32LE((at += 4));
}

/**
 * Collects a transaction's row locks from WAL records. PostgreSQL logs every row lock (heap_lock_tuple in heapam.c),
 * whether a statement, a function or a trigger took it. Locks of rolled-back subtransactions are omitted. Adding
 * records is idempotent.
 */
export class TransactionLocks {
  readonly xid: number;
  readonly #xids: Set<number>;
  readonly #state: { readonly xid: number; readonly aborted: Set<number>; round: number };
  readonly #files = new Map<string, LockedFile>();
  /** Caches the file of the previous record, because the next record usually has the same file. */
  #latest: LockedFile | undefined;
  #allowsUpdates = false;
  #followed = 0;

  constructor(xid: number) {
    this.xid = xid;
    this.#state = { xid, aborted: new Set(), round: 0 };
    this.#xids = new Set([xid]);
  }

  /** True for the transaction, and for its subtransactions that were not rolled back. */
  includes(xid: number): boolean {
    return this.#xids.has(xid) && !this.#state.aborted.has(xid);
  }

  /** True if other transactions may be able to update a locked row, because its lock may be FOR KEY SHARE. */
  get allowsUpdates(): boolean {
    return this.#allowsUpdates;
  }

  /** The number of times that `follow` has added a row version to the locks. */
  get followed(): number {
    return this.#followed;
  }

  get files(): LockedFile[] {
    return [...this.#files.values()];
  }

  /**
   * Starts a new round. Pass the result as `RowChoice.sinceRound` to select only the locks that are added from now on.
   */
  beginRound(): number {
    return ++this.#state.round;
  }

  add(bytes: Buffer): void {
    const xid = readXid(bytes);
    if (xid === 0) return;
    const record = readWalRecord(bytes);
    if (record.topXid === this.xid) this.#xids.add(xid);
    const operation = record.info & OPERATION;
    if (isAbort(record.resourceManager, record.info)) return this.#onAbort(record);
    if (!this.includes(xid)) return;
    if (record.resourceManager === HEAP2 && operation === HEAP2_LOCK_UPDATED) this.#onLock(record);
    else if (record.resourceManager === HEAP2 && operation === HEAP2_MULTI_INSERT) this.#onInsert(record, false);
    else if (record.resourceManager === HEAP) this.#onHeap(record, operation);
  }

  /** Adds a record for which `updatesSharedRow` is true. It may belong to any transaction and database. */
  follow(bytes: Buffer): void {
    const record = readWalRecord(bytes);
    const update = readUpdate(record);
    if (update === undefined || this.#xids.has(record.xid)) return;
    const file = this.#files.get(fileKey(update.block.file));
    if (file?.follow(record.xid, update.from, update.to) === true) this.#followed += 1;
  }

  #onHeap(record: WalRecord, operation: number): void {
    switch (operation) {
      case HEAP_LOCK:
        return this.#onLock(record);
      case HEAP_INSERT:
        // The layout of xl_heap_insert is: offset, flags.
        return this.#onInsert(record, (record.data[2] & INSERT_IS_SPECULATIVE) !== 0);
      case HEAP_CONFIRM:
        return this.#onInsert(record, false);
      case HEAP_DELETE:
        return this.#onDelete(record);
      case HEAP_UPDATE:
      case HEAP_HOT_UPDATE:
        return this.#onUpdate(record);
      default:
    }
  }

  /** The layout of xl_heap_lock and xl_heap_lock_updated is: xmax, offset, infobits. */
  #onLock({ xid, data, blocks }: WalRecord): void {
    const block = blocks.get(0);
    if (block === undefined) return;
    const bits = data[6];
    const at = ctid(block.number, data.readUInt16LE(4));
    this.#allowsUpdates ||= (bits & IS_MULTI) !== 0 || strength(bits) === 0;
    if ((bits & IS_MULTI) !== 0) this.#of(block).lockInMultixact(xid, at, data.readUInt32LE(0));
    else this.#of(block).lock(xid, at, strength(bits));
  }

  #onInsert({ xid, blocks }: WalRecord, isSpeculative: boolean): void {
    const block = blocks.get(0);
    if (block !== undefined) this.#of(block).insert(xid, isSpeculative);
  }

  /** The layout of xl_heap_delete is: xmax, offset, infobits, flags. */
  #onDelete({ xid, data, blocks }: WalRecord): void {
    const block = blocks.get(0);
    if (block === undefined) return;
    const file = this.#of(block);
    if ((data[7] & DELETE_IS_SUPER) !== 0) file.withdrawSpeculative();
    else file.change(xid, ctid(block.number, data.readUInt16LE(4)), data[7] & IS_PARTITION_MOVE ? LEFT_PARTITION : 3);
  }

  #onUpdate(record: WalRecord): void {
    const update = readUpdate(record);
    if (update === undefined) return;
    const file = this.#of(update.block);
    // KEYS_UPDATED does not prove that the UPDATE changed a key, because an earlier FOR UPDATE lock sets it too.
    file.change(record.xid, update.from, 2, (record.data[6] & KEYS_UPDATED) === 0 ? 2 : 3);
    file.move(record.xid, update.from, update.to);
  }

  /**
   * Marks a rolled-back subtransaction and its children as aborted. The caller passes every abort record, even with an
   * unknown XID. A subtransaction that wrote no WAL itself is unknown here, but its children may have locked rows.
   */
  #onAbort(record: WalRecord): void {
    for (const xid of abortedBy(record)) if (this.#xids.has(xid)) this.#state.aborted.add(xid);
  }

  #of({ file }: Block): LockedFile {
    if (this.#latest?.file.node === file.node && this.#latest.file.tablespace === file.tablespace) return this.#latest;
    const key = fileKey(file);
    this.#latest = this.#files.get(key) ?? new LockedFile(file, this.#state);
    this.#files.set(key, this.#latest);
    return this.#latest;
  }
}

/** xl_heap_update: the fields of xl_heap_delete for the old row, then xmax and offset of the new row. */
function readUpdate({ data, blocks }: WalRecord): { block: Block; from: Ctid; to: Ctid } | undefined {
  // Block 0 has the new row version. Block 1 has the old version, and is present only if that is on another page.
  const block = blocks.get(0);
  if (block === undefined) return undefined;
  const from = ctid((blocks.get(1) ?? block).number, data.readUInt16LE(4));
  return { block, from, to: ctid(block.number, data.readUInt16LE(12)) };
}

/** Converts a WAL record's infobits to a lock strength; see compute_infobits in heapam.c, and htup_details.h. */
function strength(bits: number): LockStrength {
  if ((bits & KEYS_UPDATED) !== 0) return 3;
  if ((bits & EXCLUSIVE) === 0) return 0;
  return (bits & KEY_SHARE) === 0 ? 2 : 1;
}
