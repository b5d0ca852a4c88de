import { readRowChange, type RowChange, type Tuple } from '../../pgoutput/tuples.ts';
import { CopyText } from '../copy-text.ts';
import { sameValue, type TableStatements } from '../statements.ts';
import { ArrayText } from './array-text.ts';
import { changeByImage, columnInfo, indexedColumn } from './many-rows.ts';
import { MANY, type BulkSink, type Gathering } from './sink.ts';

/** A row that was there before what is gathered here (`old`), and what has become of it. A new row has no old one, a deleted one is nothing now. */
interface Fate {
  readonly old: Tuple | undefined;
  now: Tuple | undefined;
}

/**
 * Changes of a table without a key, as many as may be: each statement reads the whole table. Rows of which all values are the same are as good as each other, so all
 * that matters is how many of which there are: a row that is changed twice is changed once, to what it is in the end.
 */
export class KeylessChanges implements Gathering {
  readonly table: TableStatements;
  readonly #sink: BulkSink;
  readonly #first: RowChange[] = [];
  readonly #fates = new Set<Fate>();
  /** Those with a row that was made here, by its image. */
  readonly #made = new Map<string, Fate[]>();
  /** Of GENERATED ALWAYS AS IDENTITY, which an UPDATE can't set. */
  readonly #fixed: readonly number[];
  size = 0;

  constructor(table: TableStatements, sink: BulkSink) {
    this.table = table;
    this.#sink = sink;
    this.#fixed = table.writtenColumns.filter((i) => columnInfo(table, i)?.identityAlways === true);
  }

  /** False for a change that only a statement of its own can carry out, after what was gathered. */
  add(record: Buffer): boolean {
    const change = readRowChange(record);
    const { type, old, row } = change;
    if (type !== 'insert' && (old === undefined || change.oldIsKey)) return false;
    if (type === 'update' && this.#fixed.some((i) => !sameValue(old?.[i], row?.[i]))) return false;
    this.size += record.length;
    if (this.#fates.size > 0) this.#apply(change);
    else this.#first.push(change);
    if (this.#first.length >= MANY) for (const held of this.#first.splice(0)) this.#apply(held);
    return true;
  }

  #apply({ old, row }: RowChange): void {
    const made = old === undefined ? undefined : this.#made.get(this.#image(old))?.pop();
    // A large value that stayed as it was is not sent again.
    const now = row?.map((value, i) => (value === undefined ? old?.[i] : value));
    const fate = made ?? { old, now };
    fate.now = now;
    if (made === undefined) this.#fates.add(fate);
    else if (made.old === undefined && now === undefined) this.#fates.delete(made);
    if (now === undefined) return;
    const image = this.#image(now);
    const same = this.#made.get(image);
    if (same === undefined) this.#made.set(image, [fate]);
    else same.push(fate);
  }

  #image(row: Tuple): string {
    let image = '';
    for (const i of this.table.writtenColumns) {
      const value = row[i] ?? null;
      image += value === null ? 'n' : `${value.length}:${value.toString('latin1')}`;
    }
    return image;
  }

  flush(): void {
    for (const change of this.#first.splice(0)) this.#sink.one(this.table, change);
    const fates = [...this.#fates];
    this.#fates.clear();
    this.#made.clear();
    this.size = 0;
    this.#change(fates.filter(({ old, now }) => old !== undefined && now === undefined));
    this.#change(fates.filter(({ old, now }) => old !== undefined && now !== undefined));
    this.#insert(fates.filter(({ old }) => old === undefined));
  }

  #change(fates: readonly Fate[]): void {
    if (fates.length === 0) return;
    const { writtenColumns: columns } = this.table;
    const written = fates[0].now === undefined ? [] : columns.filter((i) => !this.#fixed.includes(i));
    const arrays = [...written, ...columns, 0].map(() => new ArrayText());
    const counts = new Map<string, number>();
    for (const { old = [], now = [] } of fates) {
      const image = this.#image(old);
      const count = (counts.get(image) ?? 0) + 1;
      counts.set(image, count);
      written.forEach((i, at) => arrays[at].value(now[i] ?? null));
      columns.forEach((i, at) => arrays[written.length + at].value(old[i] ?? null));
      arrays[arrays.length - 1].value(Buffer.from(String(count)));
    }
    const indexed = indexedColumn(
      this.table,
      fates.map(({ old = [] }) => old),
    );
    const sql = changeByImage(this.table, written, indexed);
    const parameters = arrays.map((array) => array.take());
    this.#sink.many(this.table, { key: sql, sql, parameters }, fates.length, true);
  }

  #insert(fates: readonly Fate[]): void {
    if (fates.length === 0) return;
    const text = new CopyText();
    for (const { now = [] } of fates) text.row(this.table.writtenColumns.map((i) => now[i]));
    this.#sink.copy(this.table, text.take());
  }
}
