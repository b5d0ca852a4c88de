import { isWhole, MessageSplitter, type Piece } from '../../../wire/message-splitter.ts';

/**
 * The input that waits for a router's acknowledgment. Whole messages behind a waiting one are kept as plain bytes,
 * because an object for each short message would take many times its size on the heap.
 */
export class PieceQueue {
  #bytes = 0;
  #next: readonly Piece[] = [];
  #position = 0;
  /** A Buffer contains whole messages. */
  readonly #later: (Piece | Buffer)[] = [];

  get bytes(): number {
    return this.#bytes;
  }

  add(pieces: readonly Piece[]): void {
    const isEmpty = this.#bytes === 0;
    for (const { bytes } of pieces) this.#bytes += bytes.length;
    if (isEmpty) return this.#setNext(pieces);
    const whole: Buffer[] = [];
    for (const piece of pieces) {
      if (isWhole(piece)) whole.push(piece.bytes);
      else if (whole.length > 0) this.#later.push(Buffer.concat(whole.splice(0)), piece);
      else this.#later.push(piece);
    }
    if (whole.length > 0) this.#later.push(Buffer.concat(whole));
  }

  /** Removes and returns the first piece, if there is one and `mayTake` accepts it. */
  takeIf(mayTake: (piece: Piece) => boolean): Piece | undefined {
    if (this.#position === this.#next.length) {
      const later = this.#later.shift();
      if (Buffer.isBuffer(later)) this.#setNext(new MessageSplitter(Infinity).push(later));
      else this.#setNext(later === undefined ? [] : [later]);
    }
    const piece = this.#next.at(this.#position);
    if (piece === undefined || !mayTake(piece)) return undefined;
    this.#position++;
    this.#bytes -= piece.bytes.length;
    return piece;
  }

  #setNext(pieces: readonly Piece[]): void {
    this.#next = pieces;
    this.#position = 0;
  }
}
