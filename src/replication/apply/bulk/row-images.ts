import { Message } from '../../pgoutput/messages.ts';
import { NOT_SENT, TuplePlaces } from '../../pgoutput/tuple-places.ts';

/**
 * Some columns of a row as "TupleData", byte for character. Equal rows have equal images; and one text costs a fraction
 * of a Buffer for each value.
 */
export type RowImage = string;

/** Where a change's first row begins, behind the byte that says which one it is. */
const FIRST_ROW = 6;
const WHOLE_OLD_ROW = 0x4f;
/** Before a value's text: its kind and its length. */
const VALUE_HEADER = 5;

/** Reads the rows of changes to a table with REPLICA IDENTITY FULL, one change at a time. */
export class RowImages {
  readonly #columns: readonly number[];
  readonly #old = new TuplePlaces();
  readonly #new = new TuplePlaces();
  #record: Buffer = Buffer.alloc(0);
  /** Where the new row begins, and where it ends. */
  #middle = 0;
  #end = 0;

  constructor(columns: readonly number[]) {
    this.#columns = columns;
  }

  /** False where an UPDATE or DELETE lacks the old row. */
  read(record: Buffer): boolean {
    const isInsert = record[0] === Message.insert;
    if (!isInsert && record[FIRST_ROW - 1] !== WHOLE_OLD_ROW) return false;
    this.#record = record;
    this.#middle = isInsert ? FIRST_ROW : this.#old.read(record, FIRST_ROW) + 1;
    if (record[0] !== Message.delete) this.#end = this.#new.read(record, this.#middle);
    return true;
  }

  /** Of an UPDATE. */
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

  /** Where the row is its image as it stands. */
  #whole({ starts }: TuplePlaces, start: number, end: number): RowImage | undefined {
    if (this.#record.readUInt16BE(start) !== this.#columns.length) return undefined;
    for (const column of this.#columns) if (starts[column] === NOT_SENT) return undefined;
    return this.#record.toString('latin1', start, end);
  }

  #imageOf(value: (column: number) => string): RowImage {
    const count = this.#columns.length;
    return String.fromCharCode(count >> 8, count & 255) + this.#columns.map(value).join('');
  }

  /** A large value that stayed as it was is not sent again. */
  #newValue(column: number): string {
    return this.#value(this.#new.starts[column] === NOT_SENT ? this.#old : this.#new, column);
  }

  #value({ starts, ends }: TuplePlaces, column: number): string {
    return starts[column] < 0 ? 'n' : this.#record.toString('latin1', starts[column] - VALUE_HEADER, ends[column]);
  }
}

/** The bytes of an image; `places` says where its values stand in them. */
export function openImage(image: RowImage, places: TuplePlaces): Buffer {
  const bytes = Buffer.from(image, 'latin1');
  places.read(bytes, 0);
  return bytes;
}
