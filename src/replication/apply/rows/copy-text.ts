import { viewOf } from '../../../runtime/bytes.ts';
import { LARGE } from '../../../wire/large-message.ts';
import type { TupleOffsets } from '../../pgoutput/tuple-offsets.ts';

const BACKSLASH = 0x5c;
const TAB = 0x09;
const NEWLINE = 0x0a;
const RETURN = 0x0d;

/** Whether COPY's text format must escape this byte; see "File Formats" in PostgreSQL's manual page for COPY. */
function needsEscape(byte: number): boolean {
  return byte === BACKSLASH || byte === TAB || byte === NEWLINE || byte === RETURN;
}

const LETTER: Readonly<Record<number, number>> = {
  [TAB]: 0x74,
  [NEWLINE]: 0x6e,
  [RETURN]: 0x72,
  [BACKSLASH]: BACKSLASH,
};

/**
 * Whether any of the word's four bytes is a backslash or at most 0x0d, which covers tab, newline and carriage return.
 */
function mayNeedEscape(word: number): boolean {
  const unlike = word ^ 0x5c5c5c5c;
  return ((((word - 0x0e0e0e0e) & ~word) | ((unlike - 0x01010101) & ~unlike)) & 0x80808080) !== 0;
}

const FIRST_SIZE = 64 * 1024;
const NOTHING: Buffer = Buffer.alloc(0);
const NO_VIEW = viewOf(NOTHING);

/** Accumulates rows in COPY's text format. */
export class CopyText {
  /** The buffer is allocated on first use, because most transactions never need it. */
  #buffer = NOTHING;
  #view = NO_VIEW;
  #length = 0;
  /** The size of the previous result of `take`, as an estimate for the next buffer. */
  #lastSize = 0;

  get length(): number {
    return this.#length;
  }

  /** Appends the given columns of a row, reading them directly from its record. `view` must be a view of `bytes`. */
  rowAt(bytes: Buffer, view: DataView, { starts, ends }: TupleOffsets, columns: readonly number[]): void {
    for (let i = 0; i < columns.length; i++) {
      if (i > 0) this.#byte(TAB);
      const start = starts[columns[i]];
      if (start < 0) this.#null();
      else if (!this.#plainValue(view, start, ends[columns[i]])) this.#value(bytes, start, ends[columns[i]]);
    }
    this.#byte(NEWLINE);
  }

  /** Returns the accumulated rows and starts a new buffer, so later rows do not overwrite the result. */
  take(): Buffer {
    const bytes = this.#buffer.subarray(0, this.#length);
    this.#lastSize = this.#length;
    this.#buffer = NOTHING;
    this.#view = NO_VIEW;
    this.#length = 0;
    return bytes;
  }

  #null(): void {
    this.#byte(BACKSLASH);
    this.#byte(0x4e);
  }

  /**
   * A shortcut for the common case that a value needs no escaping: copies it four bytes at a time. Returns false if the
   * value must be copied byte by byte with `#value`.
   */
  #plainValue(source: DataView, start: number, end: number): boolean {
    // The loop copies four bytes at a time, so it can read and write up to three bytes past the end of the value.
    if (end + 3 > source.byteLength) return false;
    this.#reserve(end - start + 3);
    const view = this.#view;
    const shift = this.#length - start;
    for (let i = start; i < end; i += 4) {
      const word = source.getInt32(i, true);
      const beyond = end - i < 4 ? -1 << (8 * (end - i)) : 0;
      if (mayNeedEscape(word | beyond)) return false;
      view.setInt32(i + shift, word, true);
    }
    this.#length = end + shift;
    return true;
  }

  #value(bytes: Buffer, start: number, end: number): void {
    // In the worst case every byte is escaped, which doubles the length.
    this.#reserve((end - start) * 2);
    const buffer = this.#buffer;
    let length = this.#length;
    for (let i = start; i < end; i++) {
      const byte = bytes[i];
      if (byte <= BACKSLASH && needsEscape(byte)) {
        buffer[length++] = BACKSLASH;
        buffer[length++] = LETTER[byte];
      } else {
        buffer[length++] = byte;
      }
    }
    this.#length = length;
  }

  #byte(byte: number): void {
    this.#reserve(1);
    this.#buffer[this.#length++] = byte;
  }

  #reserve(bytes: number): void {
    if (this.#length + bytes <= this.#buffer.length) return;
    const larger = Buffer.allocUnsafe(
      Math.max(this.#buffer.length * 2, this.#length + bytes, FIRST_SIZE + Math.min(this.#lastSize, LARGE)),
    );
    this.#buffer.copy(larger, 0, 0, this.#length);
    this.#buffer = larger;
    this.#view = viewOf(larger);
  }
}
