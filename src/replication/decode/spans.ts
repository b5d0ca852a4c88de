import { lsn, type Lsn } from '../../runtime/ids.ts';
import type { RecordsMark } from './transaction-records.ts';

/**
 * The ID of the transaction or subtransaction that wrote a span. For a logical message, pgoutput sends only the
 * top-level ID, so the message's LSN is stored until the writer has been looked up in the WAL.
 */
export type Writer = number | Lsn;

/** The offsets of the fields of one span, and its size. */
const AT = { writer: 0, isLsn: 8, records: 9, bytes: 14, crc: 20, changed: 24, notifications: 28 };
const SIZE = 32;
const PER_PAGE = 256;

const offsetOf = (index: number): number => (index % PER_PAGE) * SIZE;

/**
 * The spans of a streamed transaction. A span is a run of changes by the same transaction or subtransaction, or a
 * single logical message. Spans are packed into buffers, because a loop with an exception block adds one for each row.
 */
export class Spans {
  readonly #pages: Buffer[] = [];
  #length = 0;
  #lastWriter: Writer | undefined;

  get length(): number {
    return this.#length;
  }

  /** The writer of the last span. It is cached because every change is compared with it. */
  get lastWriter(): Writer | undefined {
    return this.#lastWriter;
  }

  /** Adds a span that begins at the given position in the transaction's records. */
  push(writer: Writer, { checksum, changed, notifications }: RecordsMark): void {
    const index = this.#length++;
    if (index === this.#pages.length * PER_PAGE) this.#pages.push(Buffer.alloc(PER_PAGE * SIZE));
    const [page, at] = [this.#pageOf(index), offsetOf(index)];
    page.writeUIntBE(checksum.records, at + AT.records, 5);
    page.writeUIntBE(checksum.bytes, at + AT.bytes, 6);
    page.writeUInt32BE(checksum.crc, at + AT.crc);
    page.writeUInt32BE(changed, at + AT.changed);
    page.writeUInt32BE(notifications, at + AT.notifications);
    this.setWriter(index, writer);
  }

  writerAt(index: number): Writer {
    const [page, at] = [this.#pageOf(index), offsetOf(index)];
    const writer = page.readBigUInt64BE(at + AT.writer);
    return page[at + AT.isLsn] === 1 ? lsn(writer) : Number(writer);
  }

  /** Returns the last known ID among the writers of the first `length` bytes. */
  lastWriterWithin(length: number): number | undefined {
    let [low, high] = [0, this.#length];
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (this.#pageOf(middle).readUIntBE(offsetOf(middle) + AT.bytes, 6) < length) low = middle + 1;
      else high = middle;
    }
    for (let index = low - 1; index >= 0; index--) {
      const writer = this.writerAt(index);
      if (typeof writer === 'number') return writer;
    }
    return undefined;
  }

  setWriter(index: number, writer: Writer): void {
    const [page, at] = [this.#pageOf(index), offsetOf(index)];
    page.writeBigUInt64BE(BigInt(writer), at + AT.writer);
    page[at + AT.isLsn] = typeof writer === 'number' ? 0 : 1;
    if (index === this.#length - 1) this.#lastWriter = writer;
  }

  /** Keeps the first `count` spans. Returns the position at which the first removed span began, if there is one. */
  truncate(count: number): RecordsMark | undefined {
    if (count >= this.#length) return undefined;
    this.#length = count;
    this.#lastWriter = count === 0 ? undefined : this.writerAt(count - 1);
    const [page, at] = [this.#pageOf(count), offsetOf(count)];
    return {
      checksum: {
        records: page.readUIntBE(at + AT.records, 5),
        bytes: page.readUIntBE(at + AT.bytes, 6),
        crc: page.readUInt32BE(at + AT.crc),
      },
      changed: page.readUInt32BE(at + AT.changed),
      notifications: page.readUInt32BE(at + AT.notifications),
    };
  }

  #pageOf(index: number): Buffer {
    return this.#pages[Math.floor(index / PER_PAGE)];
  }
}
