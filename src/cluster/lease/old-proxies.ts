import type { LeaseRequest } from '../../ports/lease.ts';
import type { LocalNode } from '../ports.ts';

/**
 * Drops the stand-ins of each transaction that waits for an advisory lock while its stand-ins block another
 * transaction. That may be a deadlock, which would go undetected because proxies before protocol version 11 do not
 * report waits for advisory locks.
 */
export function releaseAdvisoryWaiters(
  node: LocalNode,
  transactions: readonly LeaseRequest[],
  waitsForAdvisoryLock: (backend: number) => boolean,
): void {
  for (const { gid, backend } of transactions)
    if (node.core.leases.long.isAwaited(gid) && waitsForAdvisoryLock(backend)) node.step({ type: 'lease-leave', gid });
}
