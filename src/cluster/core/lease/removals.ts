import type { NodeId } from '../../../runtime/ids.ts';
import { Overlap, overlap, rowsWithKey, type Scope } from '../../../sql/core/scopes.ts';
import type { Blocker, Claim } from './claim.ts';

interface NodeClaim {
  readonly node: NodeId;
  readonly claim: Claim;
}

const mayHaveRemoved = ({ held, removedFrom }: Claim, rows: Scope): boolean =>
  removedFrom?.includes(rows.table) === true ||
  held.some((scope) => scope.mode === 'update' && overlap(rows, scope) !== Overlap.none);

/**
 * Answers the `removalCheck` of a request's scopes. Returns the blockers with which to refuse the request, or undefined
 * if it may be granted.
 */
export function checkRemovals({ node, claim }: NodeClaim, all: Iterable<NodeClaim>): Blocker[] | undefined {
  const checked = claim.wanted?.filter(({ removalCheck }) => removalCheck !== undefined) ?? [];
  if (checked.length === 0) return undefined;
  const rows = checked.map(rowsWithKey);
  for (const other of all) {
    const { gid, backend, database } = other.claim;
    if (other.node === node || database !== claim.database) continue;
    const removed = rows.find((scope) => mayHaveRemoved(other.claim, scope));
    if (removed !== undefined) return [{ gid, backend, table: removed.table, mayDeadlock: false }];
  }
  return checked[0].removalCheck === 'before grant' ? undefined : [];
}
