interface SharedTimer {
  readonly timer: NodeJS.Timeout;
  readonly callbacks: Set<{ readonly callback: () => void }>;
}

/** The shared timers, keyed by their interval. */
const timers = new Map<number, SharedTimer>();

/**
 * Calls `callback` every `interval` milliseconds, and returns a function that stops the calls. Callbacks with the same
 * interval share one timer, so the first call can come early. Timers are shared because, in an idle proxy, waking up
 * the process costs more than running the callbacks.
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
