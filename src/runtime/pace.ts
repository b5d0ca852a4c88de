import { setImmediate } from 'node:timers/promises';

/** The milliseconds after which a long loop lets other events run. */
export const TIME_SLICE = 5;

/**
 * Calls `visit` for each item, without blocking the event loop. If it returns a promise, the next item waits for that.
 * Items that `visit` adds to a Set are visited too.
 */
export async function forEachPaced<Item>(items: Iterable<Item>, visit: (item: Item) => unknown): Promise<void> {
  let began = performance.now();
  for (const item of items) {
    const result = visit(item);
    if (result instanceof Promise) await result;
    if (performance.now() - began < TIME_SLICE) continue;
    await setImmediate();
    began = performance.now();
  }
}
