import type { LeaseRequest } from '../../ports/lease.ts';
import type { LocalNode } from '../ports.ts';

/**
 * Breaks possible deadlocks that cannot be detected, because proxies before protocol version 11 do not report waits for
 * advisory locks. If a transaction waits for an advisory lock, and its stand-ins block another transaction, those
 * stand-ins are dropped.
 */
export function releaseAdvisoryWaiters(
  node: LocalNode,
  transactions: readonly LeaseRequest[],
  waitsForAdvisoryLock: (backend: number) => boolean,
): void {
  for (const { gid, backend } of transactions)
    if (node.core.leases.long.isAwaited(gid) && waitsForAdvisoryLock(backend)) node.step({ type: 'lease-leave', gid });
}
