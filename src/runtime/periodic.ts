interface SharedTimer {
  readonly timer: NodeJS.Timeout;
  readonly callbacks: Set<{ readonly callback: () => void }>;
}

/** The shared timers, keyed by their interval. */
const timers = new Map<number, SharedTimer>();

/**
 * Calls a function every `interval` milliseconds until the returned function is called. Callbacks with the same
 * interval share one timer, because waking up costs an idle proxy more than the callbacks do. The first call can
 * therefore come early.
 */
export function periodically(interval: number, callback: () => void): () => void {
  const shared = timers.get(interval) ?? startTimer(interval);
  const own = { callback };
  shared.callbacks.add(own);
  return () => {
    if (!shared.callbacks.delete(own) || shared.callbacks.size > 0) return;
    clearInterval(shared.timer);
    timers.delete(interval);
  };
}

function startTimer(interval: number): SharedTimer {
  const callbacks: SharedTimer['callbacks'] = new Set();
  const shared = { callbacks, timer: setInterval(() => callbacks.forEach(({ callback }) => callback()), interval) };
  timers.set(interval, shared);
  return shared;
}
