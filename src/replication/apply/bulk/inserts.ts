import { LARGE } from '../../../wire/large-message.ts';
import { TuplePlaces } from '../../pgoutput/tuple-places.ts';
import { readRowChange } from '../../pgoutput/tuples.ts';
import { CopyText } from '../copy-text.ts';
import type { TableStatements } from '../statements.ts';
import { MANY, type BulkSink, type Gathering } from './sink.ts';

/** Bytes of COPY data that travel in one command: so many that they are sent without being copied. */
const COPY_SIZE = LARGE;

/** Where the new row of an INSERT record begins. */
const ROW = 6;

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

  #copy(record: Buffer): void {
    this.#places.read(record, ROW);
    this.#text.rowAt(record, this.#places, this.table.writtenColumns);
    if (this.#text.length >= COPY_SIZE) this.#sink.copy(this.table, this.#text.take());
  }

  flush(): void {
    for (const record of this.#first) this.#sink.one(this.table, readRowChange(record));
    if (this.#text.length > 0) this.#sink.copy(this.table, this.#text.take());
  }
}
