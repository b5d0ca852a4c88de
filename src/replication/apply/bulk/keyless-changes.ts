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
 * The net effect of a batch on one row: its image before the batch (`old`) and after it (`now`). An inserted row has no
 * `old`, and a deleted row has no `now`.
 */
interface Fate {
  readonly old: RowImage | undefined;
  now: RowImage | undefined;
}

/**
 * A batch of changes to a table without a key. Batches should be large, because each statement scans the whole table.
 * Rows with equal values are interchangeable, so only the final number of each matters. Several changes of one row are
 * therefore merged into one.
 */
export class KeylessChanges implements Gathering {
  readonly table: TableStatements;
  readonly #sink: BulkSink;
  readonly #images: RowImages;
  readonly #first: Buffer[] = [];
  readonly #fates: Fate[] = [];
  /** The rows that this batch has inserted or updated, by their current image. */
  readonly #made = new Map<RowImage, Fate[]>();
  /** The columns that are GENERATED ALWAYS AS IDENTITY, which an UPDATE cannot set. */
  readonly #fixed: readonly number[];
  size = 0;

  constructor(table: TableStatements, sink: BulkSink) {
    this.table = table;
    this.#sink = sink;
    this.#images = new RowImages(table.writtenColumns);
    this.#fixed = table.writtenColumns.filter((i) => columnInfo(table, i)?.identityAlways === true);
  }

  /** Returns false if the change needs a statement of its own. The caller must then flush this batch first. */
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

  /** Merges the change that `#images` has just read into the batch. */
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

/** Transposes row images into one array parameter for each selected column. */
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
