import { Message } from '../../pgoutput/messages.ts';
import { NOT_SENT, TuplePlaces } from '../../pgoutput/tuple-places.ts';
import { readRowChange } from '../../pgoutput/tuples.ts';
import type { TableStatements } from '../statements.ts';
import { ArrayText } from './array-text.ts';
import { changeByKey } from './many-rows.ts';
import { MANY, type BulkSink, type Gathering } from './sink.ts';

/** Bytes of values that travel in one statement. */
const STATEMENT_SIZE = 512 * 1024;

/** Where the old key of a DELETE record begins, and the new row of an UPDATE record that has no old one. */
const ROW = 6;

/**
 * Updates that leave the key alone, or deletes, of rows that are found by their key. Rows are changed in the order of
 * the arrays, which is that of the origin: unique keys may wander from row to row.
 */
export class KeyedChanges implements Gathering {
  readonly type: number;
  readonly table: TableStatements;
  readonly #sink: BulkSink;
  readonly #key: readonly number[];
  /** Of an UPDATE: columns that it may set. */
  readonly #settable: readonly number[];
  readonly #places = new TuplePlaces();
  #first: Buffer[] = [];
  /** Of an UPDATE: columns that the rows in the making have values for; undefined before the first. */
  #sent: readonly number[] | undefined;
  #arrays: ArrayText[] = [];
  #size = 0;
  #rows = 0;
  /** One statement updates a row once. As hashes: two keys with the same one only end a statement early. */
  readonly #keys = new Set<number>();
  #statement: { readonly written: string; readonly sql: string } | undefined;

  constructor(table: TableStatements, type: number, sink: BulkSink) {
    this.type = type;
    this.table = table;
    this.#sink = sink;
    this.#key = table.keyColumns;
    this.#settable = type === Message.update ? table.writtenColumns.filter((i) => !this.#key.includes(i)) : [];
  }

  /**
   * Whether changes of this table can be gathered at all: of an identity that may have changed only the row itself
   * tells.
   */
  static suits(table: TableStatements): boolean {
    return table.keyColumns.length > 0 && !table.hasHiddenIdentity;
  }

  get size(): number {
    return this.#size;
  }

  /** False for a change that only a statement of its own can carry out, after what was gathered. */
  add(record: Buffer): boolean {
    // K: the key is another one; O: the old row as a whole.
    if (record[5] !== (this.type === Message.update ? 0x4e : 0x4b)) return false;
    if (this.#settable.length === 0 && this.type === Message.update) return false;
    if (this.#rows > 0 && this.#gather(record)) return true;
    this.#first.push(record);
    this.#size += record.length;
    if (this.#first.length < MANY) return true;
    const held = this.#first;
    this.#first = [];
    this.#size = 0;
    // The same few rows again and again.
    if (new Set(held.map((one) => this.#readKey(one))).size < MANY) this.#oneByOne(held);
    else for (const one of held) this.#gather(one);
    return true;
  }

  /** FNV-1a, cut to what V8 holds as a small integer. */
  #readKey(record: Buffer): number {
    this.#places.read(record, ROW);
    const { starts, ends } = this.#places;
    let hash = 0x811c9dc5 | 0;
    for (const i of this.#key) {
      for (let at = starts[i]; at < ends[i]; at++) hash = Math.imul(hash ^ record[at], 0x01000193);
      hash = Math.imul(hash, 0x01000193);
    }
    return hash >> 1;
  }

  /** False, and nothing done but what was gathered sent, where the row is changed already. */
  #gather(record: Buffer): boolean {
    const key = this.#readKey(record);
    if (this.#keys.has(key)) {
      this.#send();
      return false;
    }
    if (!this.#sendsTheSame()) this.#send();
    if (this.type === Message.update) this.#keys.add(key);
    this.#rows += 1;
    this.#sent ??= this.#settable.filter((i) => this.#places.starts[i] !== NOT_SENT);
    let at = 0;
    for (const i of this.#written(this.#sent)) this.#value(at++, record, i);
    for (const i of this.#key) this.#value(at++, record, i);
    if (this.#size >= STATEMENT_SIZE) this.#send();
    return true;
  }

  /** An UPDATE that changed nothing still has to find its row. */
  #written(sent: readonly number[]): readonly number[] {
    return this.type === Message.update && sent.length === 0 ? this.#key : sent;
  }

  #value(at: number, record: Buffer, column: number): void {
    const array = (this.#arrays[at] ??= new ArrayText());
    const before = array.length;
    const start = this.#places.starts[column];
    if (start < 0) array.null();
    else array.range(record, start, this.#places.ends[column]);
    this.#size += array.length - before;
  }

  /** Large values that stayed as they were are not sent. */
  #sendsTheSame(): boolean {
    if (this.#sent === undefined) return true;
    let at = 0;
    for (const i of this.#settable) {
      if (this.#places.starts[i] === NOT_SENT) continue;
      if (this.#sent[at++] !== i) return false;
    }
    return at === this.#sent.length;
  }

  #send(): void {
    const rows = this.#rows;
    if (this.#sent === undefined || rows === 0) return;
    const written = this.#written(this.#sent);
    const parameters = this.#arrays.slice(0, written.length + this.#key.length).map((array) => array.take());
    const sql = this.#sql(written);
    this.#sink.many(this.table, { key: sql, sql, parameters }, rows, false);
    this.#keys.clear();
    this.#rows = 0;
    this.#sent = undefined;
    this.#size = 0;
  }

  #sql(written: readonly number[]): string {
    const columns = written.join();
    if (this.#statement?.written !== columns)
      this.#statement = { written: columns, sql: changeByKey(this.table, written, this.#key) };
    return this.#statement.sql;
  }

  #oneByOne(records: readonly Buffer[]): void {
    for (const record of records) this.#sink.one(this.table, readRowChange(record));
  }

  flush(): void {
    this.#send();
    this.#oneByOne(this.#first);
    this.#first = [];
    this.#size = 0;
  }
}
