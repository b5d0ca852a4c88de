/** Returns all interleavings of sessions with the given numbers of steps, as lists of zero-based session numbers. */
export function allOrders(steps: readonly number[]): number[][] {
  if (steps.every((left) => left === 0)) return [[]];
  return steps.flatMap((left, who) =>
    left === 0 ? [] : allOrders(steps.map((n, i) => (i === who ? n - 1 : n))).map((rest) => [who, ...rest]),
  );
}

/** Picks at most `count` evenly spaced elements. `seed` chooses the offset of the first. */
export function someOf<T>(all: readonly T[], count: number, seed: number): T[] {
  if (all.length <= count) return [...all];
  const pace = all.length / count;
  return Array.from({ length: count }, (_, i) => all[Math.floor(i * pace + (seed % pace))]);
}
