import { viewOf } from '../../../runtime/bytes.ts';
import { LARGE } from '../../../wire/large-message.ts';
import { damagedMessage, Message } from '../../pgoutput/messages.ts';
import { TuplePlaces } from '../../pgoutput/tuple-places.ts';
import { readRowChange } from '../../pgoutput/tuples.ts';
import { CopyText } from '../copy-text.ts';
import type { TableStatements } from '../statements.ts';
import { MANY, type BulkSink, type Gathering } from './sink.ts';

/** Bytes of COPY data that travel in one command: so many that they are sent without being copied. */
const COPY_SIZE = LARGE;

/** Where the new row of an INSERT record begins. */
const ROW = 6;

/** Records that were taken together, and where the next one begins. */
export interface Run {
  readonly rows: number;
  readonly end: number;
}

/** Rows for one table, by COPY as soon as they are many. */
export class Inserts implements Gathering {
  readonly table: TableStatements;
  readonly #sink: BulkSink;
  readonly #text = new CopyText();
  readonly #places = new TuplePlaces();
  /** The first few records. */
  #first: Buffer[] = [];
  #firstSize = 0;
  #isMany = false;

  constructor(table: TableStatements, sink: BulkSink) {
    this.table = table;
    this.#sink = sink;
  }

  get size(): number {
    return this.#firstSize + this.#text.length;
  }

  add(record: Buffer): void {
    if (this.#isMany) return this.#copy(record);
    this.#first.push(record);
    this.#firstSize += record.length;
    if (this.#first.length < MANY) return;
    this.#isMany = true;
    for (const held of this.#first) this.#copy(held);
    this.#first = [];
    this.#firstSize = 0;
  }

  /**
   * Takes the whole records `[u32 length][INSERT]` from `at` on that are of the first one's relation. It sends nothing:
   * the record that fills a COPY is left to `add`, whose caller waits for the server.
   */
  addRun(bytes: Buffer, at: number): Run {
    if (!this.#isMany) return { rows: 0, end: at };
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
