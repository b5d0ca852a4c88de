interface Round {
  readonly timer: NodeJS.Timeout;
  readonly acts: Set<{ readonly act: () => void }>;
}

/** The shared timers, keyed by their interval. */
const rounds = new Map<number, Round>();

/**
 * Calls a function every `interval` milliseconds until the returned function is called. Callbacks with the same
 * interval share one timer, because waking up costs an idle proxy more than the callbacks do. The first call can
 * therefore come early.
 */
export function periodically(interval: number, act: () => void): () => void {
  const round = rounds.get(interval) ?? beginRound(interval);
  const own = { act };
  round.acts.add(own);
  return () => {
    if (!round.acts.delete(own) || round.acts.size > 0) return;
    clearInterval(round.timer);
    rounds.delete(interval);
  };
}

function beginRound(interval: number): Round {
  const acts: Round['acts'] = new Set();
  const round = { acts, timer: setInterval(() => acts.forEach(({ act }) => act()), interval) };
  rounds.set(interval, round);
  return round;
}
