import { Message } from '../../pgoutput/messages.ts';
import type { TupleOffsets } from '../../pgoutput/tuple-offsets.ts';
import { readRowChange } from '../../pgoutput/tuples.ts';
import { CopyText } from '../rows/copy-text.ts';
import type { TableStatements } from '../rows/statements.ts';
import { ArrayText } from './array-text.ts';
import { changeByImage, columnInfo, indexedColumn } from './many-rows.ts';
import { forEachImage, RowImages, type RowImage } from './row-images.ts';
import { MIN_BATCH_ROWS, type BulkSink, type ChangeBatch } from './sink.ts';

/**
 * The net effect of a batch on one row: its image before the batch (`old`) and after it (`now`). An inserted row has no
 * `old`, and a deleted row has no `now`.
 */
interface NetChange {
  readonly old: RowImage | undefined;
  /** A number that the changes with the same `old` share. */
  readonly oldId: number;
  now: RowImage | undefined;
}

/**
 * A batch of changes to a table without a key. Batches should be large, because each statement scans the whole table.
 *
 * Successive changes are merged: an update from A to B and an update from B to C become one from A to C. That is
 * correct even if two different rows had the values B, because equal rows are interchangeable.
 */
export class KeylessChanges implements ChangeBatch {
  readonly table: TableStatements;
  readonly #sink: BulkSink;
  readonly #images: RowImages;
  readonly #first: Buffer[] = [];
  readonly #netChanges: NetChange[] = [];
  /** The rows that this batch has inserted or updated, by their current image. */
  readonly #byNewImage = new Map<RowImage, NetChange[]>();
  /** The `oldId` of each image. Images are looked up as they arrive, because `flush` blocks the event loop. */
  readonly #oldIds = new Map<RowImage | undefined, number>();
  /** The columns that are GENERATED ALWAYS AS IDENTITY, which an UPDATE cannot set. */
  readonly #identityColumns: readonly number[];
  size = 0;

  constructor(table: TableStatements, sink: BulkSink) {
    this.table = table;
    this.#sink = sink;
    this.#images = new RowImages(table.writtenColumns);
    this.#identityColumns = table.writtenColumns.filter((i) => columnInfo(table, i)?.identityAlways === true);
  }

  /** Returns false if the change needs a statement of its own. The caller must then flush this batch first. */
  add(record: Buffer): boolean {
    const images = this.#images;
    if (!images.read(record)) return false;
    if (record[0] === Message.update && this.#identityColumns.some((i) => images.changes(i))) return false;
    this.size += record.length;
    if (this.#netChanges.length > 0) this.#apply();
    else if (this.#first.push(record) >= MIN_BATCH_ROWS)
      for (const buffered of this.#first.splice(0)) if (images.read(buffered)) this.#apply();
    return true;
  }

  /** Merges the change that `#images` has just read into the batch. */
  #apply(): void {
    const { old, new: now } = this.#images;
    const earlier = old === undefined || this.#byNewImage.size === 0 ? undefined : this.#byNewImage.get(old)?.pop();
    const netChange = earlier ?? { old, oldId: this.#idOf(old), now };
    netChange.now = now;
    if (earlier === undefined) this.#netChanges.push(netChange);
    if (now === undefined) return;
    const same = this.#byNewImage.get(now);
    if (same === undefined) this.#byNewImage.set(now, [netChange]);
    else same.push(netChange);
  }

  #idOf(old: RowImage | undefined): number {
    return this.#oldIds.get(old) ?? this.#oldIds.set(old, this.#oldIds.size).size - 1;
  }

  flush(): void {
    for (const record of this.#first.splice(0)) this.#sink.one(this.table, readRowChange(record));
    const netChanges = this.#netChanges.splice(0);
    this.#byNewImage.clear();
    this.size = 0;
    this.#change(netChanges.filter(({ old, now }) => old !== undefined && now === undefined));
    this.#change(netChanges.filter(({ old, now }) => old !== undefined && now !== undefined));
    this.#insert(netChanges.filter(({ old, now }) => old === undefined && now !== undefined));
    this.#oldIds.clear();
  }

  #change(netChanges: readonly NetChange[]): void {
    if (netChanges.length === 0) return;
    const { writtenColumns: columns } = this.table;
    const written = netChanges[0].now === undefined ? [] : columns.filter((i) => !this.#identityColumns.includes(i));
    const newValues = new ImageColumns(written.map((i) => columns.indexOf(i)));
    const oldValues = new ImageColumns([...columns.keys()]);
    if (written.length > 0) newValues.addAll(netChanges.map(({ now = '' }) => now));
    oldValues.addAll(netChanges.map(({ old = '' }) => old));
    const counts = new Int32Array(this.#oldIds.size);
    const ordinals = netChanges.map(({ oldId }) => ++counts[oldId]);
    const indexed = indexedColumn(this.table, (i) => oldValues.hasNulls(columns.indexOf(i)));
    const sql = changeByImage(this.table, written, indexed);
    const parameters = [...newValues.take(), ...oldValues.take(), Buffer.from(`{${ordinals.join()}}`)];
    this.#sink.many(this.table, { key: sql, sql, parameters }, netChanges.length, true);
  }

  #insert(netChanges: readonly NetChange[]): void {
    if (netChanges.length === 0) return;
    const [text, all] = [new CopyText(), [...this.table.writtenColumns.keys()]];
    const images = netChanges.map(({ now = '' }) => now);
    forEachImage(images, (bytes, view, places) => text.rowAt(bytes, view, places, all));
    this.#sink.copy(this.table, text.take());
  }
}

/** Transposes row images into one array parameter for each selected column. */
class ImageColumns {
  readonly #columns: readonly number[];
  readonly #arrays: readonly ArrayText[];
  readonly #withNulls = new Set<number>();

  constructor(columns: readonly number[]) {
    this.#columns = columns;
    this.#arrays = columns.map(() => new ArrayText());
  }

  addAll(images: readonly RowImage[]): void {
    forEachImage(images, (bytes, _view, places) => this.#add(bytes, places));
  }

  #add(bytes: Buffer, { starts, ends }: TupleOffsets): void {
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
