import { LEFT_PARTITION, LockedFile, place, type Change, type LockStrength } from './locked-file.ts';
import type { Block, WalRecord } from './wal-record.ts';
import { readWalRecord, readXid } from './wal-record.ts';

/** access/rmgrlist.h, heapam_xlog.h, xact.h. */
const XACT = 1;
const HEAP2 = 9;
const HEAP = 10;
const OPERATION = 0x70;
const HEAP_DELETE = 0x10;
const HEAP_UPDATE = 0x20;
const HEAP_HOT_UPDATE = 0x40;
const HEAP_LOCK = 0x60;
const HEAP2_LOCK_UPDATED = 0x60;
const XACT_ABORT = 0x20;
const XACT_HAS_INFO = 0x80;
const XINFO_HAS_DBINFO = 0x1;
const XINFO_HAS_SUBXACTS = 0x2;
const IS_MULTI = 0x01;
const EXCLUSIVE = 0x04;
const KEY_SHARE = 0x08;
const KEYS_UPDATED = 0x10;
const IS_PARTITION_MOVE = 0x10;

/**
 * Which rows a transaction has locked, beyond those that it changed: from the WAL, where PostgreSQL notes every row
 * lock (heap_lock_tuple in heapam.c), whether a statement, a function or a trigger took it. What a savepoint took back
 * is left out. Adding records a second time changes nothing.
 */
export class TransactionLocks {
  readonly xid: number;
  readonly #xids: Set<number>;
  readonly #state: { readonly xid: number; readonly aborted: Set<number>; round: number };
  readonly #files = new Map<string, LockedFile>();
  /** The file of the previous record, which is usually that of the next. */
  #latest: LockedFile | undefined;

  constructor(xid: number) {
    this.xid = xid;
    this.#state = { xid, aborted: new Set(), round: 0 };
    this.#xids = new Set([xid]);
  }

  /** True for the transaction, and for its subtransactions that were not rolled back. */
  includes(xid: number): boolean {
    return this.#xids.has(xid) && !this.#state.aborted.has(xid);
  }

  get files(): LockedFile[] {
    return [...this.#files.values()];
  }

  /** Returns a number by which `RowChoice` selects the locks that are added from now on. */
  beginRound(): number {
    return ++this.#state.round;
  }

  add(bytes: Buffer): void {
    const xid = readXid(bytes);
    if (xid === 0) return;
    const record = readWalRecord(bytes);
    if (record.topXid === this.xid) this.#xids.add(xid);
    if (!this.includes(xid)) return;
    const operation = record.info & OPERATION;
    if (record.resourceManager === XACT && operation === XACT_ABORT) this.#onAbort(record);
    else if (record.resourceManager === HEAP2 && operation === HEAP2_LOCK_UPDATED) this.#onLock(record);
    else if (record.resourceManager === HEAP) this.#onHeap(record, operation);
  }

  #onHeap(record: WalRecord, operation: number): void {
    switch (operation) {
      case HEAP_LOCK:
        return this.#onLock(record);
      case HEAP_DELETE:
        return this.#onChange(record, record.blocks.get(0), record.data[7] & IS_PARTITION_MOVE ? LEFT_PARTITION : 3);
      case HEAP_UPDATE:
      case HEAP_HOT_UPDATE:
        return this.#onUpdate(record);
      default:
    }
  }

  /** xl_heap_lock, xl_heap_lock_updated: xmax, offset, bits. */
  #onLock({ xid, data, blocks }: WalRecord): void {
    const block = blocks.get(0);
    if (block === undefined) return;
    const bits = data[6];
    const at = place(block.number, data.readUInt16LE(4));
    if ((bits & IS_MULTI) !== 0) this.#of(block).lockInMultixact(xid, at, data.readUInt32LE(0));
    else this.#of(block).lock(xid, at, strength(bits));
  }

  /** xl_heap_update and xl_heap_delete begin alike: xmax, the old row's offset, bits. */
  #onChange({ xid, data }: WalRecord, block: Block | undefined, takes: Change): void {
    if (block !== undefined) this.#of(block).change(xid, place(block.number, data.readUInt16LE(4)), takes);
  }

  /** xl_heap_update: what #onChange reads, flags, xmax and offset of the new row. */
  #onUpdate(record: WalRecord): void {
    const { xid, data, blocks } = record;
    // Block 1 is the old row's where the new one went to another page.
    const [to, from] = [blocks.get(0), blocks.get(1) ?? blocks.get(0)];
    if (to === undefined || from === undefined) return;
    // That the key changed can't be told: the bits say FOR UPDATE after a lock of that kind as well.
    this.#onChange(record, from, 2);
    this.#of(to).move(xid, place(from.number, data.readUInt16LE(4)), place(to.number, data.readUInt16LE(12)));
  }

  /** A savepoint was rolled back, with those inside it. */
  #onAbort({ xid, info, data }: WalRecord): void {
    const { aborted } = this.#state;
    aborted.add(xid);
    if ((info & XACT_HAS_INFO) === 0) return;
    const present = data.readUInt32LE(8);
    let at = 12 + ((present & XINFO_HAS_DBINFO) === 0 ? 0 : 8);
    if ((present & XINFO_HAS_SUBXACTS) === 0) return;
    for (let left = data.readInt32LE(at); left > 0; left--) aborted.add(data.readUInt32LE((at += 4)));
  }

  /** A transaction writes to one database. */
  #of({ file }: Block): LockedFile {
    if (this.#latest?.file.node === file.node && this.#latest.file.tablespace === file.tablespace) return this.#latest;
    const key = `${file.tablespace}/${file.node}`;
    this.#latest = this.#files.get(key) ?? new LockedFile(file, this.#state);
    this.#files.set(key, this.#latest);
    return this.#latest;
  }
}

/** compute_infobits (heapam.c) and the lock bits of htup_details.h. */
function strength(bits: number): LockStrength {
  if ((bits & KEYS_UPDATED) !== 0) return 3;
  if ((bits & EXCLUSIVE) === 0) return 0;
  return (bits & KEY_SHARE) === 0 ? 2 : 1;
}
