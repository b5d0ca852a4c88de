import TinyQueue from 'tinyqueue';

/** A priority queue that returns the lowest key first. Items with equal keys are returned in insertion order. */
export class Heap<T> {
  readonly #items = new TinyQueue<{ key: number; order: number; value: T }>(
    [],
    (a, b) => a.key - b.key || a.order - b.order,
  );
  #order = 0;

  get size(): number {
    return this.#items.length;
  }

  push(key: number, value: T): void {
    this.#items.push({ key, order: this.#order++, value });
  }

  /** Removes and returns the first item if its key is at most `key`. Otherwise returns undefined. */
  popUpTo(key: number): T | undefined {
    const first = this.#items.peek();
    return first === undefined || first.key > key ? undefined : this.#items.pop()?.value;
  }
}
