/**
 * Constants from access/xlog_internal.h and access/xlogrecord.h, unchanged from PostgreSQL 9.5 to 18. The WAL uses the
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

/**
 * Splits WAL pages into complete records, each with its 24-byte header. The records share memory with the page passed
 * to `push`. Data is copied only when a record spans pages.
 */
export class WalReader {
  /** The LSN of the page that must be pushed next. */
  #page: bigint;
  /** The number of bytes left to skip, if the first page starts in the middle of a record. */
  #skip: number | undefined;
  #buffered: Buffer[] = [];
  #bufferedLength = 0;
  #needed = RECORD_HEADER;
  /** True after an XLOG_SWITCH record, which leaves the rest of the segment empty. */
  #switched = false;

  /** `start` is the LSN of the first page, and must be a multiple of the page size. */
  constructor(start: bigint) {
    this.#page = start;
  }

  /**
   * Yields the records that end in this page. Only the last page may be partial. Throws if the page has the wrong
   * address.
   */
  *push(page: Buffer): Iterable<Buffer> {
    const flags = page.length < SHORT_HEADER ? 0 : page.readUInt16LE(2);
    const long = (flags & HAS_LONG_HEADER) !== 0;
    if (this.#switched && !long) {
      this.#page += BigInt(WAL_PAGE);
      return;
    }
    this.#switched = false;
    this.#check(page);
    let at = long ? LONG_HEADER : SHORT_HEADER;
    this.#skip ??= (flags & FIRST_IS_CONTRECORD) === 0 ? 0 : aligned(page.readUInt32LE(16));
    const skipped = Math.min(this.#skip, page.length - at);
    this.#skip -= skipped;
    at += skipped;
    if (at < page.length) yield* this.#records(page.subarray(at));
  }

  #check(page: Buffer): void {
    const address = page.length < SHORT_HEADER ? undefined : page.readBigUInt64LE(8);
    if (address !== this.#page)
      throw new Error(
        `could not find the WAL page at ${this.#page.toString(16)}; only little-endian servers are supported`,
      );
    this.#page += BigInt(WAL_PAGE);
  }

  *#records(more: Buffer): Iterable<Buffer> {
    let bytes = more;
    if (this.#bufferedLength > 0) {
      this.#buffered.push(more);
      this.#bufferedLength += more.length;
      if (this.#bufferedLength < this.#needed) return;
      bytes = Buffer.concat(this.#buffered, this.#bufferedLength);
    }
    let at = 0;
    this.#needed = RECORD_HEADER;
    while (bytes.length - at >= 4) {
      const length = bytes.readUInt32LE(at);
      if (length < RECORD_HEADER) throw new Error('the WAL ends where a record was expected');
      if (at + length > bytes.length) {
        this.#needed = length;
        break;
      }
      const record = bytes.subarray(at, at + length);
      yield record;
      at += aligned(length);
      if (isSwitch(record)) {
        this.#switched = true;
        at = bytes.length;
      }
    }
    // Alignment can move `at` past the end only in a partial last page, because full pages end on an aligned offset.
    this.#buffered = at < bytes.length ? [bytes.subarray(at)] : [];
    this.#bufferedLength = Math.max(bytes.length - at, 0);
  }
}

function isSwitch(record: Buffer): boolean {
  return record[17] === XLOG_RESOURCE_MANAGER && (record[16] & 0xf0) === XLOG_SWITCH;
}
