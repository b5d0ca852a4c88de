import { isLarge, LargeMessage } from '../../wire/large-message.ts';

/**
 * Deals with as many whole records from `at` on as it can without an object for each. Answers where the next one
 * begins.
 */
export type TakeRun = (bytes: Buffer, at: number) => number;

/** Cuts a stream of records `[u32 length][bytes]`, which arrives in pieces, into records. */
export class RecordReader {
  #held: Buffer[] = [];
  #heldLength = 0;
  #large: LargeMessage | undefined;

  /**
   * The records that are complete with this piece; views into it or into a joined copy. Not those that `takeRun` takes.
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
    } else if (this.#heldLength > 0) {
      const lacking = this.#needed() - this.#heldLength;
      this.#held.push(piece);
      this.#heldLength += piece.length;
      if (piece.length < lacking) return;
      if (this.#held[0].length < 4) bytes = Buffer.concat(this.#held, this.#heldLength);
      else {
        // Only the record that was cut is copied.
        yield Buffer.concat(this.#held, this.#needed()).subarray(4);
        bytes = piece.subarray(lacking);
      }
    }
    this.#held = [];
    this.#heldLength = 0;
    let at = 0;
    while (bytes.length - at >= 4) {
      const end = at + 4 + bytes.readUInt32BE(at);
      if (end > bytes.length) break;
      yield bytes.subarray(at + 4, end);
      at = takeRun?.(bytes, end) ?? end;
    }
    if (at === bytes.length) return;
    this.#held = [bytes.subarray(at)];
    const needed = this.#needed();
    if (isLarge(needed)) {
      this.#large = new LargeMessage(needed, bytes.subarray(at));
      this.#held = [];
    } else this.#heldLength = bytes.length - at;
  }

  /** Bytes that must be there before another record can be complete. */
  #needed(): number {
    const [first] = this.#held;
    return first.length >= 4 ? 4 + first.readUInt32BE(0) : 4;
  }

  /** Throws unless the stream ended between two records. */
  finish(): void {
    if (this.#heldLength > 0 || this.#large !== undefined)
      throw new Error('the changes of a transaction end in the middle of a record');
  }
}
