import { viewOf } from '../../../runtime/bytes.ts';
import { Message } from '../../pgoutput/messages.ts';
import { NOT_SENT, TupleOffsets } from '../../pgoutput/tuple-offsets.ts';

/**
 * Selected columns of a row in pgoutput's TupleData format, as a latin1 string. Equal rows have equal images, and one
 * string is much cheaper than a Buffer for each value.
 */
export type RowImage = string;

/** The offset of the first row in a change record. The preceding byte marks the row as old or new. */
const FIRST_ROW = 6;
const WHOLE_OLD_ROW = 0x4f;
/** The bytes that precede a value's text: one for its kind, and four for its length. */
const VALUE_HEADER = 5;
/** Up to this many bytes, a loop copies a string faster than a call of `Buffer.write`. */
const SHORT_IMAGE = 32;

/** Reads the rows of changes to a table with REPLICA IDENTITY FULL, one change at a time. */
export class RowImages {
  readonly #columns: readonly number[];
  readonly #old = new TupleOffsets();
  readonly #new = new TupleOffsets();
  #record: Buffer = Buffer.alloc(0);
  /** The start and end offsets of the new row in the record. */
  #middle = 0;
  #end = 0;

  constructor(columns: readonly number[]) {
    this.#columns = columns;
  }

  /** Parses a change record. Returns false for an UPDATE or DELETE without the complete old row. */
  read(record: Buffer): boolean {
    const isInsert = record[0] === Message.insert;
    if (!isInsert && record[FIRST_ROW - 1] !== WHOLE_OLD_ROW) return false;
    this.#record = record;
    this.#middle = isInsert ? FIRST_ROW : this.#old.read(record, FIRST_ROW) + 1;
    if (record[0] !== Message.delete) this.#end = this.#new.read(record, this.#middle);
    return true;
  }

  /** Whether the current record, which must be an UPDATE, changes this column. */
  changes(column: number): boolean {
    return this.#value(this.#old, column) !== this.#newValue(column);
  }

  get old(): RowImage | undefined {
    if (this.#record[0] === Message.insert) return undefined;
    const whole = this.#whole(this.#old, FIRST_ROW, this.#middle - 1);
    return whole ?? this.#imageOf((column) => this.#value(this.#old, column));
  }

  get new(): RowImage | undefined {
    if (this.#record[0] === Message.delete) return undefined;
    return this.#whole(this.#new, this.#middle, this.#end) ?? this.#imageOf((column) => this.#newValue(column));
  }

  /** Returns the row's bytes as its image, if the row has exactly the selected columns and omits no value. */
  #whole({ starts }: TupleOffsets, start: number, end: number): RowImage | undefined {
    if (this.#record.readUInt16BE(start) !== this.#columns.length) return undefined;
    for (const column of this.#columns) if (starts[column] === NOT_SENT) return undefined;
    return this.#record.toString('latin1', start, end);
  }

  #imageOf(value: (column: number) => string): RowImage {
    const count = this.#columns.length;
    return String.fromCharCode(count >> 8, count & 255) + this.#columns.map(value).join('');
  }

  /** An unchanged TOASTed value is omitted from the new row, so it is taken from the old row. */
  #newValue(column: number): string {
    return this.#value(this.#new.starts[column] === NOT_SENT ? this.#old : this.#new, column);
  }

  #value({ starts, ends }: TupleOffsets, column: number): string {
    return starts[column] < 0 ? 'n' : this.#record.toString('latin1', starts[column] - VALUE_HEADER, ends[column]);
  }
}

/**
 * Calls `visit` with the offsets of each image's values. The images share one buffer, because a Buffer for each would
 * cost more than all other work on a short row.
 */
export function forEachImage(
  images: readonly RowImage[],
  visit: (bytes: Buffer, view: DataView, places: TupleOffsets) => void,
): void {
  const bytes = Buffer.allocUnsafe(images.reduce((sum, { length }) => sum + length, 0));
  const [view, places] = [viewOf(bytes), new TupleOffsets()];
  let at = 0;
  for (const image of images) {
    if (image.length > SHORT_IMAGE) bytes.write(image, at, 'latin1');
    else for (let i = 0; i < image.length; i++) bytes[at + i] = image.charCodeAt(i);
    at = places.read(bytes, at);
    visit(bytes, view, places);
  }
}
