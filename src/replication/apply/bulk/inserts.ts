import { viewOf } from '../../../runtime/bytes.ts';
import { LARGE } from '../../../wire/large-message.ts';
import { damagedMessage, Message } from '../../pgoutput/messages.ts';
import { TupleOffsets } from '../../pgoutput/tuple-offsets.ts';
import { readRowChange } from '../../pgoutput/tuples.ts';
import { CopyText } from '../rows/copy-text.ts';
import type { TableStatements } from '../rows/statements.ts';
import { MIN_BATCH_ROWS, type BulkSink, type ChangeBatch } from './sink.ts';

/**
 * The number of bytes to collect for one COPY command. From this size on, the protocol writer sends a buffer without
 * copying it.
 */
const COPY_SIZE = LARGE;

/** The offset of the new row in an INSERT record. */
const ROW = 6;

/** The result of consuming consecutive records: their number, and the offset of the next record. */
export interface Run {
  readonly rows: number;
  readonly end: number;
}

/** A batch of inserts into one table. It uses COPY once it has MIN_BATCH_ROWS rows, and single INSERTs otherwise. */
export class Inserts implements ChangeBatch {
  readonly table: TableStatements;
  readonly #sink: BulkSink;
  readonly #text = new CopyText();
  readonly #places = new TupleOffsets();
  /** The records that are buffered until there are enough for COPY. */
  #first: Buffer[] = [];
  #firstSize = 0;
  #usesCopy = false;

  constructor(table: TableStatements, sink: BulkSink) {
    this.table = table;
    this.#sink = sink;
  }

  get size(): number {
    return this.#firstSize + this.#text.length;
  }

  add(record: Buffer): void {
    if (this.#usesCopy) return this.#copy(record);
    this.#first.push(record);
    this.#firstSize += record.length;
    if (this.#first.length < MIN_BATCH_ROWS) return;
    this.#usesCopy = true;
    for (const buffered of this.#first) this.#copy(buffered);
    this.#first = [];
    this.#firstSize = 0;
  }

  /**
   * Adds consecutive INSERT records of one relation to the COPY buffer, starting at offset `at`. Each record is `[u32
   * length][INSERT]`. Stops at an incomplete or different record, or when the buffer is full. Sending the buffer is
   * left to `add`, whose caller handles backpressure.
   */
  addRun(bytes: Buffer, at: number): Run {
    if (!this.#usesCopy) return { rows: 0, end: at };
    const view = viewOf(bytes);
    const relation = view.getUint32(at + 5);
    let rows = 0;
    let end = at;
    while (this.#text.length < COPY_SIZE && end + 4 + ROW < bytes.length) {
      const next = end + 4 + view.getUint32(end);
      if (next > bytes.length || bytes[end + 4] !== Message.insert || view.getUint32(end + 5) !== relation) break;
      if (this.#places.read(bytes, end + 4 + ROW) > next) throw damagedMessage();
      this.#text.rowAt(bytes, view, this.#places, this.table.writtenColumns);
      rows += 1;
      end = next;
    }
    return { rows, end };
  }

  #copy(record: Buffer): void {
    this.#places.read(record, ROW);
    this.#text.rowAt(record, viewOf(record), this.#places, this.table.writtenColumns);
    if (this.#text.length >= COPY_SIZE) this.#sink.copy(this.table, this.#text.take());
  }

  flush(): void {
    for (const record of this.#first) this.#sink.one(this.table, readRowChange(record));
    if (this.#text.length > 0) this.#sink.copy(this.table, this.#text.take());
  }
}
