import { Copier } from '../../runtime/bytes.ts';
import { abortedBy, isAbort, isPlainInsert, isRowRecord, updatesSharedRow } from './transaction-locks.ts';
import { LOGICAL_MESSAGE, readExplanation } from './wal-message.ts';
import { WAL_PAGE, type RecordPlace } from './wal-reader.ts';
import { haveSameFile, readWalRecord } from './wal-record.ts';

/** Summarizes the WAL records that begin at or after the LSN `start`, and before `end`. */
export interface Extent {
  readonly start: bigint;
  readonly end: bigint;
  /** Includes every transaction and subtransaction whose row locks those records affect. */
  readonly xids: Uint32Array;
}

export interface LoadedExtent extends Extent {
  /** The records that locks and the audit need, each as `[u32 low half of its LSN][u32 owner][record]`. */
  readonly entries: Buffer;
}

const OWNER = 4;
const RECORD = 8;
/** The owner of an abort record, which can affect several subtransactions. */
const ANY_OWNER = 0;
/** The owner of a second copy of each UPDATE that carries others' locks to a new row version. No client has this ID. */
export const LOCKERS = 1;
/** An insert that repeats the previous record is stored as only this length. */
export const REPEAT_LENGTH = 4;

const lowHalf = (position: bigint): number => Number(BigInt.asUintN(32, position));
const entryEnd = (entries: Buffer, at: number): number => at + RECORD + entries.readUInt32LE(at + RECORD);

/** Returns the entries of the records that begin at or after `from`, and before `to`. */
export function entriesBetween({ start, end, entries }: LoadedExtent, from: bigint, to: bigint): Buffer {
  const base = lowHalf(start);
  const seek = (position: bigint): number => {
    if (position >= end) return entries.length;
    const distance = Number(position - start);
    let at = 0;
    while (at < entries.length && (entries.readUInt32LE(at) - base) >>> 0 < distance) at = entryEnd(entries, at);
    return at;
  };
  return entries.subarray(seek(from), seek(to));
}

/** Calls `add` for each abort record, and for each record whose owner `isWanted` accepts. Skips repeats. */
export function forRecordsOf(
  entries: Buffer,
  isWanted: (xid: number) => boolean,
  add: (record: Buffer, owner: number) => void,
): void {
  for (let at = 0; at < entries.length; at = entryEnd(entries, at)) {
    if (entries.readUInt32LE(at + RECORD) === REPEAT_LENGTH) continue;
    const owner = entries.readUInt32LE(at + OWNER);
    if (owner === ANY_OWNER || isWanted(owner)) add(entries.subarray(at + RECORD, entryEnd(entries, at)), owner);
  }
}

/** Receives a record that begins `distance` bytes after the LSN `base`. */
export type RecordObserver = (record: Buffer, base: bigint, distance: number) => void;

/** Calls `observe` for each entry whose owner `isWanted` accepts, including repeats. `base` precedes the entries. */
export function observeEntries(
  entries: Buffer,
  base: bigint,
  isWanted: (xid: number) => boolean,
  observe: RecordObserver,
): void {
  const low = lowHalf(base);
  for (let at = 0; at < entries.length; at = entryEnd(entries, at)) {
    if (!isWanted(entries.readUInt32LE(at + OWNER))) continue;
    observe(entries.subarray(at + RECORD, entryEnd(entries, at)), base, (entries.readUInt32LE(at) - low) >>> 0);
  }
}

/** Joins two adjacent extents. */
export function joinExtents(first: LoadedExtent, second: LoadedExtent): LoadedExtent {
  const xids = new Uint32Array(first.xids.length + second.xids.length);
  xids.set(first.xids);
  xids.set(second.xids, first.xids.length);
  return { start: first.start, end: second.end, xids, entries: Buffer.concat([first.entries, second.entries]) };
}

