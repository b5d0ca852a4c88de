import { viewOf } from '../../../runtime/bytes.ts';
import { Message } from '../../pgoutput/messages.ts';
import { TuplePlaces } from '../../pgoutput/tuple-places.ts';
import { readRowChange } from '../../pgoutput/tuples.ts';
import { CopyText } from '../copy-text.ts';
import type { TableStatements } from '../statements.ts';
import { ArrayText } from './array-text.ts';
import { changeByImage, columnInfo, indexedColumn } from './many-rows.ts';
import { openImage, RowImages, type RowImage } from './row-images.ts';
import { MANY, type BulkSink, type Gathering } from './sink.ts';

/**
 * A row that was there before what is gathered here (`old`), and what has become of it. A new row has no old one, a
 * deleted one is nothing now.
 */
interface Fate {
  readonly old: RowImage | undefined;
  now: RowImage | undefined;
}

/**
 * Changes of a table without a key, as many as may be: each statement reads the whole table. Rows of which all values
 * are the same are as good as each other, so all that matters is how many of which there are: a row that is changed
 * twice is changed once, to what it is in the end.
 */
export class KeylessChanges implements Gathering {
  readonly table: TableStatements;
  readonly #sink: BulkSink;
  readonly #images: RowImages;
  readonly #first: Buffer[] = [];
  readonly #fates: Fate[] = [];
  /** Those with a row that was made here, by its image. */
  readonly #made = new Map<RowImage, Fate[]>();
  /** Of GENERATED ALWAYS AS IDENTITY, which an UPDATE can't set. */
  readonly #fixed: readonly number[];
  size = 0;

  constructor(table: TableStatements, sink: BulkSink) {
    this.table = table;
    this.#sink = sink;
    this.#images = new RowImages(table.writtenColumns);
    this.#fixed = table.writtenColumns.filter((i) => columnInfo(table, i)?.identityAlways === true);
  }

  /** False for a change that only a statement of its own can carry out, after what was gathered. */
  add(record: Buffer): boolean {
    const images = this.#images;
    if (!images.read(record)) return false;
    if (record[0] === Message.update && this.#fixed.some((i) => images.changes(i))) return false;
    this.size += record.length;
    if (this.#fates.length > 0) this.#apply();
    else if (this.#first.push(record) >= MANY)
      for (const held of this.#first.splice(0)) if (images.read(held)) this.#apply();
    return true;
  }

  /** The change that was read last. */
  #apply(): void {
    const { old, new: now } = this.#images;
    const made = old === undefined || this.#made.size === 0 ? undefined : this.#made.get(old)?.pop();
    const fate = made ?? { old, now };
    fate.now = now;
    if (made === undefined) this.#fates.push(fate);
    if (now === undefined) return;
    const same = this.#made.get(now);
    if (same === undefined) this.#made.set(now, [fate]);
    else same.push(fate);
  }

  flush(): void {
    for (const record of this.#first.splice(0)) this.#sink.one(this.table, readRowChange(record));
    const fates = this.#fates.splice(0);
    this.#made.clear();
    this.size = 0;
    this.#change(fates.filter(({ old, now }) => old !== undefined && now === undefined));
    this.#change(fates.filter(({ old, now }) => old !== undefined && now !== undefined));
    this.#insert(fates.filter(({ old, now }) => old === undefined && now !== undefined));
  }

  #change(fates: readonly Fate[]): void {
    if (fates.length === 0) return;
    const { writtenColumns: columns } = this.table;
    const written = fates[0].now === undefined ? [] : columns.filter((i) => !this.#fixed.includes(i));
    const newValues = new ImageColumns(written.map((i) => columns.indexOf(i)));
    const oldValues = new ImageColumns([...columns.keys()]);
    const counts = new Map<RowImage, number>();
    const ordinals = fates.map(({ old = '', now }) => {
      if (now !== undefined) newValues.add(now);
      oldValues.add(old);
      const count = (counts.get(old) ?? 0) + 1;
      counts.set(old, count);
      return count;
    });
    const indexed = indexedColumn(this.table, (i) => oldValues.hasNulls(columns.indexOf(i)));
    const sql = changeByImage(this.table, written, indexed);
    const parameters = [...newValues.take(), ...oldValues.take(), Buffer.from(`{${ordinals.join()}}`)];
    this.#sink.many(this.table, { key: sql, sql, parameters }, fates.length, true);
  }

  #insert(fates: readonly Fate[]): void {
    if (fates.length === 0) return;
    const [text, places, all] = [new CopyText(), new TuplePlaces(), [...this.table.writtenColumns.keys()]];
    for (const { now = '' } of fates) {
      const bytes = openImage(now, places);
      text.rowAt(bytes, viewOf(bytes), places, all);
    }
    this.#sink.copy(this.table, text.take());
  }
}

/** An array for each of some columns of images. */
class ImageColumns {
  readonly #columns: readonly number[];
  readonly #arrays: readonly ArrayText[];
  readonly #places = new TuplePlaces();
  readonly #withNulls = new Set<number>();

  constructor(columns: readonly number[]) {
    this.#columns = columns;
    this.#arrays = columns.map(() => new ArrayText());
  }

  add(image: RowImage): void {
    const bytes = openImage(image, this.#places);
    const { starts, ends } = this.#places;
    this.#columns.forEach((column, at) => {
      if (starts[column] >= 0) return this.#arrays[at].range(bytes, starts[column], ends[column]);
      this.#arrays[at].null();
      this.#withNulls.add(column);
    });
  }

  hasNulls(column: number): boolean {
    return this.#withNulls.has(column);
  }

  take(): Buffer[] {
    return this.#arrays.map((array) => array.take());
  }
}
