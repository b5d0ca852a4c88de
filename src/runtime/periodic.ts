interface Round {
  readonly timer: NodeJS.Timeout;
  readonly acts: Set<{ readonly act: () => void }>;
}

/** By their interval. */
const rounds = new Map<number, Round>();

/**
 * Calls `act` every `interval` milliseconds until the returned function is called; the first call may come sooner. All
 * with one interval share a timer, as waking up costs an idle proxy more than what it does then.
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
