import type { Commits } from '../ports/commits.ts';
import type { Logger } from '../runtime/log.ts';
import type { Scope } from '../sql/core/scopes.ts';

/** Milliseconds after which an allocation goes on without its turn. */
const LONGEST_WAIT = 2000;

const BLOCKS: Scope = { table: 'sequence_block', mode: 'update', equalities: [], isExact: true };

/**
 * Runs an allocation while no other node runs one in the database. Under even load all nodes need new blocks at once,
 * and one that lost such a conflict could run past its block.
 */
export async function inTurn<Result>(
  { commits, log }: { readonly commits: Pick<Commits, 'lease' | 'allocate'>; readonly log: Logger },
  database: string,
  allocate: () => Promise<Result>,
): Promise<Result> {
  const { claims } = commits.lease;
  if (claims === undefined) return await allocate();
  // A client that has claimed the whole database may be waiting for these values.
  const request = { gid: commits.allocate(database), database: `${database}\0sequences`, backend: 0 };
  let begin!: () => void;
  const turn = new Promise<void>((resolve) => (begin = resolve));
  const timer = setTimeout(() => {
    log.info({ database }, 'allocating values of a sequence although another node may be doing the same');
    begin();
  }, LONGEST_WAIT);
  // The first notice is the grant. A recall gets no answer, so the scope lasts.
  const claim = claims.open(request, begin);
  try {
    claim.step({ type: 'ask', request: 1, scopes: [BLOCKS] });
    await turn;
    clearTimeout(timer);
    return await allocate();
  } finally {
    clearTimeout(timer);
    claim.end();
  }
}
