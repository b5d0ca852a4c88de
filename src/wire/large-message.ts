/**
 * A message of at least this many bytes is assembled chunk by chunk. Joining all its chunks at the end would block the
 * event loop for too long.
 */
export const LARGE = 1024 * 1024;

/** PostgreSQL never sends a message this long. Such a length is corrupt, so no memory is allocated for it. */
const TOO_LONG = 2 ** 31;

export const isLarge = (length: number): boolean => length >= LARGE && length < TOO_LONG;

/** Assembles a large message by copying each arriving chunk into a buffer of the final size. */
export class LargeMessage {
  readonly bytes: Buffer;
  #filled: number;

  constructor(length: number, beginning: Buffer) {
    this.bytes = Buffer.allocUnsafeSlow(length);
    this.#filled = beginning.copy(this.bytes);
  }

  /**
   * Appends a chunk to the message. Returns undefined if the message is still incomplete. Otherwise returns the unused
   * rest of the chunk, which may be empty.
   */
  add(piece: Buffer): Buffer | undefined {
    const copied = piece.copy(this.bytes, this.#filled);
    this.#filled += copied;
    return this.#filled < this.bytes.length ? undefined : piece.subarray(copied);
  }
}
