import type { LeaseRequest } from '../../ports/lease.ts';
import type { LocalNode } from '../ports.ts';

/**
 * Proxies before protocol 11 report no advisory locks, so a cycle through one would go undetected. A transaction that
 * waits for such a lock therefore loses its stand-ins if they block another transaction.
 */
export function releaseAdvisoryWaiters(
  node: LocalNode,
  transactions: readonly LeaseRequest[],
  waitsForAdvisoryLock: (backend: number) => boolean,
): void {
  for (const { gid, backend } of transactions)
    if (node.core.leases.long.isAwaited(gid) && waitsForAdvisoryLock(backend)) node.step({ type: 'lease-leave', gid });
}
