/** Maps each key to a set of values. */
export class Multimap<Key, Value> {
  readonly #sets = new Map<Key, Set<Value>>();

  get(key: Key): Value[] {
    return [...(this.#sets.get(key) ?? [])];
  }

  count(key: Key): number {
    return this.#sets.get(key)?.size ?? 0;
  }

  add(key: Key, value: Value): void {
    this.#sets.getOrInsert(key, new Set()).add(value);
  }

  delete(key: Key, value: Value): void {
    const values = this.#sets.get(key);
    if (values?.delete(value) === true && values.size === 0) this.#sets.delete(key);
  }
}