/** Builds an extent from consecutive WAL records. Of most records, it examines only the fixed header. */
export class ExtentBuilder {
  readonly #start: bigint;
  readonly #base: number;
  readonly #firstOffset: number;
  /** The transactions whose later records cannot name a top-level transaction. */
  readonly #identified = new Set<number>();
  readonly #xids = new Set<number>();
  readonly #kept: (RecordPlace & { readonly owner: number; readonly stored: number })[] = [];
  #length = 0;

  /** `base` is the LSN from which the records' offsets count. Records that begin before `start` are ignored. */
  constructor(base: bigint, start: bigint) {
    this.#start = start;
    this.#base = lowHalf(base);
    this.#firstOffset = Number(start - base);
  }

  add(place: RecordPlace): void {
    const { bytes, at, length, offset } = place;
    const xid = bytes.readUInt32LE(at + 4);
    if (offset < this.#firstOffset || this.#keepsExplanation(place) || xid === 0) return;
    if (this.#repeatsInsert(place, xid)) {
      this.#xids.add(xid);
      return this.#append(place, xid, REPEAT_LENGTH);
    }
    // Only the first record that a backend writes for a subtransaction names the top-level transaction. That record can
    // be of any kind. Records of parallel workers can precede it, but workers neither write nor lock rows.
    const topXid = this.#identified.has(xid) ? undefined : readWalRecord(bytes.subarray(at, at + length)).topXid;
    const info = bytes[at + 16];
    const resourceManager = bytes[at + 17];
    if (isAbort(resourceManager, info)) {
      for (const aborted of abortedBy(readWalRecord(bytes.subarray(at, at + length)))) this.#xids.add(aborted);
      this.#append(place, ANY_OWNER);
    } else if (topXid !== undefined || isRowRecord(resourceManager, info)) {
      this.#identified.add(xid);
      this.#xids.add(topXid ?? xid);
      this.#append(place, topXid ?? xid);
      if (!updatesSharedRow(place)) return;
      this.#xids.add(LOCKERS);
      this.#append(place, LOCKERS);
    }
  }

  #keepsExplanation(place: RecordPlace): boolean {
    const { bytes, at, length } = place;
    if (bytes[at + 17] !== LOGICAL_MESSAGE) return false;
    const record = readWalRecord(bytes.subarray(at, at + length));
    const explanation = readExplanation(record);
    const owner = explanation && (record.topXid ?? explanation.xid);
    if (owner === undefined || owner <= LOCKERS) return false;
    this.#xids.add(owner);
    this.#append(place, owner);
    return true;
  }

  /**
   * Whether the previous kept record and this one insert into the same table, in the same WAL page. An insert is only
   * counted, and a scan begins at the start of a page.
   */
  #repeatsInsert(place: RecordPlace, xid: number): boolean {
    const previous = this.#kept.at(-1);
    if (previous?.bytes.readUInt32LE(previous.at + 4) !== xid) return false;
    if (Math.floor(previous.offset / WAL_PAGE) !== Math.floor(place.offset / WAL_PAGE)) return false;
    return isPlainInsert(previous) && isPlainInsert(place) && haveSameFile(previous, place);
  }

  #append({ bytes, at, length, offset }: RecordPlace, owner: number, stored = length): void {
    this.#kept.push({ bytes, at, length, offset, owner, stored });
    this.#length += RECORD + stored;
  }

  finish(end: bigint): LoadedExtent {
    // A pooled buffer would retain its whole pool for as long as the extent is cached.
    const entries = Buffer.allocUnsafeSlow(this.#length);
    const copier = new Copier();
    let next = 0;
    for (const { bytes, at, offset, owner, stored } of this.#kept) {
      entries.writeUInt32LE((this.#base + offset) >>> 0, next);
      entries.writeUInt32LE(owner, next + OWNER);
      if (stored === REPEAT_LENGTH) entries.writeUInt32LE(stored, next + RECORD);
      else copier.copy(bytes, at, at + stored, entries, next + RECORD);
      next += RECORD + stored;
    }
    return { start: this.#start, end, xids: Uint32Array.from(this.#xids), entries };
  }
}
