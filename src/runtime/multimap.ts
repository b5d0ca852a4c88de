import { forEachPaced } from './pace.ts';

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
    this.#sets.set(key, (this.#sets.get(key) ?? new Set<Value>()).add(value));
  }

  delete(key: Key, value: Value): void {
    const values = this.#sets.get(key);
    if (values?.delete(value) === true && values.size === 0) this.#sets.delete(key);
  }
}

/** Returns the vertices of a directed graph that are in `start` or can be reached from there. */
export async function closure<Vertex>(start: Iterable<Vertex>, edges: Multimap<Vertex, Vertex>): Promise<Set<Vertex>> {
  const found = new Set(start);
  await forEachPaced(found, (vertex) => {
    for (const next of edges.get(vertex)) found.add(next);
  });
  return found;
}
