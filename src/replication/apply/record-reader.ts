import { isLarge, LargeMessage } from '../../wire/large-message.ts';

/**
 * Consumes consecutive complete records from offset `at` in bulk, which avoids allocating an object for each. Returns
 * the offset of the first record that it did not consume.
 */
export type TakeRun = (bytes: Buffer, at: number) => number;

/** Splits a byte stream that arrives in arbitrary pieces into records of the form `[u32 length][bytes]`. */
export class RecordReader {
  #buffered: Buffer[] = [];
  #bufferedLength = 0;
  #large: LargeMessage | undefined;

  /**
   * Yields the records that this piece completes, except those that `takeRun` consumes. A record is a view into the
   * piece, or into a copy if it spans several pieces.
   */
  *push(piece: Buffer, takeRun?: TakeRun): Iterable<Buffer> {
    let bytes = piece;
    const large = this.#large;
    if (large !== undefined) {
      const rest = large.add(piece);
      if (rest === undefined) return;
      this.#large = undefined;
      yield large.bytes.subarray(4);
      bytes = rest;
    } else if (this.#bufferedLength > 0) {
      const lacking = this.#needed() - this.#bufferedLength;
      this.#buffered.push(piece);
      this.#bufferedLength += piece.length;
      if (piece.length < lacking) return;
      if (this.#buffered[0].length < 4) bytes = Buffer.concat(this.#buffered, this.#bufferedLength);
      else {
        // Copy only the record that spans pieces, not the rest of this piece.
        yield Buffer.concat(this.#buffered, this.#needed()).subarray(4);
        bytes = piece.subarray(lacking);
      }
    }
    this.#buffered = [];
    this.#bufferedLength = 0;
    let at = 0;
    while (bytes.length - at >= 4) {
      const end = at + 4 + bytes.readUInt32BE(at);
      if (end > bytes.length) break;
      yield bytes.subarray(at + 4, end);
      at = takeRun?.(bytes, end) ?? end;
    }
    if (at === bytes.length) return;
    this.#buffered = [bytes.subarray(at)];
    const needed = this.#needed();
    if (isLarge(needed)) {
      this.#large = new LargeMessage(needed, bytes.subarray(at));
      this.#buffered = [];
    } else this.#bufferedLength = bytes.length - at;
  }

  /** Returns the size of the buffered record with its length field, or 4 if the length field is still incomplete. */
  #needed(): number {
    const [first] = this.#buffered;
    return first.length >= 4 ? 4 + first.readUInt32BE(0) : 4;
  }

  /** Throws unless the stream ended between two records. */
  finish(): void {
    if (this.#bufferedLength > 0 || this.#large !== undefined)
      throw new Error('the changes of a transaction end in the middle of a record');
  }
}
