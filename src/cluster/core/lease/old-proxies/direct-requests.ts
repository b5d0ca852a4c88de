/**
 * Before protocol version 7, a node requests the lease directly from the leader instead of the lease holder. Before
 * version 4, a node cannot request the lease at all.
 */
import { isLeaseMove } from '../../../../commit/core/lease-holder.ts';
import { LEASE_TIMES } from '../../../../commit/core/lease-times.ts';
import type { LogCommand } from '../../../../commit/core/types.ts';
import { PgError } from '../../../../runtime/errors.ts';
import type { NodeId } from '../../../../runtime/ids.ts';

/** Limits how often the leader moves the lease in response to direct requests. */
export class DirectRequests {
  #movedAt = -Infinity;
  #usedAt = -Infinity;

  onAppend(command: LogCommand, now: number): void {
    if (isLeaseMove(command)) this.#movedAt = now;
    else if (command.type === 'commit' && command.serializable !== undefined) this.#usedAt = now;
  }

  mayMoveLease(now: number): boolean {
    const { shortestDirectTerm, busyDirectTerm } = LEASE_TIMES;
    const isBusy = now - this.#usedAt < shortestDirectTerm;
    return now - this.#movedAt >= (isBusy ? busyDirectTerm : shortestDirectTerm);
  }
}

export function immovableLease(leaseHolder: NodeId): PgError {
  return new PgError('0A000', `SERIALIZABLE transactions that write must run on node ${leaseHolder}`, {
    detail: 'Some proxy runs an earlier version, with which the write lease cannot move.',
    hint: `Connect to node ${leaseHolder}, or use REPEATABLE READ, which works on all nodes.`,
  });
}
