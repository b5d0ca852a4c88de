/**
 * A chain of lock waits that starts at backend `root`. It ends either at a backend that is not waiting, or at the
 * prepared transactions that block backend `waiter`.
 */
export interface Wait {
  readonly root: number;
  readonly end:
    { readonly type: 'backend'; readonly pid: number } | { readonly type: 'prepared'; readonly waiter: number };
  /** The waiting backends on the shortest path from `root` to `end`. They get their locks before `root`. */
  readonly between: readonly number[];
}

/**
 * Returns all wait chains that start at `root`. `blockers` has the result of pg_blocking_pids() for each waiting
 * backend, where 0 means a prepared transaction. A cycle yields no chain, and is left to PostgreSQL's deadlock
 * detector.
 */
export function waitsOf(root: number, blockers: ReadonlyMap<number, readonly number[]>): Wait[] {
  const waits: Wait[] = [];
  const visited = new Set([root]);
  let level = [{ pid: root, between: [] as readonly number[] }];
  while (level.length > 0) {
    const next: typeof level = [];
    for (const { pid, between } of level) {
      for (const blocker of blockers.get(pid) ?? []) {
        if (blocker === 0) waits.push({ root, end: { type: 'prepared', waiter: pid }, between });
        if (blocker === 0 || visited.has(blocker)) continue;
        visited.add(blocker);
        if (blockers.has(blocker)) next.push({ pid: blocker, between: [...between, blocker] });
        else waits.push({ root, end: { type: 'backend', pid: blocker }, between });
      }
    }
    level = next;
  }
  return waits;
}
