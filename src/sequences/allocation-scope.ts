import type { Commits } from '../ports/commits.ts';
import type { Logger } from '../runtime/log.ts';
import type { Scope } from '../sql/core/scopes.ts';

/** Milliseconds after which an allocation proceeds without the grant. */
const LONGEST_WAIT = 2000;

const BLOCKS: Scope = { table: 'sequence_block', mode: 'update', equalities: [], isExact: true };

/**
 * Runs an allocation under a scope of the write lease, so that no other node allocates in the database meanwhile. Under
 * even load all nodes need new sequence blocks at once. Their allocations would conflict, and the loser could run past
 * the end of its block.
 */
export async function withAllocationScope<Result>(
  { commits, log }: { readonly commits: Pick<Commits, 'lease' | 'allocate'>; readonly log: Logger },
  database: string,
  allocate: () => Promise<Result>,
): Promise<Result> {
  const { claims } = commits.lease;
  if (claims === undefined) return await allocate();
  // Claim the scope under a pseudo-database, because a client that has claimed the whole real database may be waiting
  // for this allocation.
  const request = { gid: commits.allocate(database), database: `${database}\0sequences`, backend: 0 };
  let begin!: () => void;
  const granted = new Promise<void>((resolve) => (begin = resolve));
  const timer = setTimeout(() => {
    log.info({ database }, 'allocating values of a sequence although another node may be doing the same');
    begin();
  }, LONGEST_WAIT);
  // The first callback signals the grant. Recalls are ignored, so the scope is kept until `claim.end()`.
  const claim = claims.open(request, begin);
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
