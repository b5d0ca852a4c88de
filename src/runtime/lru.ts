import { LRUCache } from 'lru-cache';

/**
 * Creates a cache of at most `capacity` entries, which grows as it fills. The option `max` would allocate all entries
 * at once, and the settings allow a million for each database.
 */
export function lruCache<Value extends object | string | boolean>(
  capacity: number,
  dispose?: LRUCache.Disposer<string, Value>,
): LRUCache<string, Value> {
  return new LRUCache({ maxSize: capacity, sizeCalculation: () => 1, dispose });
}
