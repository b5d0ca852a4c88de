import type { AnomalyKind } from './checker/check.ts';

export type Level = 'READ COMMITTED' | 'REPEATABLE READ' | 'SERIALIZABLE';

/** The anomalies that each isolation level of PostgreSQL allows, named without the suffix -process or -realtime. */
const ALLOWED: Record<Level, readonly string[]> = {
  'READ COMMITTED': ['G-single', 'G-nonadjacent', 'G2-item', 'lost-update'],
  'REPEATABLE READ': ['G2-item'],
  SERIALIZABLE: [],
};

/** `commit.order` of the nodes. */
export type CommitOrder = 'strict' | 'relaxed';

/**
 * The additional anomalies that each commit order allows. With "relaxed", readers may briefly see two independent
 * commits in either order (docs/internals/commit-order.md). A commit is still never visible without those that it
 * depends on, so a cycle needs two reads that disagree.
 */
const ALLOWED_BY_ORDER: Record<CommitOrder, readonly string[]> = {
  strict: [],
  relaxed: ['G-nonadjacent'],
};

export function isForbidden(kind: AnomalyKind, level: Level, order: CommitOrder): boolean {
  const cycle = kind.replace(/-(process|realtime)$/, '');
  return !ALLOWED[level].includes(cycle) && !ALLOWED_BY_ORDER[order].includes(cycle);
}
