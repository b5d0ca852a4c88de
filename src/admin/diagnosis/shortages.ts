/** Findings about a server that runs, but cannot replay or prepare transactions. */
import type { Need, Shortage } from '../../cluster/core/health/shortages.ts';
import type { ClusterStatus } from '../status.ts';
import { finding, type Finding } from './finding.ts';

const FIXES: Readonly<Record<Need, string>> = {
  prepared:
    'End the prepared transactions that were not made through a proxy, whose names do not begin with "pgmm:", or ' +
    'raise max_prepared_transactions.',
  locks: 'End the sessions with the most rows in pg_locks, or raise max_locks_per_transaction.',
  disk: 'Free space or repair the file system, but never delete files in pg_wal.',
  writes: "The server's log has the cause.",
};

/** A lock table without any room also keeps the proxy from connecting. */
function shortagesOf({ observed, postgres }: ClusterStatus): readonly Shortage[] {
  if (postgres.state === 'up') return observed.shortages ?? [];
  const evidence = observed.failure?.message;
  if (evidence !== 'out of shared memory') return [];
  return [{ need: 'locks', description: 'has a full lock table', evidence, probation: undefined }];
}

export function diagnoseShortages(status: ClusterStatus): Finding[] {
  const { node } = status;
  return shortagesOf(status).map(({ need, description, evidence, probation }) =>
    finding(
      'postgres-cannot-commit',
      [node],
      `PostgreSQL on node ${node} ${description}`,
      probation === undefined
        ? `Found: ${evidence}. ${FIXES[need]} The node leaves if enough others can commit, and returns by itself.`
        : `The cause has gone. The node counts as healthy if that lasts for another ${Math.ceil(probation / 1000)} s.`,
    ),
  );
}
