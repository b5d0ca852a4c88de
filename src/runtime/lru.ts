import { LRUCache } from 'lru-cache';

/**
 * Creates a cache of at most `capacity` entries, which allocates memory as it fills. LRUCache's option `max` is avoided
 * because it preallocates all entries, and `capacity` can be configured as high as a million for each database.
 */
export function lruCache<Value extends object | string | boolean>(
  capacity: number,
  dispose?: LRUCache.Disposer<string, Value>,
): LRUCache<string, Value> {
  return new LRUCache({ maxSize: capacity, sizeCalculation: () => 1, dispose });
}
