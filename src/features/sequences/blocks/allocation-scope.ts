import type { Commits } from '../../../ports/commits.ts';
import type { Logger } from '../../../runtime/log.ts';
import type { Scope } from '../../../sql/core/scopes.ts';

/** Milliseconds to wait for the write lease. After that, sequence values are allocated without it. */
const LONGEST_WAIT = 2000;

const BLOCKS: Scope = { table: 'sequence_block', mode: 'update', equalities: [], isExact: true };

/**
 * Runs `allocate`, which allocates sequence blocks, while the write lease keeps other nodes from doing the same in this
 * database. Under even load, all nodes need new blocks at the same moment. Without the lease their allocations would
 * conflict, and the losing node could run out of values in its current block.
 */
export async function withAllocationScope<Result>(
  { commits, log }: { readonly commits: Pick<Commits, 'lease' | 'allocate'>; readonly log: Logger },
  database: string,
  allocate: () => Promise<Result>,
): Promise<Result> {
  // Claim the scope under a made-up database name. The real name could cause a deadlock: a client may have claimed that
  // whole database, and be waiting for this allocation.
  const request = { gid: commits.allocate(database), database: `${database}\0sequences`, backend: 0 };
  const { promise: granted, resolve: begin }: PromiseWithResolvers<void> = Promise.withResolvers();
  const timer = setTimeout(() => {
    log.info({ database }, 'allocating values of a sequence although another node may be doing the same');
    begin();
  }, LONGEST_WAIT);
  // `begin` is called when the scope is granted. Recalls are ignored, so the scope is kept until `claim.end()`.
  const claim = commits.lease.claims.open(request, () => begin());
  try {
    claim.step({ type: 'ask', request: 1, scopes: [BLOCKS] });
    await granted;
    clearTimeout(timer);
    return await allocate();
  } finally {
    clearTimeout(timer);
    claim.end();
  }
}
