/** Returns a DataView of the buffer, which can read and write four bytes at a time at any alignment. */
export const viewOf = ({ buffer, byteOffset, length }: Buffer): DataView => new DataView(buffer, byteOffset, length);

/** The length from which `Buffer.copy` is faster than a loop, although it allocates an object on each call. */
const NATIVE_COPY_THRESHOLD = 512;

/** Copies many short ranges from one buffer to another. The DataViews of the last source and target are cached. */
export class Copier {
  #source: Buffer | undefined;
  #target: Buffer | undefined;
  #views: readonly [source: DataView, target: DataView] | undefined;

  copy(source: Buffer, start: number, end: number, target: Buffer, at: number): void {
    if (end - start >= NATIVE_COPY_THRESHOLD) return void source.copy(target, at, start, end);
    if (this.#views === undefined || source !== this.#source || target !== this.#target) {
      [this.#source, this.#target] = [source, target];
      this.#views = [viewOf(source), viewOf(target)];
    }
    const from = this.#views[0];
    const to = this.#views[1];
    let i = start;
    for (; i + 4 <= end; i += 4) to.setInt32(at + i - start, from.getInt32(i, true), true);
    for (; i < end; i++) target[at + i - start] = source[i];
  }
}
