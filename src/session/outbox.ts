/** Output of up to this many bytes is joined into one buffer, because a small copy is cheaper than several writes. */
const JOIN_BELOW = 16 * 1024;

export interface Writer {
  /** Returns false if the caller should stop writing (backpressure). */
  write(bytes: Buffer, start: number, end: number): boolean;
}

/**
 * The pending output for one socket. Adjacent ranges of the same buffer are merged, so that a chunk that is forwarded
 * whole needs no copy and only one write.
 */
export class Outbox {
  #parts: Buffer[] = [];
  #bytes: Buffer | undefined;
  #start = 0;
  #end = 0;

  range(bytes: Buffer, start: number, end: number): void {
    if (this.#bytes === bytes && this.#end === start) {
      this.#end = end;
      return;
    }
    this.#seal();
    this.#bytes = bytes;
    this.#start = start;
    this.#end = end;
  }

  push(...buffers: readonly Buffer[]): void {
    for (const bytes of buffers) this.range(bytes, 0, bytes.length);
  }

  get empty(): boolean {
    return this.#bytes === undefined && this.#parts.length === 0;
  }

  /** Returns the pending output, and empties the outbox. */
  take(): Buffer[] {
    this.#seal();
    const parts = this.#parts;
    if (parts.length > 0) this.#parts = [];
    return parts;
  }

  /** Writes the pending output, and empties the outbox. Returns false if the writer signals backpressure. */
  writeTo(writer: Writer): boolean {
    const bytes = this.#bytes;
    if (this.#parts.length === 0) {
      this.#bytes = undefined;
      return bytes === undefined || writer.write(bytes, this.#start, this.#end);
    }
    const parts = this.take();
    let length = 0;
    for (const part of parts) length += part.length;
    if (length <= JOIN_BELOW) return writer.write(Buffer.concat(parts, length), 0, length);
    let room = true;
    for (const part of parts) room = writer.write(part, 0, part.length) && room;
    return room;
  }

  #seal(): void {
    const bytes = this.#bytes;
    if (bytes === undefined) return;
    this.#parts.push(this.#start === 0 && this.#end === bytes.length ? bytes : bytes.subarray(this.#start, this.#end));
    this.#bytes = undefined;
  }
}
