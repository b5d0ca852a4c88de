import { checkWalFormat, followsAbandonedRecord } from '../../runtime/postgres-versions.ts';

/**
 * Constants from access/xlog_internal.h and access/xlogrecord.h, unchanged from PostgreSQL 9.5 to 19. The WAL uses the
 * server's byte order.
 */
export const WAL_PAGE = 8192;
export const SHORT_HEADER = 24;
export const LONG_HEADER = 40;
const FIRST_IS_CONTRECORD = 0x1;
const HAS_LONG_HEADER = 0x2;
const RECORD_HEADER = 24;
const XLOG_RESOURCE_MANAGER = 0;
const XLOG_SWITCH = 0x40;

const aligned = (length: number): number => (length + 7) & ~7;

/** Locates a complete record, with its 24-byte header, in `bytes`. */
export interface RecordPlace {
  bytes: Buffer;
  at: number;
  length: number;
  /** The distance in the WAL from the reader's first page to the record. */
  offset: number;
}

/** Splits WAL pages into complete records. A record shares memory with its page, unless it spans pages. */
export class WalReader {
  /** The record that `next` has found. The object is reused, because most callers skip most records. */
  readonly record: RecordPlace = { bytes: Buffer.alloc(0), at: 0, length: 0, offset: 0 };
  readonly #start: bigint;
  #page: Buffer = this.record.bytes;
  #pageOffset = -WAL_PAGE;
  #at = 0;
  /** The number of bytes that an incomplete record still lacks. */
  #missing = 0;
  /** The parts of the incomplete record. Undefined if the record began before the first page, and is skipped. */
  #parts: Buffer[] | undefined;
  #isSwitched = false;

  /** `start` is the LSN of the first page, and must be a multiple of the page size. */
  constructor(start: bigint) {
    this.#start = start;
  }

  /** True after an XLOG_SWITCH record, which leaves the rest of the segment empty. */
  get isSwitched(): boolean {
    return this.#isSwitched;
  }

  /** All records that begin between the first page and this LSN have been returned. */
  get position(): bigint {
    return this.#start + BigInt(this.#parts === undefined ? this.#pageOffset + this.#at : this.record.offset);
  }

  /** Calls `feed`, and yields the records that end in this page. */
  *push(page: Buffer): Iterable<Buffer> {
    const { record } = this;
    this.feed(page);
    while (this.next()) yield record.bytes.subarray(record.at, record.at + record.length);
  }

  /** Supplies the next page. Only the last page may be partial. Throws if the page has the wrong address or format. */
  feed(page: Buffer): void {
    const flags = page.length < SHORT_HEADER ? 0 : page.readUInt16LE(2);
    const isLong = (flags & HAS_LONG_HEADER) !== 0;
    this.#page = page;
    this.#pageOffset += WAL_PAGE;
    this.#at = isLong ? LONG_HEADER : SHORT_HEADER;
    if (this.#isSwitched && !isLong) return;
    this.#isSwitched = false;
    const address = this.#start + BigInt(this.#pageOffset);
    if (page.length < SHORT_HEADER || page.readBigUInt64LE(8) !== address)
      throw new Error(
        `could not find the WAL page at ${address.toString(16)}; only little-endian servers are supported`,
      );
    checkWalFormat(page);
    if (this.#pageOffset > 0 && !followsAbandonedRecord(page)) return;
    this.#parts = undefined;
    this.#missing = (flags & FIRST_IS_CONTRECORD) === 0 ? 0 : page.readUInt32LE(16);
  }

  /** Sets `record` to the next record that ends in the current page. Returns false if there is none. */
  next(): boolean {
    const page = this.#page;
    const at = this.#at;
    if (this.#isSwitched || at >= page.length) return false;
    if (this.#missing > 0) return this.#continueRecord();
    if (at + 4 > page.length) return false;
    const length = page.readUInt32LE(at);
    if (length < RECORD_HEADER) throw new Error('the WAL ends where a record was expected');
    this.record.offset = this.#pageOffset + at;
    this.record.length = length;
    if (at + length > page.length) {
      this.#parts = [];
      this.#missing = length;
      return this.#continueRecord();
    }
    this.#at += aligned(length);
    return this.#found(page, at);
  }

  #continueRecord(): boolean {
    const parts = this.#parts;
    const part = this.#page.subarray(this.#at, this.#at + this.#missing);
    parts?.push(part);
    this.#at += aligned(part.length);
    this.#missing -= part.length;
    if (this.#missing > 0) return false;
    this.#parts = undefined;
    return parts === undefined ? this.next() : this.#found(Buffer.concat(parts), 0);
  }

  #found(bytes: Buffer, at: number): true {
    this.record.bytes = bytes;
    this.record.at = at;
    this.#isSwitched = bytes[at + 17] === XLOG_RESOURCE_MANAGER && (bytes[at + 16] & 0xf0) === XLOG_SWITCH;
    return true;
  }
}
